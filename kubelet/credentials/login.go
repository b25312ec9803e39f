package credentials

import (
	"encoding/base64"
	"maps"
	"path"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// Login opens a registry.
type Login struct {
	Auth *runtimeapi.AuthConfig
	// Account is the service account whose token got it; "" if it is the whole node's.
	Account types.UID
}

// DockerConfig is the content of an image pull secret, or of docker's config.json.
type DockerConfig struct {
	Auths map[string]DockerAuth `json:"auths"`
}

// DockerAuth is one login of a [DockerConfig].
type DockerAuth struct {
	Username      string `json:"username"`
	Password      string `json:"password"`
	Auth          string `json:"auth"`
	IdentityToken string `json:"identitytoken"`
}

// FindLogins returns the logins that are meant for the image, that with the longer path first.
func (c DockerConfig) FindLogins(image string) []*runtimeapi.AuthConfig {
	var out []*runtimeapi.AuthConfig
	for _, pattern := range slices.Backward(slices.Sorted(maps.Keys(c.Auths))) {
		if matchesImage(pattern, image) {
			out = append(out, c.Auths[pattern].authConfig())
		}
	}
	return out
}

// authConfig converts a login to CRI's form. Older secrets have name and
// password in one encoded field. It names no server: containerd takes the name for a URL
// and compares it with the host that it asks, which for docker.io is another one.
func (a DockerAuth) authConfig() *runtimeapi.AuthConfig {
	out := &runtimeapi.AuthConfig{Username: a.Username, Password: a.Password, IdentityToken: a.IdentityToken}
	if b, err := base64.StdEncoding.DecodeString(a.Auth); err == nil && out.Username == "" {
		out.Username, out.Password, _ = strings.Cut(strings.TrimRight(string(b), "\x00"), ":")
	}
	return out
}

// matchesImage reports whether a pattern is meant for the image. It is a host, each of whose
// labels may have wildcards, with the same port and perhaps the beginning of the path.
func matchesImage(pattern, image string) bool {
	for _, scheme := range []string{"https://", "http://"} {
		pattern = strings.TrimPrefix(pattern, scheme)
	}
	pattern = strings.TrimSuffix(strings.TrimSuffix(strings.TrimSuffix(pattern, "/"), "/v1"), "/v2")
	wantHost, wantPath, _ := strings.Cut(pattern, "/")
	if wantHost == "index.docker.io" {
		wantHost = "docker.io"
	}
	host, repository, _ := strings.Cut(fullRepositoryOf(image), "/")
	asPath := strings.NewReplacer(".", "/", ":", "/:").Replace // so a wildcard stays in its label
	sameHost, _ := path.Match(asPath(wantHost), asPath(host))  // a malformed pattern matches nothing
	return (sameHost || wantHost == host) && (wantPath == "" || strings.HasPrefix(repository+"/", RepositoryOf(wantPath)+"/"))
}

// RepositoryOf returns an image's name without its tag and digest.
func RepositoryOf(name string) string {
	name, _, _ = strings.Cut(name, "@")
	if i := strings.LastIndex(name, ":"); i > strings.LastIndex(name, "/") {
		return name[:i]
	}
	return name
}

// fullRepositoryOf returns an image's repository with the registry, which short names leave out.
func fullRepositoryOf(image string) string {
	name := RepositoryOf(image)
	switch first, _, found := strings.Cut(name, "/"); {
	case !found:
		return "docker.io/library/" + name
	case !strings.ContainsAny(first, ".:") && first != "localhost" && first == strings.ToLower(first): // to the runtime a capital makes a host
		return "docker.io/" + name
	}
	return name
}
