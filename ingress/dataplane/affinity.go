package dataplane

import (
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"slices"
	"strings"

	"skein.dev/skein/ingress/feed"
	"skein.dev/skein/ingress/route"
)

// namePod returns what stands for a pod's address in cookies: the same on all machines.
func namePod(at string) string {
	sum := sha256.Sum256([]byte(at))
	return hex.EncodeToString(sum[:8])
}

// findPod returns which of the endpoints the client's cookie names; -1: none of them.
func findPod(r *http.Request, c route.Cookie, all []feed.Endpoint) int {
	if c.Name == "" {
		return -1
	}
	has, err := r.Cookie(c.Name)
	if err != nil {
		return -1
	}
	return slices.IndexFunc(all, func(at feed.Endpoint) bool { return namePod(at.Address) == has.Value })
}

// newCookie returns the cookie by which the client's next requests go to the same pod.
func newCookie(r *http.Request, c route.Cookie, at string) *http.Cookie {
	same := map[string]http.SameSite{"strict": http.SameSiteStrictMode, "lax": http.SameSiteLaxMode, "none": http.SameSiteNoneMode}
	return &http.Cookie{
		Name: c.Name, Value: namePod(at), Path: c.Path, Domain: c.Domain, MaxAge: c.MaxAge, HttpOnly: true,
		Secure: c.Secure || r.Header.Get("X-Forwarded-Proto") == "https", SameSite: same[strings.ToLower(c.SameSite)],
	}
}
