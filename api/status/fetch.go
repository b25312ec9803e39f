package status

import (
	"context"
	"encoding/json"
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/hint"
)

// Refusal is the error of a server that answers but gives no status: the caller
// may not ask for it, or the server belongs to no mesh.
type Refusal struct{ error }

func (r *Refusal) Unwrap() error { return r.error }

// Fetch asks the peer that cfg leads to for the mesh as it sees it, until ctx
// ends. The error is a *Refusal if a server answered.
func Fetch(ctx context.Context, cfg *rest.Config) (*Mesh, error) {
	client, err := discovery.NewDiscoveryClientForConfig(cfg)
	if err != nil {
		return nil, fmt.Errorf("create client: %w", err)
	}
	return FetchBy(ctx, client.RESTClient())
}

// FetchBy is [Fetch] with a client that there is already.
func FetchBy(ctx context.Context, client rest.Interface) (*Mesh, error) {
	code := 0
	request := client.Get().AbsPath(Path)
	result := request.Do(ctx).StatusCode(&code)
	raw, _ := result.Raw()
	err := result.Error() // Raw's own does not say who may not do what
	switch {
	case apierrors.IsNotFound(err):
		return nil, &Refusal{hint.Add(fmt.Errorf("the cluster at %s is not a Skein cluster", request.URL().Host), "select another cluster with KUBECONFIG or --kubeconfig")}
	case apierrors.IsForbidden(err) || apierrors.IsUnauthorized(err):
		return nil, &Refusal{hint.Add(fmt.Errorf("get the cluster's status: %w", err), "run it as root on a peer, or with an administrator's kubeconfig")}
	case err != nil && code != 0:
		return nil, &Refusal{fmt.Errorf("get the cluster's status: %w", err)}
	case err != nil:
		return nil, hint.Add(fmt.Errorf("get the cluster's status: %w", err), "check that a peer is running there; `skein start` starts the one on this machine")
	}
	m := &Mesh{}
	if err := json.Unmarshal(raw, m); err != nil {
		return nil, &Refusal{fmt.Errorf("read the cluster's status: %w", err)}
	}
	return m, nil
}
