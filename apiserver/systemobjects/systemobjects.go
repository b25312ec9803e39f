// Package systemobjects creates the objects that every cluster has and keeps those
// up to date that depend on its peers: the first namespaces, roles, priorities and
// services, and the endpoints of the API and the cluster DNS.
//
// Its invariant: what is in the replica already is not written again, so an old
// cluster starts without a write.
package systemobjects

import (
	"context"
	"log/slog"
	"net/netip"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apiserver/pkg/authentication/authenticatorfactory"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/trust"
	"skein.dev/skein/apiserver/alloc"
	"skein.dev/skein/apiserver/bootstrap"
	"skein.dev/skein/apiserver/objects"
)

// Config configures a [Keeper].
type Config struct {
	Objects *objects.Reader
	Client  *rest.Config // reaches this very server
	// ServiceCIDRs are the ranges of cluster addresses; the Service
	// default/kubernetes has the first address of each, and leads to APIPort.
	ServiceCIDRs []netip.Prefix
	APIPort      int32
	// Endpoints returns where the API servers of all live peers are reached; nil:
	// no endpoints are kept.
	Endpoints func() []netip.AddrPort
	// EndpointsChanged returns a channel that is closed at the next change of
	// Endpoints; nil: they are looked at once a minute.
	EndpointsChanged func() <-chan struct{}
	DNS              DNS
	Metrics          []MetricsService
	// ClientCA, FrontProxyCA and RequestHeaders tell other API servers how to
	// authenticate requests; all may be nil.
	ClientCA, FrontProxyCA *trust.Bundle
	RequestHeaders         *authenticatorfactory.RequestHeaderConfig
	Log                    *slog.Logger
}

// Keeper creates the objects and keeps them up to date.
type Keeper struct {
	cfg    Config
	client kubernetes.Interface
}

// New returns a keeper, which writes nothing yet.
func New(c Config) (*Keeper, error) {
	client, err := kubernetes.NewForConfig(c.Client)
	if err != nil {
		return nil, err
	}
	return &Keeper{cfg: c, client: client}, nil
}

// Create creates the objects that are missing in the replica, which must be
// current. It may be called again after an error.
func (k *Keeper) Create(ctx context.Context) error {
	for _, ns := range bootstrap.Namespaces() {
		if !k.cfg.Objects.Exists("/namespaces", "", ns.Name) {
			_, err := k.client.CoreV1().Namespaces().Create(ctx, ns, metav1.CreateOptions{})
			if err := ignoreExisting(err); err != nil {
				return err
			}
		}
	}
	if err := k.reconcileRoles(ctx); err != nil {
		return err
	}
	if err := k.publishAuthConfig(ctx); err != nil {
		return err
	}
	if err := k.createDefaults(ctx); err != nil {
		return err
	}
	if err := k.createAPIService(ctx); err != nil {
		return err
	}
	if err := k.createDNSService(ctx); err != nil {
		return err
	}
	return k.createMetricsServices(ctx)
}

// ignoreExisting forgives that another peer was faster, and kinds that are not
// served.
func ignoreExisting(err error) error {
	if apierrors.IsAlreadyExists(err) || apierrors.IsNotFound(err) {
		return nil
	}
	return err
}

const apiServiceName = "kubernetes"

// HasAPIService reports whether the replica has the Service default/kubernetes, which
// [Keeper.Create] creates after all that components need.
func (k *Keeper) HasAPIService() bool {
	return k.cfg.Objects.Exists("/services", metav1.NamespaceDefault, apiServiceName)
}

// MaintainAPIService creates the Service default/kubernetes again whenever it is deleted, as
// upstream does, until ctx ends: no pod reaches the API without it.
func (k *Keeper) MaintainAPIService(ctx context.Context) error {
	return k.cfg.Objects.Follow(ctx, "core/services", k.createAPIService)
}

// createAPIService creates the Service by which pods reach the API, at the first
// address of each range.
func (k *Keeper) createAPIService(ctx context.Context) error {
	if k.HasAPIService() {
		return nil
	}
	var ips []string
	var families []corev1.IPFamily
	for _, r := range k.cfg.ServiceCIDRs {
		ips = append(ips, alloc.First(r).String())
		families = append(families, alloc.Family(r))
	}
	policy := corev1.IPFamilyPolicySingleStack
	if len(ips) > 1 {
		policy = corev1.IPFamilyPolicyRequireDualStack
	}
	_, err := k.client.CoreV1().Services(metav1.NamespaceDefault).Create(ctx, &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{
			Name: apiServiceName, Namespace: metav1.NamespaceDefault,
			Labels: map[string]string{"provider": "kubernetes", "component": "apiserver"},
		},
		Spec: corev1.ServiceSpec{
			ClusterIP: ips[0], ClusterIPs: ips, IPFamilies: families, IPFamilyPolicy: &policy,
			SessionAffinity: corev1.ServiceAffinityNone, Type: corev1.ServiceTypeClusterIP,
			Ports: []corev1.ServicePort{{Name: "https", Port: 443, Protocol: corev1.ProtocolTCP, TargetPort: intstr.FromInt32(k.cfg.APIPort)}},
		},
	}, metav1.CreateOptions{})
	return ignoreExisting(err)
}
