// Package rpc carries the interface of k8s.io/cloud-provider over gRPC, so that a provider can be a
// program of its own: [Serve] offers one, [Dial] uses it. docs/guides/clouds.md has the protocol.
//
// Its invariant: a reply that lacks its answer is an error. It never reads as "the machine is gone",
// on which the machine's Node would be deleted.
package rpc

import (
	"encoding/json"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	cloudprovider "k8s.io/cloud-provider"
)

const (
	serviceName = "skein.cloud.v1.Provider"
	// maxMessage has room for a load balancer's 5,000 Nodes.
	maxMessage = 128 << 20
)

// request has the arguments of all methods; each reads those that upstream's has.
type request struct {
	Cluster  string               `json:"cluster,omitempty"`
	Node     *corev1.Node         `json:"node,omitempty"`
	Nodes    []*corev1.Node       `json:"nodes,omitempty"`
	Service  *corev1.Service      `json:"service,omitempty"`
	Route    *cloudprovider.Route `json:"route,omitempty"`
	NameHint string               `json:"nameHint,omitempty"`
}

// reply has the results of all methods.
type reply struct {
	Name     string                          `json:"name,omitempty"`
	Offers   []string                        `json:"offers,omitempty"`
	Exists   *bool                           `json:"exists,omitempty"`
	Shutdown *bool                           `json:"shutdown,omitempty"`
	Metadata *cloudprovider.InstanceMetadata `json:"metadata,omitempty"`
	Status   *corev1.LoadBalancerStatus      `json:"status,omitempty"`
	Routes   []*cloudprovider.Route          `json:"routes,omitempty"`
	Retry    *retry                          `json:"retry,omitempty"`
}

// retry is upstream's RetryError: the change is under way, and is to be asked for again after that time.
type retry struct {
	Message string  `json:"message"`
	Seconds float64 `json:"seconds"`
}

// What a provider may offer.
const (
	offersInstances     = "instances"
	offersRoutes        = "routes"
	offersLoadBalancers = "loadBalancers"
)

// jsonCodec has messages travel as JSON, in which Kubernetes' objects are at home in any language.
// It implements gRPC's encoding.Codec.
type jsonCodec struct{}

// Name implements encoding.Codec.
func (jsonCodec) Name() string { return "json" }

// Marshal implements encoding.Codec.
func (jsonCodec) Marshal(v any) ([]byte, error) { return json.Marshal(v) }

// Unmarshal implements encoding.Codec.
func (jsonCodec) Unmarshal(data []byte, v any) error { return json.Unmarshal(data, v) }

// listSentinels returns the errors that upstream's controllers branch on, by their codes.
func listSentinels() map[codes.Code]error {
	return map[codes.Code]error{
		codes.NotFound:           cloudprovider.InstanceNotFound,
		codes.Unimplemented:      cloudprovider.NotImplemented,
		codes.FailedPrecondition: cloudprovider.ImplementedElsewhere,
	}
}

// encodeError gives a sentinel its code, and all other errors Unknown: the status of a cloud's own
// gRPC API must not pass for one.
func encodeError(err error) error {
	for code, sentinel := range listSentinels() {
		if errors.Is(err, sentinel) {
			return status.Error(code, err.Error())
		}
	}
	return status.Error(codes.Unknown, err.Error())
}
