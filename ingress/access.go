package ingress

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"sync"

	"github.com/tg123/go-htpasswd"
	corev1 "k8s.io/api/core/v1"
	corelisters "k8s.io/client-go/listers/core/v1"

	"skein.dev/skein/ingress/route"
)

// doorkeeper lets clients in, as their Ingress wants.
type doorkeeper struct {
	secrets corelisters.SecretLister

	mu    sync.Mutex // held while a password is compared, which is made to be slow: one at a time; guards the field below
	known map[string]*userList
}

// userList has the users of a Secret.
type userList struct {
	version string
	users   *htpasswd.File
	passed  map[[sha256.Size]byte]bool // names with passwords that were right
}

// letIn reports whether the request may pass. If not it has been answered.
func (k *doorkeeper) letIn(w http.ResponseWriter, r *http.Request, a route.Access) bool {
	from, _ := netip.ParseAddrPort(r.RemoteAddr)
	switch {
	case a.Closed != "":
		http.Error(w, "the Ingress lets nobody in: "+a.Closed, http.StatusServiceUnavailable)
		return false
	case !a.LetsIn(from.Addr().Unmap()):
		http.Error(w, http.StatusText(http.StatusForbidden), http.StatusForbidden)
		return false
	case a.Users.Name == "":
		return true
	}
	secret, err := k.secrets.Secrets(a.Users.Namespace).Get(a.Users.Name)
	if err != nil {
		http.Error(w, "the Ingress lets nobody in: the Secret with its users cannot be read", http.StatusServiceUnavailable)
		return false
	}
	name, password, asked := r.BasicAuth()
	if asked {
		if asked, err = k.checkPassword(secret, a.UsersAreKeys, name, password); err != nil {
			http.Error(w, "the Ingress lets nobody in: "+err.Error(), http.StatusServiceUnavailable)
			return false
		}
	}
	if !asked {
		w.Header().Set("WWW-Authenticate", fmt.Sprintf("Basic realm=%q", a.Realm))
		http.Error(w, http.StatusText(http.StatusUnauthorized), http.StatusUnauthorized)
	}
	return asked
}

func (k *doorkeeper) checkPassword(secret *corev1.Secret, usersAreKeys bool, name, password string) (bool, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	key := fmt.Sprint(secret.Namespace, "/", secret.Name, " ", usersAreKeys)
	list := k.known[key]
	if list == nil || list.version != secret.ResourceVersion {
		users, err := readUsers(secret, usersAreKeys)
		if err != nil {
			return false, err
		}
		list = &userList{version: secret.ResourceVersion, users: users, passed: map[[sha256.Size]byte]bool{}}
		if k.known == nil {
			k.known = map[string]*userList{}
		}
		k.known[key] = list
	}
	sum := sha256.Sum256([]byte(name + "\x00" + password))
	if !list.passed[sum] {
		if !list.users.Match(name, password) {
			return false, nil
		}
		list.passed[sum] = true
	}
	return true, nil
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
	// Without the last one: it takes what it does not know for the password itself.
	users, err := htpasswd.NewFromReader(bytes.NewReader(text), htpasswd.DefaultSystems[:len(htpasswd.DefaultSystems)-1], nil)
	if err != nil {
		return nil, fmt.Errorf("read users: %w", err)
	}
	return users, nil
}
