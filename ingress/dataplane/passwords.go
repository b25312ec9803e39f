package dataplane

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/tg123/go-htpasswd"
	"golang.org/x/crypto/bcrypt"
	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/ingress/feed"
	"skein.dev/skein/ingress/route"
)

// doorkeeper lets in the clients that have a password.
type doorkeeper struct {
	secrets *feed.Reader

	comparing chan struct{} // has a value while a password is compared, which is made to be slow: one at a time

	mu    sync.Mutex // guards the field below
	known map[string]*userList
}

// userList has the users of a Secret.
type userList struct {
	version string
	users   *htpasswd.File
	next    chan struct{} // has a value while one of its passwords waits or is compared: Secrets take turns
	passed  sync.Map      // has the SHA-256 of names with passwords that were right
}

// letIn reports whether the request may pass. If not it has been answered.
func (k *doorkeeper) letIn(w http.ResponseWriter, r *http.Request, a *route.Access) bool {
	secret := k.secrets.Secret(a.Users)
	if secret == nil {
		refuseRequest(w, r, "the Ingress denies all requests: the Secret with its users cannot be read", http.StatusServiceUnavailable)
		return false
	}
	name, password, asked := r.BasicAuth()
	if asked {
		var err error
		if asked, err = k.checkPassword(r.Context(), secret, a.UsersAreKeys, name, password); err != nil {
			refuseRequest(w, r, "the Ingress denies all requests: "+err.Error(), http.StatusServiceUnavailable)
			return false
		}
	}
	if !asked {
		w.Header().Set("WWW-Authenticate", fmt.Sprintf("Basic realm=%q", a.Realm))
		refuseRequest(w, r, http.StatusText(http.StatusUnauthorized), http.StatusUnauthorized)
	}
	return asked
}

// Bounds of the time that one password takes, a second or so: tenants choose the hashes, and
// strangers the passwords, and those of all Ingresses wait meanwhile.
const (
	maxPassword   = 256 // bytes
	maxBcryptCost = 14
	maxSHARounds  = 1_000_000
)

func (k *doorkeeper) checkPassword(ctx context.Context, secret *corev1.Secret, usersAreKeys bool, name, password string) (bool, error) {
	list, err := k.findUsers(secret, usersAreKeys)
	if err != nil || len(password) > maxPassword {
		return false, err
	}
	sum := sha256.Sum256([]byte(name + "\x00" + password))
	if _, ok := list.passed.Load(sum); ok {
		return true, nil
	}
	for _, turn := range []chan struct{}{list.next, k.comparing} {
		select {
		case turn <- struct{}{}:
			defer func() { <-turn }()
		case <-ctx.Done():
			return false, nil // the client has gone
		}
	}
	if !list.users.Match(name, password) {
		return false, nil
	}
	list.passed.Store(sum, true)
	return true, nil
}

// findUsers returns the users of a Secret, which it reads once for each version.
func (k *doorkeeper) findUsers(secret *corev1.Secret, usersAreKeys bool) (*userList, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	key := fmt.Sprint(secret.Namespace, "/", secret.Name, " ", usersAreKeys)
	if list := k.known[key]; list != nil && list.version == secret.ResourceVersion {
		return list, nil
	}
	users, err := readUsers(secret, usersAreKeys)
	if err != nil {
		return nil, err
	}
	if k.known == nil {
		k.known = map[string]*userList{}
	}
	k.known[key] = &userList{next: make(chan struct{}, 1), version: secret.ResourceVersion, users: users}
	return k.known[key], nil
}

// isTooCostly reports whether a hash asks for more work than is done for one password.
func isTooCostly(hash string) bool {
	if cost, err := bcrypt.Cost([]byte(hash)); err == nil {
		return cost > maxBcryptCost
	}
	_, rounds, _ := strings.Cut(hash, "$rounds=")
	rounds, _, _ = strings.Cut(rounds, "$")
	n, _ := strconv.ParseInt(rounds, 10, 64) // 0 if it is no number, the highest if it is too long a one
	return n > maxSHARounds
}

// readUsers reads a Secret in one of the forms that ingress-nginx has for them.
func readUsers(secret *corev1.Secret, usersAreKeys bool) (*htpasswd.File, error) {
	text, has := secret.Data["auth"]
	if usersAreKeys {
		text, has = nil, true
		for name, hash := range secret.Data {
			text = fmt.Appendf(text, "%s:%s\n", name, hash)
		}
	}
	if !has {
		return nil, errors.New(`the Secret with its users has no key "auth"`)
	}
	costly := false
	noteCost := func(hash string) (_ htpasswd.EncodedPasswd, _ error) { // it leaves the hash to the next
		costly = costly || isTooCostly(hash)
		return nil, nil
	}
	// Without the last one: it takes what it does not know for the password itself.
	known := slices.Concat([]htpasswd.PasswdParser{noteCost}, htpasswd.DefaultSystems[:len(htpasswd.DefaultSystems)-1])
	users, err := htpasswd.NewFromReader(bytes.NewReader(text), known, nil)
	if err != nil {
		return nil, fmt.Errorf("read users: %w", err)
	}
	if costly {
		return nil, fmt.Errorf("a password hash is too expensive: the maximum is cost %d for bcrypt and %d rounds for SHA", maxBcryptCost, maxSHARounds)
	}
	return users, nil
}
