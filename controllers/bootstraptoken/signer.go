package bootstraptoken

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"maps"
	"regexp"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"skein.dev/skein/api/component"
	"skein.dev/skein/controllers/run"
)

const (
	// clusterInfo is the ConfigMap of kube-public whose key signedKey is signed. The administrator makes it.
	clusterInfo = "cluster-info"
	signedKey   = "kubeconfig"
	// signaturePrefix begins the key of a signature; the token's id follows.
	signaturePrefix = "jws-kubeconfig-"
)

// NewSigner keeps a signature in cluster-info for each token that may sign. By it the holder of
// the token knows that the cluster's address and authority are the true ones.
func NewSigner(kit component.Kit) (run.Controller, error) {
	core := kit.Informers.Core().V1()
	c := &Controller{
		kit: kit, secrets: core.Secrets().Lister().Secrets(metav1.NamespaceSystem), configMaps: core.ConfigMaps().Lister().ConfigMaps(metav1.NamespacePublic),
	}
	info := run.Key{Namespace: metav1.NamespacePublic, Name: clusterInfo}
	keys := func(obj any) []run.Key {
		s, isSecret := obj.(*corev1.Secret)
		if key, _ := run.KeyOf(obj); key == info || isSecret && isToken(s) {
			return []run.Key{info}
		}
		return nil
	}
	return run.Controller{
		Name:   "bootstrap-signer-controller",
		Reads:  []run.Source{{Informer: core.ConfigMaps().Informer(), Keys: keys}, {Informer: core.Secrets().Informer(), Keys: keys}},
		Writes: []string{"configmaps"}, Workers: 1, Reconcile: c.signClusterInfo,
	}, nil
}

func (c *Controller) signClusterInfo(ctx context.Context, key run.Key) (time.Duration, error) {
	info, err := c.configMaps.Get(key.Name)
	if apierrors.IsNotFound(err) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read %s: %w", clusterInfo, err)
	}
	secrets, err := c.secrets.List(labels.Everything())
	if err != nil {
		return 0, fmt.Errorf("list tokens: %w", err)
	}
	data, after := SignData(info.Data, secrets, time.Now())
	if maps.Equal(data, info.Data) {
		return after, nil
	}
	up := info.DeepCopy()
	up.Data = data
	if _, err := c.kit.Client.CoreV1().ConfigMaps(up.Namespace).Update(ctx, up, metav1.UpdateOptions{}); err != nil && !apierrors.IsNotFound(err) {
		return 0, fmt.Errorf("write signatures: %w", err)
	}
	return after, nil
}

// SignData returns the data of cluster-info with the signatures of exactly those Secrets that are
// valid tokens for signing, and the time until the first of them expires; 0: none does.
func SignData(data map[string]string, secrets []*corev1.Secret, now time.Time) (signed map[string]string, after time.Duration) {
	content, ok := data[signedKey]
	if !ok {
		return data, 0
	}
	signed = maps.Clone(data)
	maps.DeleteFunc(signed, func(key, _ string) bool { return strings.HasPrefix(key, signaturePrefix) })
	idForm := regexp.MustCompile(`^[a-z0-9]{6}$`)
	for _, s := range secrets {
		id, secret := string(s.Data["token-id"]), s.Data["token-secret"]
		left, valid := timeLeft(s, now)
		wellFormed := isToken(s) && idForm.MatchString(id) && s.Name == "bootstrap-token-"+id && len(secret) > 0
		if !wellFormed || !valid || string(s.Data["usage-bootstrap-signing"]) != "true" {
			continue
		}
		signed[signaturePrefix+id] = signDetached(content, id, secret)
		if left > 0 && (after == 0 || left < after) {
			after = left
		}
	}
	return signed, after
}

// signDetached returns a JWS without its content (RFC 7515, appendix F). Clients compare it as
// text, so the header has this form and no other. Our library of JWS refuses keys as short as a token.
func signDetached(content, id string, secret []byte) string {
	encode := base64.RawURLEncoding.EncodeToString
	header := encode(fmt.Appendf(nil, `{"alg":"HS256","kid":%q}`, id))
	mac := hmac.New(sha256.New, secret)
	mac.Write([]byte(header + "." + encode([]byte(content))))
	return header + ".." + encode(mac.Sum(nil))
}
