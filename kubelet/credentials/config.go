// Package credentials finds the node's own logins for registries: in its docker
// configuration, and by running credential provider plugins.
//
// Its invariant: a login that a plugin gave for a service account's token reaches no pod
// of another account.
package credentials

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	configv1 "k8s.io/kubelet/config/v1"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/internal/userfile"
)

// Plugin is a credential provider as its configuration has it, with its program.
type Plugin struct {
	configv1.CredentialProvider

	Program string
}

// The versions of the configuration and of the plugins' protocol. The older ones only lack tokens.
const (
	configGroup   = "kubelet.config.k8s.io/"
	protocolGroup = "credentialprovider.kubelet.k8s.io/"
)

func isKnownVersion(apiVersion, group string) bool {
	return slices.Contains([]string{group + "v1", group + "v1beta1", group + "v1alpha1"}, apiVersion)
}

// ReadPlugins reads a CredentialProviderConfig, or a directory of them, whose programs are
// in binDir. If path is "" there are none.
func ReadPlugins(path, binDir string) ([]Plugin, error) {
	if path == "" {
		return nil, nil
	}
	files := []string{path}
	if entries, err := os.ReadDir(path); err == nil {
		files = nil
		for _, e := range entries {
			if userfile.HasExtension(e.Name(), ".json", ".yaml", ".yml") {
				files = append(files, filepath.Join(path, e.Name()))
			}
		}
	}
	var out []Plugin
	for _, file := range files {
		raw, err := userfile.Read(file)
		if err != nil {
			return nil, err
		}
		var c configv1.CredentialProviderConfig
		if err := yaml.UnmarshalStrict(raw, &c); err != nil {
			return nil, fmt.Errorf("parse %s: %w", file, err)
		}
		if c.Kind != "CredentialProviderConfig" || !isKnownVersion(c.APIVersion, configGroup) {
			return nil, fmt.Errorf("%s: want apiVersion %sv1 and kind CredentialProviderConfig", file, configGroup)
		}
		for _, provider := range c.Providers {
			p := Plugin{provider, filepath.Join(binDir, provider.Name)}
			if err := p.checkConfig(out); err != nil {
				return nil, fmt.Errorf("%s: provider %q: %w", file, p.Name, err)
			}
			out = append(out, p)
		}
	}
	if len(out) == 0 {
		return nil, fmt.Errorf("%s: it lists no provider", path)
	}
	return out, nil
}

func (p *Plugin) checkConfig(before []Plugin) error {
	t := p.TokenAttributes
	switch {
	case p.Name == "" || p.Name == "." || p.Name == ".." || strings.ContainsAny(p.Name, "/ "):
		return errors.New("its name must be a file name")
	case slices.ContainsFunc(before, func(other Plugin) bool { return other.Name == p.Name }):
		return errors.New("it is listed twice")
	case !isKnownVersion(p.APIVersion, protocolGroup):
		return fmt.Errorf("want apiVersion %sv1", protocolGroup)
	case len(p.MatchImages) == 0:
		return errors.New("matchImages is required")
	case p.DefaultCacheDuration == nil || p.DefaultCacheDuration.Duration < 0:
		return errors.New("defaultCacheDuration is required and must not be negative")
	case t == nil:
	case p.APIVersion != protocolGroup+"v1":
		return fmt.Errorf("tokenAttributes need apiVersion %sv1", protocolGroup)
	case t.ServiceAccountTokenAudience == "" || t.RequireServiceAccount == nil:
		return errors.New("tokenAttributes need serviceAccountTokenAudience and requireServiceAccount")
	case t.CacheType != configv1.TokenServiceAccountTokenCacheType && t.CacheType != configv1.ServiceAccountServiceAccountTokenCacheType:
		return errors.New("tokenAttributes need the cacheType Token or ServiceAccount")
	case !*t.RequireServiceAccount && len(t.RequiredServiceAccountAnnotationKeys) > 0:
		return errors.New("requiredServiceAccountAnnotationKeys need requireServiceAccount")
	}
	return nil
}

// CheckProgram returns why the plugin cannot be run.
func (p *Plugin) CheckProgram() error {
	_, err := exec.LookPath(p.Program)
	return err
}
