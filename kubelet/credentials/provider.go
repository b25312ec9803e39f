package credentials

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	authv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	configv1 "k8s.io/kubelet/config/v1"
	pluginv1 "k8s.io/kubelet/pkg/apis/credentialprovider/v1"
)

// Limits for a plugin: the time for an answer, which is upstream's, and its size.
const (
	pluginTimeout = time.Minute
	maxOutput     = 1 << 20
)

// provider runs one plugin and remembers its answers.
type provider struct {
	Plugin

	accounts Accounts
	log      *slog.Logger
	turn     chan struct{} // one run at a time: the pods that wait may find its answer in the cache

	mu    sync.Mutex // guards the field below
	cache map[cacheKey]answer
}

// cacheKey says for whom and what an answer holds: scope is an image, a registry, or "" for all.
type cacheKey struct{ asker, scope string }

// answer is what a plugin has said.
type answer struct {
	logins  DockerConfig
	account types.UID
	expires time.Time
}

// asker is on whose behalf a plugin is run. Its zero value is the node.
type asker struct {
	pod         *corev1.Pod
	account     types.UID
	annotations map[string]string
	key         string // the same for those who may share answers
}

// findAnswer returns the plugin's answer for an image, from the cache if that has one.
func (p *provider) findAnswer(ctx context.Context, pod *corev1.Pod, image string) (answer, error) {
	ctx, cancel := context.WithTimeout(ctx, pluginTimeout)
	defer cancel()
	who, applies, err := p.identifyAsker(ctx, pod)
	if !applies {
		return answer{}, err
	}
	registry, _, _ := strings.Cut(image, "/")
	scopes := map[pluginv1.PluginCacheKeyType]string{
		pluginv1.ImagePluginCacheKeyType: image, pluginv1.RegistryPluginCacheKeyType: registry, pluginv1.GlobalPluginCacheKeyType: "",
	}
	if a, ok := p.findCached(who.key, image, registry, ""); ok {
		return a, nil
	}
	select {
	case p.turn <- struct{}{}:
		defer func() { <-p.turn }()
	case <-ctx.Done():
		return answer{}, ctx.Err()
	}
	if a, ok := p.findCached(who.key, image, registry, ""); ok {
		return a, nil
	}
	a, keyType, err := p.askPlugin(ctx, who, image)
	if err != nil {
		return answer{}, err
	}
	scope, known := scopes[keyType]
	if !known {
		return answer{}, errors.New("its response has no valid cacheKeyType")
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cache[cacheKey{who.key, scope}] = a
	return a, nil
}

// findCached returns the answer of the first scope that has one, and forgets those that have expired.
func (p *provider) findCached(asker string, scopes ...string) (answer, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.cache, func(_ cacheKey, a answer) bool { return !time.Now().Before(a.expires) })
	for _, scope := range scopes {
		if a, ok := p.cache[cacheKey{asker, scope}]; ok {
			return a, true
		}
	}
	return answer{}, false
}

// identifyAsker returns on whose behalf the plugin is run for a pod, and whether it is
// run at all: it may want a service account with certain annotations.
func (p *provider) identifyAsker(ctx context.Context, pod *corev1.Pod) (who asker, applies bool, err error) {
	t := p.TokenAttributes
	if t == nil || pod.Spec.ServiceAccountName == "" {
		return who, t == nil || !*t.RequireServiceAccount, nil
	}
	account, err := p.accounts.ServiceAccount(ctx, pod.Namespace, pod.Spec.ServiceAccountName)
	if err != nil {
		return who, false, fmt.Errorf("read service account: %w", err)
	}
	who = asker{pod: pod, account: account.UID, annotations: map[string]string{}}
	for _, key := range slices.Concat(t.RequiredServiceAccountAnnotationKeys, t.OptionalServiceAccountAnnotationKeys) {
		if value, ok := account.Annotations[key]; ok {
			who.annotations[key] = value
		} else if slices.Contains(t.RequiredServiceAccountAnnotationKeys, key) {
			return who, false, nil
		}
	}
	who.key = fmt.Sprintf("%s %q", account.UID, who.annotations)
	if t.CacheType == configv1.TokenServiceAccountTokenCacheType {
		who.key += " " + string(pod.UID) // to which its token is bound
	}
	return who, true, nil
}

// askPlugin runs the plugin, with a token of the asker's pod if there is one.
func (p *provider) askPlugin(ctx context.Context, who asker, image string) (answer, pluginv1.PluginCacheKeyType, error) {
	token := &authv1.TokenRequest{}
	if pod := who.pod; pod != nil {
		var err error
		if token, err = p.accounts.Token(ctx, pod.Namespace, pod.Spec.ServiceAccountName, &authv1.TokenRequest{Spec: authv1.TokenRequestSpec{
			Audiences:      []string{p.TokenAttributes.ServiceAccountTokenAudience},
			BoundObjectRef: &authv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: pod.Name, UID: pod.UID},
		}}); err != nil {
			return answer{}, "", fmt.Errorf("get service account token: %w", err)
		}
	}
	resp, err := p.runProgram(ctx, &pluginv1.CredentialProviderRequest{
		TypeMeta: metav1.TypeMeta{APIVersion: p.APIVersion, Kind: "CredentialProviderRequest"},
		Image:    image, ServiceAccountToken: token.Status.Token, ServiceAccountAnnotations: who.annotations,
	})
	if err != nil {
		return answer{}, "", err
	}
	a := answer{
		logins: DockerConfig{Auths: map[string]DockerAuth{}}, account: who.account,
		expires: time.Now().Add(cmp.Or(resp.CacheDuration, p.DefaultCacheDuration).Duration),
	}
	perToken := who.pod != nil && p.TokenAttributes.CacheType == configv1.TokenServiceAccountTokenCacheType
	if end := token.Status.ExpirationTimestamp.Time; perToken && end.Before(a.expires) {
		a.expires = end
	}
	for pattern, auth := range resp.Auth {
		if who.pod != nil && !perToken && auth.Password == token.Status.Token {
			return answer{}, "", errors.New("it returns the pod's token, which requires the cacheType Token")
		}
		a.logins.Auths[pattern] = DockerAuth{Username: auth.Username, Password: auth.Password}
	}
	return a, resp.CacheKeyType, nil
}

// runProgram runs the plugin once. No error quotes its output, which may hold passwords.
func (p *provider) runProgram(ctx context.Context, req *pluginv1.CredentialProviderRequest) (*pluginv1.CredentialProviderResponse, error) {
	input, err := json.Marshal(req)
	if err != nil {
		return nil, fmt.Errorf("encode request: %w", err)
	}
	var stdout, stderr boundedBuffer
	cmd := exec.CommandContext(ctx, p.Program, p.Args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.Env = bytes.NewReader(input), &stdout, &stderr, os.Environ()
	for _, v := range p.Env {
		cmd.Env = append(cmd.Env, v.Name+"="+v.Value)
	}
	// A script that hangs is ended with its children.
	cmd.SysProcAttr, cmd.WaitDelay = &syscall.SysProcAttr{Setpgid: true}, time.Second
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	if err := cmd.Run(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		text := string(stderr.data)
		if token := req.ServiceAccountToken; token != "" {
			text = strings.ReplaceAll(text, token, "TOKEN")
		}
		p.log.WarnContext(ctx, "credential provider failed", "provider", p.Name, "image", req.Image, "err", err, "stderr", text[:min(len(text), 1024)])
		return nil, cmp.Or(ctx.Err(), err)
	}
	resp := &pluginv1.CredentialProviderResponse{}
	if json.Unmarshal(stdout.data, resp) != nil || resp.APIVersion != p.APIVersion || resp.Kind != "CredentialProviderResponse" {
		return nil, fmt.Errorf("its response is not a CredentialProviderResponse of %s", p.APIVersion)
	}
	return resp, nil
}

// boundedBuffer keeps what is written to it, and fails beyond maxOutput.
type boundedBuffer struct{ data []byte }

// Write implements io.Writer.
func (b *boundedBuffer) Write(p []byte) (int, error) {
	if len(b.data)+len(p) > maxOutput {
		return 0, errors.New("its output is too large")
	}
	b.data = append(b.data, p...)
	return len(p), nil
}
