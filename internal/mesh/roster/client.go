package roster

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/gentype"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/status"
)

// Client reads and writes Peer objects.
type Client = *gentype.ClientWithList[*v1alpha1.Peer, *v1alpha1.PeerList]

// NewClient returns a client for Peers that acts as cfg says.
func NewClient(cfg *rest.Config) (Client, error) {
	scheme := runtime.NewScheme()
	if err := v1alpha1.AddToScheme(scheme); err != nil {
		return nil, fmt.Errorf("register %s: %w", v1alpha1.SchemeGroupVersion, err)
	}
	cfg = rest.CopyConfig(cfg)
	cfg.UserAgent = "skein/membership" // whatever this program's file is called: the API lets no other change who a peer is
	gv := v1alpha1.SchemeGroupVersion
	cfg.GroupVersion, cfg.APIPath = &gv, "/apis"
	cfg.NegotiatedSerializer = serializer.NewCodecFactory(scheme).WithoutConversion()
	cfg.ContentType, cfg.AcceptContentTypes = runtime.ContentTypeJSON, runtime.ContentTypeJSON
	rc, err := rest.RESTClientFor(cfg)
	if err != nil {
		return nil, fmt.Errorf("create client for peers: %w", err)
	}
	return gentype.NewClientWithList(
		"peers", rc, runtime.NewParameterCodec(scheme), "",
		func() *v1alpha1.Peer { return &v1alpha1.Peer{} },
		func() *v1alpha1.PeerList { return &v1alpha1.PeerList{} },
	), nil
}

// newPeerInformer follows all Peers through c.
func newPeerInformer(c Client) cache.SharedIndexInformer {
	lw := &cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			return c.List(ctx, o)
		},
		WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			return c.Watch(ctx, o)
		},
	}
	return cache.NewSharedIndexInformer(lw, &v1alpha1.Peer{}, 0, cache.Indexers{})
}

// StatusWithin bounds one question for the mesh's status; a peer without quorum
// answers after it has tried to find one.
const StatusWithin = 5 * time.Second

// AskMesh returns what the peer that cfg names says of the mesh.
func AskMesh(ctx context.Context, cfg *rest.Config) (*status.Mesh, error) {
	ctx, cancel := context.WithTimeout(ctx, StatusWithin)
	defer cancel()
	return status.Fetch(ctx, cfg)
}

// MeshStatus is [AskMesh] with a client that exists.
func MeshStatus(ctx context.Context, client kubernetes.Interface) (*status.Mesh, error) {
	ctx, cancel := context.WithTimeout(ctx, StatusWithin)
	defer cancel()
	return status.FetchBy(ctx, client.Discovery().RESTClient())
}

// ListPods returns the pods bound to a node.
func ListPods(ctx context.Context, client kubernetes.Interface, node string) ([]corev1.Pod, error) {
	there := metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector("spec.nodeName", node).String()}
	pods, err := client.CoreV1().Pods(corev1.NamespaceAll).List(ctx, there)
	if err != nil {
		return nil, fmt.Errorf("list pods of %s: %w", node, err)
	}
	return pods.Items, nil
}
