package rpc

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	cloudprovider "k8s.io/cloud-provider"
	cloudapi "k8s.io/cloud-provider/api"
	"k8s.io/cloud-provider/fake"
)

// connect has serve answer on a socket until the test ends.
func connect(t *testing.T, serve func(net.Listener) error) *Client {
	t.Helper()
	socket := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- serve(l) }()
	t.Cleanup(func() {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	c, err := Dial(t.Context(), socket)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func connectTo(t *testing.T, p cloudprovider.Interface) *Client {
	t.Helper()
	return connect(t, func(l net.Listener) error { return Serve(t.Context(), l, p) })
}

func TestAClientOffersWhatItsProviderDoes(t *testing.T) {
	c := connectTo(t, &fake.Cloud{EnableInstancesV2: true, DisableLoadBalancers: true})
	_, instances := c.InstancesV2()
	_, routes := c.Routes()
	_, balancers := c.LoadBalancer()
	if c.ProviderName() != "fake" || !instances || !routes || balancers {
		t.Fatalf("provider %s: instances %t, routes %t, load balancers %t", c.ProviderName(), instances, routes, balancers)
	}
	want := &cloudprovider.Route{Name: "mesh-n1-10.244.1.0/24", TargetNode: "n1", DestinationCIDR: "10.244.1.0/24"}
	c = connectTo(t, &fake.Cloud{EnableInstancesV2: true, RouteMap: map[string]*fake.Route{}})
	if err := c.CreateRoute(t.Context(), "mesh", "uid", want); err != nil {
		t.Fatal(err)
	}
	got, err := c.ListRoutes(t.Context(), "mesh")
	if diff := cmp.Diff([]*cloudprovider.Route{want}, got); err != nil || diff != "" {
		t.Error(err, diff)
	}
}

func TestErrorsKeepTheirMeaning(t *testing.T) {
	for _, sentinel := range listSentinels() {
		c := connectTo(t, &fake.Cloud{EnableInstancesV2: true, Err: fmt.Errorf("wrapped: %w", sentinel)})
		if err := c.EnsureLoadBalancerDeleted(t.Context(), "mesh", &corev1.Service{}); err != sentinel { //nolint:errorlint // as upstream's controllers do
			t.Errorf("got %v, want %v itself", err, sentinel)
		}
	}
	c := connectTo(t, &fake.Cloud{EnableInstancesV2: true, Err: status.Error(codes.NotFound, "no such project")})
	if err := c.EnsureLoadBalancerDeleted(t.Context(), "mesh", &corev1.Service{}); errors.Is(err, cloudprovider.InstanceNotFound) || !strings.Contains(err.Error(), "no such project") {
		t.Errorf("the cloud's own status: got %v", err)
	}
}

func TestAnEmptyReplyIsNoAnswer(t *testing.T) {
	c := connect(t, func(l net.Listener) error {
		s := grpc.NewServer(grpc.ForceServerCodec(jsonCodec{}), grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error { return s.SendMsg(&reply{}) }))
		context.AfterFunc(t.Context(), s.Stop)
		return s.Serve(l)
	})
	_, exists := c.InstanceExists(t.Context(), &corev1.Node{})
	_, off := c.InstanceShutdown(t.Context(), &corev1.Node{})
	_, metadata := c.InstanceMetadata(t.Context(), &corev1.Node{})
	_, _, balancer := c.GetLoadBalancer(t.Context(), "mesh", &corev1.Service{})
	_, ensured := c.EnsureLoadBalancer(t.Context(), "mesh", &corev1.Service{}, nil)
	for i, err := range []error{exists, off, metadata, balancer, ensured} {
		if err == nil || !strings.Contains(err.Error(), "reply lacks") {
			t.Errorf("call %d: got %v", i, err)
		}
	}
}

func TestAProviderSaysWhenToAskAgain(t *testing.T) {
	c := connectTo(t, &fake.Cloud{EnableInstancesV2: true, Err: cloudapi.NewRetryError("provisioning", 10*time.Second)})
	err := c.EnsureLoadBalancerDeleted(t.Context(), "mesh", &corev1.Service{})
	if later, ok := errors.AsType[*cloudapi.RetryError](err); !ok || later.RetryAfter() != 10*time.Second || later.Error() != "provisioning" {
		t.Errorf("got %#v, want to ask again in 10 s", err)
	}
}
