// Package dashboard serves the web UI at /ui/: the embedded page, its sessions, and links to
// the ports of pods. Peers serve it on their API port, `skein ui` on the loopback.
//
// Its invariant: it has no rights of its own, and what a browser sends by itself (a cookie,
// a client certificate) never lets another page act as the user. Decision 30 has the reasons.
package dashboard

import (
	"encoding/json"
	"net/http"
	"net/url"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Path is where the dashboard is served.
const Path = "/ui/"

const (
	assetsPath  = Path + "assets/"
	linkPath    = Path + "link/"
	ownAPIPath  = Path + "api/" // only paths below it get the cookie
	sessionPath = ownAPIPath + "session"
	linksPath   = ownAPIPath + "links"
	clusterPath = ownAPIPath + "cluster" // a path of the cluster's API follows
)

// server answers the paths below Path.
type server struct {
	api   http.Handler // authenticates and authorizes each request
	local *Local       // nil on a peer
	links linkTable
}

// Wrap returns a handler that serves the dashboard below [Path] and passes all other requests
// to api, behind [Guard]. It keeps nothing and does nothing until a browser asks.
func Wrap(api http.Handler) http.Handler {
	s, guarded := &server{api: api}, Guard(api)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch path := r.URL.Path; {
		case strings.HasPrefix(path, Path):
			s.ServeHTTP(w, r)
		case path+"/" == Path, path == "/" && r.Header.Get("Sec-Fetch-Dest") == "document" && needsGuard(r):
			http.Redirect(w, r, Path, http.StatusFound)
		default:
			guarded.ServeHTTP(w, r)
		}
	})
}

// Strangers reach the dashboard before the API's own bounds. These are for what their requests can hold.
const (
	maxHeader               = 32 << 10
	readWithin, writeWithin = 10 * time.Second, 30 * time.Second
)

// measureHeader returns the size of r's URL and header, as RFC 9113, 6.5.2 counts it.
func measureHeader(r *http.Request) int {
	size := len(r.Method) + len(r.Host) + len(r.RequestURI)
	for name, values := range r.Header {
		for _, v := range values {
			size += len(name) + len(v) + 32
		}
	}
	return size
}

// setDeadlines sets those of a request's body and of its response; zero: none.
func setDeadlines(w http.ResponseWriter, read, write time.Time) {
	c := http.NewResponseController(w)
	_, _ = c.SetReadDeadline(read), c.SetWriteDeadline(write) // all servers of net/http can
}

// passToAPI has the API answer r, for as long as that allows: it may be a watch.
func (s *server) passToAPI(w http.ResponseWriter, r *http.Request) {
	setDeadlines(w, time.Time{}, time.Time{})
	s.api.ServeHTTP(w, r)
}

// ServeHTTP implements http.Handler.
func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	setDeadlines(w, time.Now().Add(readWithin), time.Now().Add(writeWithin))
	switch path := r.URL.Path; {
	case measureHeader(r) > maxHeader:
		w.Header().Set("Connection", "close")
		w.WriteHeader(http.StatusRequestHeaderFieldsTooLarge) // without a body, which the client could keep waiting
	case strings.HasPrefix(path, ownAPIPath):
		s.serveOwnAPI(w, r)
	case strings.HasPrefix(path, linkPath) && s.local == nil:
		s.serveSandboxedLink(w, r)
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		writeStatus(w, http.StatusMethodNotAllowed, "the page can only be read")
	case path == Path:
		servePage(w, s.local != nil)
	case strings.HasPrefix(path, assetsPath):
		serveAsset(w, r, strings.TrimPrefix(path, assetsPath))
	default:
		http.NotFound(w, r)
	}
}

// serveOwnAPI answers the requests of the page's scripts, and of nobody else.
func (s *server) serveOwnAPI(w http.ResponseWriter, r *http.Request) {
	if isCrossOrigin(r) {
		writeStatus(w, http.StatusForbidden, "the request comes from another site")
		return
	}
	switch r.Method + " " + r.URL.Path {
	case "POST " + sessionPath:
		s.logIn(w, r)
		return
	case "DELETE " + sessionPath:
		s.logOut(w, r)
		return
	}
	user, err := s.readCredential(r)
	switch {
	case err != nil:
		writeStatus(w, http.StatusUnauthorized, err.Error())
	case r.Method == http.MethodPost && r.URL.Path == linksPath:
		s.createLink(w, r, user)
	case strings.HasPrefix(r.URL.Path, clusterPath+"/"):
		out := user.authenticateRequest(r, strings.TrimPrefix(r.URL.Path, clusterPath))
		out.Header.Del("Cookie")
		s.passToAPI(confineResponse(w, inert), out)
	default:
		writeStatus(w, http.StatusNotFound, "the dashboard has no such path")
	}
}

// isCrossOrigin reports whether a browser says that a page of another origin has caused r: by
// Fetch Metadata or, where there is none, as with WebSockets, by the header Origin. Another
// port or scheme of the same host is another origin, and so is a page in a sandbox.
func isCrossOrigin(r *http.Request) bool {
	if site := r.Header.Get("Sec-Fetch-Site"); site != "" {
		return site != "same-origin" && site != "none"
	}
	origin := r.Header.Get("Origin")
	if origin == "" {
		return false
	}
	u, err := url.Parse(origin)
	return err != nil || u.Host != r.Host || r.TLS != nil && u.Scheme != "https"
}

// writeStatus answers with an error in the form of the API's.
func writeStatus(w http.ResponseWriter, code int, message string) {
	if code == http.StatusUnauthorized || code == http.StatusForbidden {
		w.Header().Set("Connection", "close") // as the API does to strangers (CVE-2023-44487)
	}
	writeJSON(w, code, metav1.Status{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Status"}, Status: metav1.StatusFailure, Code: int32(code), Message: message,
	})
}

func writeJSON(w http.ResponseWriter, code int, value any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(value) // the client has gone
}

// maxBody bounds the body of a request to the dashboard itself, and so the length of a token.
const maxBody = 16 << 10

// readJSON decodes the body of r into value. If it cannot, it answers and returns false.
func readJSON(w http.ResponseWriter, r *http.Request, value any) bool {
	if r.Header.Get("Content-Type") != "application/json" { // which no form can send
		writeStatus(w, http.StatusUnsupportedMediaType, "want application/json")
		return false
	}
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBody)).Decode(value); err != nil {
		writeStatus(w, http.StatusBadRequest, "read the request: "+err.Error())
		return false
	}
	return true
}
