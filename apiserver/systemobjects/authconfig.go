package systemobjects

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/request/headerrequest"

	"skein.dev/skein/apiserver/bootstrap"
	"skein.dev/skein/apiserver/retry"
)

// MaintainAuthConfig publishes the authorities of clients and front proxies again when
// they change, until ctx ends.
func (k *Keeper) MaintainAuthConfig(ctx context.Context) error {
	for {
		clients, proxies := k.cfg.ClientCA.Changed(), k.cfg.FrontProxyCA.Changed() // before reading, so that nothing is missed
		if retry.UntilDone(ctx, k.cfg.Log, "publish the client CAs", k.publishAuthConfig) != nil {
			return nil //nolint:nilerr // ctx has ended
		}
		select {
		case <-ctx.Done():
			return nil
		case <-clients:
		case <-proxies:
		}
	}
}

// publishAuthConfig tells other API servers how to authenticate requests: whom the
// cluster's clients are signed by, and by which certificate and headers they
// know what this server passes on. An older cluster's word is brought up to date.
func (k *Keeper) publishAuthConfig(ctx context.Context) error {
	if k.cfg.ClientCA == nil || k.cfg.Objects.Resource("/configmaps") == nil {
		return nil
	}
	want, err := k.authConfig()
	if err != nil {
		return err
	}
	have, err := k.cfg.Objects.Peek("/configmaps", metav1.NamespaceSystem, bootstrap.AuthConfig)
	if err != nil {
		return err
	}
	configs := k.client.CoreV1().ConfigMaps(metav1.NamespaceSystem)
	old, ok := have.(*corev1.ConfigMap)
	if !ok {
		_, err := configs.Create(ctx, &corev1.ConfigMap{
			ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: bootstrap.AuthConfig}, Data: want,
		}, metav1.CreateOptions{})
		return ignoreExisting(err)
	}
	up := old.DeepCopy()
	if up.Data == nil {
		up.Data = map[string]string{}
	}
	maps.Copy(up.Data, want)
	if maps.Equal(up.Data, old.Data) {
		return nil
	}
	if _, err = configs.Update(ctx, up, metav1.UpdateOptions{}); apierrors.IsConflict(err) {
		return nil // another peer was faster
	}
	return ignoreExisting(err)
}

func (k *Keeper) authConfig() (map[string]string, error) {
	out := map[string]string{"client-ca-file": string(k.cfg.ClientCA.PEM())}
	if k.cfg.FrontProxyCA == nil {
		return out, nil
	}
	out["requestheader-client-ca-file"] = string(k.cfg.FrontProxyCA.PEM())
	c := k.cfg.RequestHeaders
	for key, values := range map[string]headerrequest.StringSliceProvider{
		"requestheader-allowed-names": c.AllowedClientNames, "requestheader-username-headers": c.UsernameHeaders,
		"requestheader-uid-headers": c.UIDHeaders, "requestheader-group-headers": c.GroupHeaders,
		"requestheader-extra-headers-prefix": c.ExtraHeaderPrefixes,
	} {
		text, err := json.Marshal(values.Value())
		if err != nil {
			return nil, fmt.Errorf("encode %s: %w", key, err)
		}
		out[key] = string(text)
	}
	return out, nil
}
