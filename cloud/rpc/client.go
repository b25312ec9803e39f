package rpc

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	cloudprovider "k8s.io/cloud-provider"

	cloudapi "k8s.io/cloud-provider/api"
	"skein.dev/skein/api/rootfile"
)

const (
	// queryTimeout bounds a call that changes nothing.
	queryTimeout = time.Minute
	// changeTimeout bounds the others: clouds take minutes to make a load balancer.
	changeTimeout = 10 * time.Minute
)

// Client is a provider that another program serves. It is safe for concurrent use, and connects
// again when that program has restarted.
type Client struct {
	conn   *grpc.ClientConn
	name   string
	offers []string
}

var _ cloudprovider.Interface = (*Client)(nil)

// Dial connects to the provider at the absolute path of a Unix socket that is root's, and asks what it offers.
func Dial(ctx context.Context, socket string) (*Client, error) {
	retry := backoff.DefaultConfig
	retry.MaxDelay = 5 * time.Second
	dial := func(ctx context.Context, _ string) (net.Conn, error) {
		if err := rootfile.Check(socket); err != nil { // who answers there can have Nodes deleted
			return nil, err
		}
		return (&net.Dialer{}).DialContext(ctx, "unix", socket)
	}
	conn, err := grpc.NewClient("passthrough:///provider", grpc.WithContextDialer(dial), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: retry, MinConnectTimeout: queryTimeout}),
		grpc.WithDefaultCallOptions(grpc.ForceCodec(jsonCodec{}), grpc.MaxCallRecvMsgSize(maxMessage)))
	if err != nil {
		return nil, fmt.Errorf("connect to the provider at %s: %w", socket, err)
	}
	c := &Client{conn: conn}
	out, err := c.callMethod(ctx, "Describe", queryTimeout, request{})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("ask the provider at %s: %w", socket, err), conn.Close())
	}
	c.name, c.offers = out.Name, out.Offers
	return c, nil
}

// Ping fails if the provider does not answer.
func (c *Client) Ping(ctx context.Context) error {
	_, err := c.callMethod(ctx, "Describe", queryTimeout, request{})
	return err
}

// Close ends the connection and the calls under way.
func (c *Client) Close() error { return c.conn.Close() }

// callMethod returns sentinels as they are: upstream's controllers compare them with ==.
func (c *Client) callMethod(ctx context.Context, name string, timeout time.Duration, in request) (out reply, _ error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := c.conn.Invoke(ctx, "/"+serviceName+"/"+name, &in, &out)
	if err == nil && out.Retry != nil {
		return reply{}, cloudapi.NewRetryError(out.Retry.Message, max(time.Second, time.Duration(out.Retry.Seconds*float64(time.Second))))
	}
	if err == nil {
		return out, nil
	}
	if sentinel := listSentinels()[status.Code(err)]; sentinel != nil {
		return reply{}, sentinel
	}
	return reply{}, fmt.Errorf("%s: %s", name, status.Convert(err).Message())
}

// requireField returns a field of a reply, and an error if the call has failed or left it out.
func requireField[T any](name string, field *T, err error) (*T, error) {
	if err == nil && field == nil {
		err = fmt.Errorf("the provider's reply lacks %q", name)
	}
	if err != nil {
		return new(T), err
	}
	return field, nil
}

// Initialize implements cloudprovider.Interface. A program that wants the API brings its own credentials.
func (c *Client) Initialize(cloudprovider.ControllerClientBuilder, <-chan struct{}) {}

// ProviderName implements cloudprovider.Interface.
func (c *Client) ProviderName() string { return c.name }

// HasClusterID implements cloudprovider.Interface.
func (c *Client) HasClusterID() bool { return true }

// Instances implements cloudprovider.Interface. InstancesV2 has replaced it.
func (c *Client) Instances() (cloudprovider.Instances, bool) { return nil, false }

// Zones implements cloudprovider.Interface. InstancesV2 has replaced it.
func (c *Client) Zones() (cloudprovider.Zones, bool) { return nil, false }

// Clusters implements cloudprovider.Interface. No controller asks for them.
func (c *Client) Clusters() (cloudprovider.Clusters, bool) { return nil, false }

// InstancesV2 implements cloudprovider.Interface.
func (c *Client) InstancesV2() (cloudprovider.InstancesV2, bool) {
	return c, slices.Contains(c.offers, offersInstances)
}

// Routes implements cloudprovider.Interface.
func (c *Client) Routes() (cloudprovider.Routes, bool) {
	return c, slices.Contains(c.offers, offersRoutes)
}

// LoadBalancer implements cloudprovider.Interface.
func (c *Client) LoadBalancer() (cloudprovider.LoadBalancer, bool) {
	return c, slices.Contains(c.offers, offersLoadBalancers)
}

// InstanceExists implements cloudprovider.InstancesV2.
func (c *Client) InstanceExists(ctx context.Context, node *corev1.Node) (bool, error) {
	out, err := c.callMethod(ctx, "InstanceExists", queryTimeout, request{Node: node})
	exists, err := requireField("exists", out.Exists, err)
	return *exists, err
}

// InstanceShutdown implements cloudprovider.InstancesV2.
func (c *Client) InstanceShutdown(ctx context.Context, node *corev1.Node) (bool, error) {
	out, err := c.callMethod(ctx, "InstanceShutdown", queryTimeout, request{Node: node})
	off, err := requireField("shutdown", out.Shutdown, err)
	return *off, err
}

// InstanceMetadata implements cloudprovider.InstancesV2.
func (c *Client) InstanceMetadata(ctx context.Context, node *corev1.Node) (*cloudprovider.InstanceMetadata, error) {
	out, err := c.callMethod(ctx, "InstanceMetadata", queryTimeout, request{Node: node})
	return requireField("metadata", out.Metadata, err)
}

// ListRoutes implements cloudprovider.Routes.
func (c *Client) ListRoutes(ctx context.Context, cluster string) ([]*cloudprovider.Route, error) {
	out, err := c.callMethod(ctx, "ListRoutes", queryTimeout, request{Cluster: cluster})
	return slices.DeleteFunc(out.Routes, func(r *cloudprovider.Route) bool { return r == nil }), err
}

// CreateRoute implements cloudprovider.Routes.
func (c *Client) CreateRoute(ctx context.Context, cluster, nameHint string, route *cloudprovider.Route) error {
	_, err := c.callMethod(ctx, "CreateRoute", changeTimeout, request{Cluster: cluster, NameHint: nameHint, Route: route})
	return err
}

// DeleteRoute implements cloudprovider.Routes.
func (c *Client) DeleteRoute(ctx context.Context, cluster string, route *cloudprovider.Route) error {
	_, err := c.callMethod(ctx, "DeleteRoute", changeTimeout, request{Cluster: cluster, Route: route})
	return err
}

// GetLoadBalancerName implements cloudprovider.LoadBalancer. No controller asks for it.
func (c *Client) GetLoadBalancerName(_ context.Context, _ string, svc *corev1.Service) string {
	return cloudprovider.DefaultLoadBalancerName(svc)
}

// GetLoadBalancer implements cloudprovider.LoadBalancer.
func (c *Client) GetLoadBalancer(ctx context.Context, cluster string, svc *corev1.Service) (*corev1.LoadBalancerStatus, bool, error) {
	out, err := c.callMethod(ctx, "GetLoadBalancer", queryTimeout, request{Cluster: cluster, Service: svc})
	exists, err := requireField("exists", out.Exists, err)
	return out.Status, *exists, err
}

// EnsureLoadBalancer implements cloudprovider.LoadBalancer.
func (c *Client) EnsureLoadBalancer(ctx context.Context, cluster string, svc *corev1.Service, nodes []*corev1.Node) (*corev1.LoadBalancerStatus, error) {
	out, err := c.callMethod(ctx, "EnsureLoadBalancer", changeTimeout, request{Cluster: cluster, Service: svc, Nodes: nodes})
	return requireField("status", out.Status, err)
}

// UpdateLoadBalancer implements cloudprovider.LoadBalancer.
func (c *Client) UpdateLoadBalancer(ctx context.Context, cluster string, svc *corev1.Service, nodes []*corev1.Node) error {
	_, err := c.callMethod(ctx, "UpdateLoadBalancer", changeTimeout, request{Cluster: cluster, Service: svc, Nodes: nodes})
	return err
}

// EnsureLoadBalancerDeleted implements cloudprovider.LoadBalancer.
func (c *Client) EnsureLoadBalancerDeleted(ctx context.Context, cluster string, svc *corev1.Service) error {
	_, err := c.callMethod(ctx, "EnsureLoadBalancerDeleted", changeTimeout, request{Cluster: cluster, Service: svc})
	return err
}
