package credentials_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	authv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/kubelet/credentials"
)

// accounts has every account; all but "plain" have the annotation role.
type accounts struct{}

func (accounts) ServiceAccount(_ context.Context, _, name string) (*corev1.ServiceAccount, error) {
	a := &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{UID: types.UID("uid-" + name)}}
	if name != "plain" {
		a.Annotations = map[string]string{"role": name, "private": "x"}
	}
	return a, nil
}

func (accounts) Token(_ context.Context, _, _ string, req *authv1.TokenRequest) (*authv1.TokenRequest, error) {
	req.Status = authv1.TokenRequestStatus{
		Token: req.Spec.BoundObjectRef.Name + "@" + req.Spec.Audiences[0], ExpirationTimestamp: metav1.NewTime(time.Now().Add(time.Hour)),
	}
	return req, nil
}

// newKeyring has one plugin, a shell script. Its requests are appended to the file whose path is returned.
func newKeyring(t *testing.T, script, more string) (*credentials.Keyring, string) {
	t.Helper()
	dir := t.TempDir()
	requests := filepath.Join(dir, "requests")
	for name, text := range map[string]string{
		"p": "#!/bin/sh\n(cat; echo) >>$REQUESTS\n" + script,
		"c.yaml": fmt.Sprintf(`{apiVersion: kubelet.config.k8s.io/v1, kind: CredentialProviderConfig, providers: [{name: p, matchImages: ["*.test"],
  apiVersion: credentialprovider.kubelet.k8s.io/v1, defaultCacheDuration: 1h, env: [{name: REQUESTS, value: %q}], %s}]}`, requests, more),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	plugins, err := credentials.ReadPlugins(dir, dir)
	if err != nil {
		t.Fatal(err)
	}
	return credentials.NewKeyring(credentials.Config{Plugins: plugins, Accounts: accounts{}}), requests
}

func answerWith(password, more string) string {
	return fmt.Sprintf(`echo '{"apiVersion":"credentialprovider.kubelet.k8s.io/v1","kind":"CredentialProviderResponse","auth":{"*.test":{"username":"u","password":%q}},%s}'`, password, more)
}

func podOf(name, account string) *corev1.Pod {
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name)}, Spec: corev1.PodSpec{ServiceAccountName: account}}
}

func TestAnswersAreKeptAsThePluginSays(t *testing.T) {
	for cache, runs := range map[string]int{
		`"cacheKeyType":"Global"`: 1, `"cacheKeyType":"Registry"`: 2, `"cacheKeyType":"Image"`: 3, `"cacheKeyType":"Global","cacheDuration":"0s"`: 4,
	} {
		k, requests := newKeyring(t, answerWith("pw", cache), "")
		for _, image := range []string{"a.test/x:1", "a.test/x:2", "a.test/y", "b.test/x", "elsewhere.example/x"} {
			got, err := k.FindLogins(t.Context(), podOf("a", ""), image)
			if err != nil || (len(got) == 1 && got[0].Auth.Password == "pw") != strings.Contains(image, ".test") {
				t.Errorf("%s: got %v, %v", image, got, err)
			}
		}
		if text, _ := os.ReadFile(requests); strings.Count(string(text), "\n") != runs {
			t.Errorf("%s: want %d runs, got\n%s", cache, runs, text)
		}
	}
}

const withToken = "tokenAttributes: {serviceAccountTokenAudience: aud, requireServiceAccount: true, requiredServiceAccountAnnotationKeys: [role], cacheType: %s}"

func TestALoginForATokenStaysWithItsAccount(t *testing.T) {
	for cacheType, runs := range map[string]int{"ServiceAccount": 2, "Token": 3} {
		k, requests := newKeyring(t, answerWith("pw", `"cacheKeyType":"Global"`), fmt.Sprintf(withToken, cacheType))
		for i, account := range []string{"red", "red", "blue", "plain", ""} {
			got, err := k.FindLogins(t.Context(), podOf(fmt.Sprint("pod", i), account), "a.test/x")
			if err != nil || (len(got) == 1 && string(got[0].Account) == "uid-"+account) != (i < 3) {
				t.Errorf("%s: got %v, %v", account, got, err)
			}
		}
		text, _ := os.ReadFile(requests)
		if want := `"serviceAccountToken":"pod2@aud","serviceAccountAnnotations":{"role":"blue"}`; strings.Count(string(text), "\n") != runs || !strings.Contains(string(text), want) {
			t.Errorf("%s: want %d runs, got\n%s", cacheType, runs, text)
		}
	}
}

func TestAPluginThatFailsOrLiesGivesNoLogin(t *testing.T) {
	for script, want := range map[string]string{
		"echo secret >&2; exit 3": "exit status 3", "echo secret": "not a CredentialProviderResponse", "yes secret": "credential provider p",
		answerWith("secret", `"cacheKeyType":"Pod"`): "cacheKeyType", answerWith("a@aud", `"cacheKeyType":"Image"`): "the pod's token",
		"sleep 600 & wait": "deadline exceeded",
	} {
		k, _ := newKeyring(t, script, fmt.Sprintf(withToken, "ServiceAccount"))
		within := time.Minute
		if strings.HasPrefix(script, "sleep") {
			within = 200 * time.Millisecond
		}
		ctx, cancel := context.WithTimeout(t.Context(), within)
		got, err := k.FindLogins(ctx, podOf("a", "red"), "a.test/x")
		cancel()
		if len(got) > 0 || err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v, %v; want %q", script, got, err, want)
		}
	}
}
