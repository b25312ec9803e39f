package volume

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	authv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/kubelet/spec"
)

// tokenKey names a service account token of a pod.
type tokenKey struct {
	uid      types.UID
	account  string
	audience string
	seconds  int64
}

// tokenState is a token with its times.
type tokenState struct {
	value   []byte
	made    time.Time
	renewAt time.Time
	expires time.Time
}

// tokenRenewalTime returns when a token is replaced: after 80 % of its
// lifetime, but no later than 24 hours after it was issued, as upstream
// documents it. It is a time of the wall clock, by which the API judges the token: a machine
// that was suspended has slept through it.
func tokenRenewalTime(made, expires time.Time) time.Time {
	made = made.Round(0)
	at := made.Add(expires.Sub(made) * 8 / 10)
	if day := made.Add(24 * time.Hour); day.Before(at) {
		return day
	}
	return at
}

// ensureToken returns a valid token and when to call it again. If a token
// cannot be renewed it is used until it expires.
func (s *Set) ensureToken(ctx context.Context, pod *corev1.Pod, volume string, p *corev1.ServiceAccountTokenProjection) ([]byte, time.Time, error) {
	key := tokenKey{uid: pod.UID, account: pod.Spec.ServiceAccountName, audience: p.Audience, seconds: 3600}
	if p.ExpirationSeconds != nil {
		key.seconds = *p.ExpirationSeconds
	}
	s.mu.Lock()
	have, worthless := s.tokens[key], s.worthlessTokens
	s.mu.Unlock()
	now := time.Now()
	if have.value == nil {
		have = readToken(filepath.Join(s.secretDir(pod, "projected", volume), p.Path))
	}
	if now.Before(have.renewAt) && have.made.After(worthless) {
		return have.value, have.renewAt, nil
	}
	req := &authv1.TokenRequest{Spec: authv1.TokenRequestSpec{
		ExpirationSeconds: &key.seconds,
		BoundObjectRef:    &authv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: pod.Name, UID: pod.UID},
	}}
	if p.Audience != "" {
		req.Spec.Audiences = []string{p.Audience}
	}
	r, err := s.cfg.Objects.Token(ctx, pod.Namespace, key.account, req)
	if err != nil {
		if now.Before(have.expires) {
			s.cfg.Log.WarnContext(ctx, "cannot renew token, keeping the old one", "pod", pod.Namespace+"/"+pod.Name, "err", err)
			return have.value, now.Add(time.Minute), nil
		}
		return nil, time.Time{}, fmt.Errorf("fetch token: %w", err)
	}
	expires := r.Status.ExpirationTimestamp
	if expires.IsZero() {
		expires = metav1.NewTime(now.Add(time.Duration(key.seconds) * time.Second))
	}
	have = tokenState{value: []byte(r.Status.Token), made: now, renewAt: tokenRenewalTime(now, expires.Time), expires: expires.Time}
	s.mu.Lock()
	s.tokens[key] = have
	s.mu.Unlock()
	return have.value, have.renewAt, nil
}

// RenewTokens has each token replaced at the next refresh that was made until now: the key
// that signed it is no longer trusted.
func (s *Set) RenewTokens() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.worthlessTokens = time.Now()
}

// tokenFile returns the file of a credential. Only the pod's user can read it,
// if all containers run as the same user, or the pod's fsGroup (KEP-1205).
func tokenFile(pod *corev1.Pod, data []byte, m os.FileMode) file {
	owner := commonUser(pod)
	if owner != nil || fsGroup(pod) != nil {
		m = 0o600
	}
	return file{data: data, mode: m, owner: owner}
}

// commonUser returns the user of all containers of the pod, or nil if they differ
// or are not known.
func commonUser(pod *corev1.Pod) *int64 {
	var only *int64
	for c := range spec.Containers(pod) {
		var user *int64
		if sc := pod.Spec.SecurityContext; sc != nil {
			user = sc.RunAsUser
		}
		if sc := c.SecurityContext; sc != nil && sc.RunAsUser != nil {
			user = sc.RunAsUser
		}
		if user == nil || only != nil && *only != *user {
			return nil
		}
		only = user
	}
	return only
}

// readToken reads a token that an earlier kubelet has written, with the times
// in its claims. The signature is not checked, because the file is the
// kubelet's own. It returns the zero state if there is no usable token.
func readToken(path string) tokenState {
	b, err := os.ReadFile(path)
	if err != nil {
		return tokenState{}
	}
	parts := strings.Split(string(b), ".")
	if len(parts) != 3 {
		return tokenState{}
	}
	payload, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil {
		return tokenState{}
	}
	var claims struct {
		Made    int64 `json:"iat"`
		Expires int64 `json:"exp"`
	}
	if err := json.Unmarshal(payload, &claims); err != nil || claims.Made == 0 || claims.Expires == 0 {
		return tokenState{}
	}
	made, expires := time.Unix(claims.Made, 0), time.Unix(claims.Expires, 0)
	return tokenState{value: b, made: made, renewAt: tokenRenewalTime(made, expires), expires: expires}
}
