package dashboard

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
)

const (
	linkLife = time.Hour
	// maxUserLinks bounds the links of one user, whose oldest gives way; maxNamespaceLinks those of a namespace's
	// service accounts, of which a tenant makes any number; maxLinks those of all.
	maxUserLinks      = 16
	maxNamespaceLinks = 128
	maxLinks          = 1024
)

// link leads to one port of a pod or Service with the rights of the user who made it. Its id
// is all that a request needs, and tells nothing of the credential.
type link struct {
	id         string
	target     string // the path of the subresource proxy, without a slash at its end
	credential credential
	user       string
	key        string     // of the session, which takes its links along when it ends
	client     netip.Addr // the only one that may use it
	expiry     *time.Timer
}

// linkRequest names the port to which a link leads.
type linkRequest struct {
	Namespace string `json:"namespace"`
	Resource  string `json:"resource"` // pods or services
	Name      string `json:"name"`
	Port      int    `json:"port"`
	TLS       bool   `json:"tls"` // the port speaks HTTPS
}

// proxyPath returns the path at which the API forwards to the port.
func (l linkRequest) proxyPath() (string, error) {
	problems := slices.Concat(validation.IsDNS1123Label(l.Namespace), validation.IsDNS1123Subdomain(l.Name), validation.IsValidPortNum(l.Port))
	if len(problems) > 0 || l.Resource != "pods" && l.Resource != "services" {
		return "", errors.New("a link needs the namespace, name and port of a pod or Service")
	}
	scheme := ""
	if l.TLS {
		scheme = "https:"
	}
	return fmt.Sprintf("/api/v1/namespaces/%s/%s/%s%s:%d/proxy", l.Namespace, l.Resource, scheme, l.Name, l.Port), nil
}

// createLink answers with the URL of a new link. The API authorizes each use of it.
func (s *server) createLink(w http.ResponseWriter, r *http.Request, c credential) {
	var in linkRequest
	if !readJSON(w, r, &in) {
		return
	}
	target, err := in.proxyPath()
	if err != nil {
		writeStatus(w, http.StatusBadRequest, err.Error())
		return
	}
	user, err := s.reviewUser(r, c)
	if err != nil {
		writeStatus(w, http.StatusForbidden, err.Error())
		return
	}
	l := &link{id: strings.ToLower(rand.Text()), target: target, credential: c, user: user, key: readKey(r), client: findClient(r)}
	if !s.links.addLink(l) {
		writeStatus(w, http.StatusTooManyRequests, "this peer has too many links: use another peer, or `skein ui`")
		return
	}
	url := linkPath + l.id + "/"
	if s.local != nil {
		url = formatLinkOrigin(r, l.id) + "/"
	}
	writeJSON(w, http.StatusCreated, map[string]any{"url": url, "expires": time.Now().Add(linkLife)})
}

// reviewUser asks the API whose credential c is.
func (s *server) reviewUser(r *http.Request, c credential) (string, error) {
	const body = `{"apiVersion":"authentication.k8s.io/v1","kind":"SelfSubjectReview"}`
	ask := c.authenticateRequest(r, "/apis/authentication.k8s.io/v1/selfsubjectreviews")
	ask.Body, ask.ContentLength = io.NopCloser(strings.NewReader(body)), int64(len(body))
	ask.Header.Set("Accept", "application/json")
	ask.Header.Del("Accept-Encoding")
	ask.Header.Del("Cookie")
	reply := &bufferedResponse{header: http.Header{}}
	s.api.ServeHTTP(reply, ask)
	var review authenticationv1.SelfSubjectReview
	if json.Unmarshal(reply.Bytes(), &review) != nil || review.Status.UserInfo.Username == "" {
		return "", errors.New("the API does not recognize the user")
	}
	return review.Status.UserInfo.Username, nil
}

// bufferedResponse keeps the body of a response. It implements http.ResponseWriter.
type bufferedResponse struct {
	bytes.Buffer

	header http.Header
}

// Header implements http.ResponseWriter.
func (b *bufferedResponse) Header() http.Header { return b.header }

// WriteHeader implements http.ResponseWriter.
func (*bufferedResponse) WriteHeader(int) {}

// findClient returns the address from which r comes; all loopback addresses count as one.
func findClient(r *http.Request) netip.Addr {
	from, _ := netip.ParseAddrPort(r.RemoteAddr) // of TCP, always one
	if from.Addr().IsLoopback() {
		return netip.IPv6Loopback()
	}
	return from.Addr()
}

// linkTable has the links that have not expired. Its zero value is empty.
type linkTable struct {
	mu    sync.Mutex // guards the field below
	links []*link    // the oldest first
}

// addLink keeps l for linkLife. It returns false if the table, or the share of its namespace, is full.
func (t *linkTable) addLink(l *link) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	own := slices.DeleteFunc(slices.Clone(t.links), func(o *link) bool { return o.user != l.user })
	if len(own) >= maxUserLinks {
		t.removeLocked(func(o *link) bool { return o == own[0] })
	}
	if len(t.links) >= maxLinks || t.countNamespaceLocked(l.user) >= maxNamespaceLinks {
		return false
	}
	l.expiry = time.AfterFunc(linkLife, func() { t.removeLinks(func(o *link) bool { return o == l }) })
	t.links = append(t.links, l)
	return true
}

// countNamespaceLocked returns how many links the namespace of a service account has; 0 for other users.
func (t *linkTable) countNamespaceLocked(user string) (count int) {
	namespace, _, err := serviceaccount.SplitUsername(user)
	for _, l := range t.links {
		if err == nil && strings.HasPrefix(l.user, serviceaccount.MakeUsername(namespace, "")) {
			count++
		}
	}
	return count
}

// findLink returns the link with the id if client may use it, else nil.
func (t *linkTable) findLink(id string, client netip.Addr) *link {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range t.links {
		if isSameSecret(l.id, id) && l.client == client {
			return l
		}
	}
	return nil
}

func (t *linkTable) removeByKey(key string) {
	t.removeLinks(func(l *link) bool { return isSameSecret(l.key, key) })
}

func (t *linkTable) removeLinks(matches func(*link) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.removeLocked(matches)
}

func (t *linkTable) removeLocked(matches func(*link) bool) {
	t.links = slices.DeleteFunc(t.links, func(l *link) bool {
		if !matches(l) {
			return false
		}
		l.expiry.Stop()
		return true
	})
}
