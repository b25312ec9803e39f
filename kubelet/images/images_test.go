package images_test

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	"k8s.io/kubelet/config/v1beta1"

	"skein.dev/skein/kubelet/credentials"
	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/cri/critest"
	"skein.dev/skein/kubelet/images"
	"skein.dev/skein/tests/transcript"
)

// secrets are image pull secrets by name.
type secrets map[string]*corev1.Secret

func (s secrets) Secret(_ context.Context, _, name string) (*corev1.Secret, error) {
	if s[name] == nil {
		return nil, apierrors.NewNotFound(schema.GroupResource{Resource: "secrets"}, name)
	}
	return s[name], nil
}

// TestWhoGetsAnImage replays pods that want images. The head lists what the
// registries have, with the password of private ones. The commands are
//
//	secret NAME HOST PASSWORD  a pull secret
//	pod POLICY IMAGE SECRET... a container starts; the policy "-" is none
//	login HOST PASSWORD        the node's own docker configuration
//	preload IMAGE              an image gets onto the node without the kubelet
//	verify POLICY ALLOWED...   the kubelet starts with this verification policy
//	restart                    the kubelet starts anew
//	collected                  all images have been removed from the node
//
// A pod prints its events, the result, and whether the registry was asked.
func TestWhoGetsAnImage(t *testing.T) {
	transcript.Run(t, "testdata/*.txt", func(t *testing.T, registry map[string]string) transcript.Command {
		t.Helper()
		dir, known := t.TempDir(), secrets{}
		r, err := critest.Listen(t.Context(), filepath.Join(dir, "r.sock"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(r.Close)
		for image, password := range registry {
			r.Protect(image, password)
		}
		client := cri.New(filepath.Join(dir, "r.sock"), "n1")
		if err := client.Open(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = client.Close() })
		var policy v1beta1.ImagePullCredentialsVerificationPolicy
		var allowlist []string
		start := func() *images.Puller {
			p := images.New(images.Config{
				Runtime: client, Secrets: known, RecordFile: filepath.Join(dir, "images.json"), Verification: policy, Allowlist: allowlist,
				Keyring: credentials.NewKeyring(credentials.Config{DockerConfigFile: filepath.Join(dir, "config.json")}),
			})
			if err := p.Load(); err != nil {
				t.Fatal(err)
			}
			return p
		}
		p := start()
		return func(out io.Writer, line string) error {
			f := strings.Fields(line)
			switch f[0] {
			case "secret":
				known[f[1]] = &corev1.Secret{
					ObjectMeta: metav1.ObjectMeta{UID: types.UID("uid-" + f[1])},
					Data:       map[string][]byte{corev1.DockerConfigJsonKey: fmt.Appendf(nil, `{"auths":{%q:{"username":"u","password":%q}}}`, f[2], f[3])},
				}
			case "pod":
				pod, c := &corev1.Pod{}, &corev1.Container{Image: f[2]}
				if f[1] != "-" {
					c.ImagePullPolicy = corev1.PullPolicy(f[1])
				}
				for _, name := range f[3:] {
					pod.Spec.ImagePullSecrets = append(pod.Spec.ImagePullSecrets, corev1.LocalObjectReference{Name: name})
				}
				before := r.Pulls()
				img, err := p.Ensure(t.Context(), pod, c, func(kind, reason, _ string) { fmt.Fprintln(out, kind, reason) })
				if err != nil {
					fmt.Fprintf(out, "%s: %s", err.Reason, err.Error())
				} else {
					fmt.Fprintf(out, "runs %s", img.ID)
				}
				fmt.Fprintf(out, " (%d pulls)\n", r.Pulls()-before)
			case "login":
				return os.WriteFile(filepath.Join(dir, "config.json"), fmt.Appendf(nil, `{"auths":{%q:{"username":"u","password":%q}}}`, f[1], f[2]), 0o600)
			case "preload":
				_, err := client.Images.PullImage(t.Context(), &runtimeapi.PullImageRequest{
					Image: &runtimeapi.ImageSpec{Image: f[1]}, Auth: &runtimeapi.AuthConfig{Password: registry[f[1]]},
				})
				return err
			case "verify":
				policy, allowlist = v1beta1.ImagePullCredentialsVerificationPolicy(f[1]), f[2:]
				p = start()
			case "restart":
				p = start()
			case "collected":
				return p.Forget(time.Now(), nil)
			default:
				return fmt.Errorf("unknown command %s", f[0])
			}
			return nil
		}
	})
}
