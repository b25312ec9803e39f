package dashboard

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"
)

// A session is in two parts, both with the browser: a random key in a cookie that no script
// can read, and the user's token, sealed with that key, which the page sends in a header.
// Browsers give the cookie to every port of the host, so to pods; it opens nothing without the
// other part. No server keeps anything: a session holds at every peer and over restarts.
const (
	cookieName    = "skein-ui"
	sessionHeader = "X-Skein-Session"
	// sessionProtocol begins the subprotocol that stands for the header, which a script cannot give a WebSocket.
	sessionProtocol = "session.skein.dev."
	protocolHeader  = "Sec-Websocket-Protocol"
	sessionLife     = 12 * time.Hour
)

var errNoSession = errors.New("the session has expired: sign in again")

// session is the content of the sealed part.
type session struct {
	Token   string    `json:"token"` // empty: the client certificate of each request counts
	Expires time.Time `json:"expires"`
}

// credential is how a user is known to the API: by a token or by a client certificate.
type credential struct {
	token string
	tls   *tls.ConnectionState // has certificates only if there is no token
}

// logIn makes a session. Whether the token is good the API says, at each request.
func (s *server) logIn(w http.ResponseWriter, r *http.Request) {
	var in struct {
		Token string `json:"token"`
	}
	if !readJSON(w, r, &in) {
		return
	}
	token, namespace, err := in.Token, "", error(nil)
	if s.local != nil {
		token, err = s.local.admitBrowser(r, in.Token)
		namespace = s.local.cfg.Namespace
	} else if token == "" && !hasCertificate(r) {
		err = errors.New("the browser did not present a client certificate")
	}
	if err != nil {
		writeStatus(w, http.StatusUnauthorized, err.Error())
		return
	}
	key := readKey(r) // that of other tabs, which stay signed in
	if key == "" {
		key = rand.Text()
	}
	sealed, err := sealSession(key, session{Token: token, Expires: time.Now().Add(sessionLife)})
	if err != nil {
		writeStatus(w, http.StatusInternalServerError, err.Error())
		return
	}
	http.SetCookie(w, newCookie(r, key))
	writeJSON(w, http.StatusOK, map[string]string{"session": sealed, "namespace": namespace})
}

// logOut takes the key away, which ends the sessions of all tabs, and ends their links.
func (s *server) logOut(w http.ResponseWriter, r *http.Request) {
	s.links.removeByKey(readKey(r))
	gone := newCookie(r, "")
	gone.MaxAge = -1
	http.SetCookie(w, gone)
	w.WriteHeader(http.StatusNoContent)
}

func newCookie(r *http.Request, key string) *http.Cookie {
	return &http.Cookie{Name: cookieName, Value: key, Path: ownAPIPath, HttpOnly: true, Secure: r.TLS != nil, SameSite: http.SameSiteStrictMode}
}

// The bounds of a key's length. The first is the least of rand.Text.
const minKey, maxKey = 26, 64

// readKey returns the key in r's cookie, "" if there is none.
func readKey(r *http.Request) string {
	if c, err := r.Cookie(cookieName); err == nil && len(c.Value) >= minKey && len(c.Value) <= maxKey {
		return c.Value
	}
	return ""
}

// readCredential returns the credential of r's session, and takes the sealed part out of r.
func (s *server) readCredential(r *http.Request) (credential, error) {
	opened, err := openSession(readKey(r), takeSealedSession(r.Header))
	switch {
	case err != nil, time.Now().After(opened.Expires), s.local != nil && !s.local.isOwnToken(opened.Token):
		return credential{}, errNoSession
	case opened.Token != "":
		return credential{token: opened.Token}, nil
	case !hasCertificate(r):
		return credential{}, errNoSession
	}
	return credential{tls: r.TLS}, nil
}

// takeSealedSession removes the sealed part of a session from h and returns it.
func takeSealedSession(h http.Header) string {
	sealed := h.Get(sessionHeader)
	h.Del(sessionHeader)
	var others []string
	for name := range strings.FieldsFuncSeq(h.Get(protocolHeader), func(c rune) bool { return c == ',' || c == ' ' }) {
		if rest, ok := strings.CutPrefix(name, sessionProtocol); ok {
			sealed = rest
		} else {
			others = append(others, name)
		}
	}
	h.Del(protocolHeader)
	if len(others) > 0 {
		h.Set(protocolHeader, strings.Join(others, ", "))
	}
	return sealed
}

// authenticateRequest returns a copy of r for a path of the API, with c as its only credential.
func (c credential) authenticateRequest(r *http.Request, path string) *http.Request {
	out := r.Clone(r.Context())
	out.URL.Path, out.URL.RawPath, out.TLS = path, "", c.tls
	out.RequestURI = out.URL.RequestURI()
	for name := range out.Header {
		if name == "Authorization" || strings.HasPrefix(name, "Impersonate-") || strings.HasPrefix(name, "X-Remote-") {
			delete(out.Header, name)
		}
	}
	if c.token != "" {
		out.Header.Set("Authorization", "Bearer "+c.token)
	}
	return out
}

func newCipher(key string) (cipher.AEAD, error) {
	sum := sha256.Sum256([]byte(key))
	block, err := aes.NewCipher(sum[:])
	if err != nil {
		return nil, fmt.Errorf("create cipher: %w", err)
	}
	return cipher.NewGCMWithRandomNonce(block)
}

func sealSession(key string, s session) (string, error) {
	aead, err := newCipher(key)
	if err != nil {
		return "", err
	}
	plain, err := json.Marshal(s)
	if err != nil {
		return "", fmt.Errorf("encode session: %w", err)
	}
	return base64.RawURLEncoding.EncodeToString(aead.Seal(nil, nil, plain, nil)), nil
}

func openSession(key, sealed string) (s session, err error) {
	raw, err := base64.RawURLEncoding.DecodeString(sealed)
	if err != nil || key == "" {
		return s, errNoSession
	}
	aead, err := newCipher(key)
	if err != nil {
		return s, err
	}
	plain, err := aead.Open(nil, nil, raw, nil)
	if err != nil {
		return s, errNoSession
	}
	err = json.Unmarshal(plain, &s)
	return s, err
}
