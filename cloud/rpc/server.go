package rpc

import (
	"context"
	"errors"
	"fmt"
	"net"

	"google.golang.org/grpc"
	cloudprovider "k8s.io/cloud-provider"
	cloudapi "k8s.io/cloud-provider/api"
)

// Serve answers for a provider on l until ctx ends, and closes l. Whoever can connect can have the
// provider make and delete things: l should be a Unix socket that only root can reach. The provider
// has been initialized, and has InstancesV2 if it has instances.
func Serve(ctx context.Context, l net.Listener, p cloudprovider.Interface) error {
	_, old := p.Instances()
	if _, current := p.InstancesV2(); old && !current {
		return errors.Join(fmt.Errorf("serve provider %s: it implements Instances but not InstancesV2", p.ProviderName()), l.Close())
	}
	desc := &grpc.ServiceDesc{ServiceName: serviceName}
	for name, m := range listMethods(p) {
		desc.Methods = append(desc.Methods, grpc.MethodDesc{MethodName: name, Handler: adaptMethod(m)})
	}
	s := grpc.NewServer(grpc.ForceServerCodec(jsonCodec{}), grpc.MaxRecvMsgSize(maxMessage), grpc.WaitForHandlers(true))
	s.RegisterService(desc, nil)
	defer context.AfterFunc(ctx, s.Stop)()
	if err := s.Serve(l); err != nil && ctx.Err() == nil {
		return fmt.Errorf("serve provider %s: %w", p.ProviderName(), err)
	}
	return nil
}

// method is one call of the protocol.
type method func(context.Context, *request, *reply) error

func adaptMethod(m method) grpc.MethodHandler {
	return func(_ any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		var in request
		if err := decode(&in); err != nil {
			return nil, err
		}
		var out reply
		err := m(ctx, &in, &out)
		if later, ok := errors.AsType[*cloudapi.RetryError](err); ok {
			return &reply{Retry: &retry{later.Error(), later.RetryAfter().Seconds()}}, nil
		}
		if err != nil {
			return nil, encodeError(err)
		}
		return &out, nil
	}
}

// listMethods returns the methods of all that the provider offers, by their names.
func listMethods(p cloudprovider.Interface) map[string]method {
	all := map[string]method{}
	var offers []string
	if instances, ok := p.InstancesV2(); ok {
		offers = append(offers, offersInstances)
		addInstanceMethods(all, instances)
	}
	if routes, ok := p.Routes(); ok {
		offers = append(offers, offersRoutes)
		addRouteMethods(all, routes)
	}
	if balancers, ok := p.LoadBalancer(); ok {
		offers = append(offers, offersLoadBalancers)
		addBalancerMethods(all, balancers)
	}
	all["Describe"] = func(_ context.Context, _ *request, out *reply) error {
		out.Name, out.Offers = p.ProviderName(), offers
		return nil
	}
	return all
}

func addInstanceMethods(all map[string]method, p cloudprovider.InstancesV2) {
	all["InstanceExists"] = func(ctx context.Context, in *request, out *reply) (err error) {
		out.Exists = new(bool)
		*out.Exists, err = p.InstanceExists(ctx, in.Node)
		return err
	}
	all["InstanceShutdown"] = func(ctx context.Context, in *request, out *reply) (err error) {
		out.Shutdown = new(bool)
		*out.Shutdown, err = p.InstanceShutdown(ctx, in.Node)
		return err
	}
	all["InstanceMetadata"] = func(ctx context.Context, in *request, out *reply) (err error) {
		out.Metadata, err = p.InstanceMetadata(ctx, in.Node)
		return err
	}
}

func addRouteMethods(all map[string]method, p cloudprovider.Routes) {
	all["ListRoutes"] = func(ctx context.Context, in *request, out *reply) (err error) {
		out.Routes, err = p.ListRoutes(ctx, in.Cluster)
		return err
	}
	all["CreateRoute"] = func(ctx context.Context, in *request, _ *reply) error {
		return p.CreateRoute(ctx, in.Cluster, in.NameHint, in.Route)
	}
	all["DeleteRoute"] = func(ctx context.Context, in *request, _ *reply) error {
		return p.DeleteRoute(ctx, in.Cluster, in.Route)
	}
}

func addBalancerMethods(all map[string]method, p cloudprovider.LoadBalancer) {
	all["GetLoadBalancer"] = func(ctx context.Context, in *request, out *reply) (err error) {
		out.Exists = new(bool)
		out.Status, *out.Exists, err = p.GetLoadBalancer(ctx, in.Cluster, in.Service)
		return err
	}
	all["EnsureLoadBalancer"] = func(ctx context.Context, in *request, out *reply) (err error) {
		out.Status, err = p.EnsureLoadBalancer(ctx, in.Cluster, in.Service, in.Nodes)
		return err
	}
	all["UpdateLoadBalancer"] = func(ctx context.Context, in *request, _ *reply) error {
		return p.UpdateLoadBalancer(ctx, in.Cluster, in.Service, in.Nodes)
	}
	all["EnsureLoadBalancerDeleted"] = func(ctx context.Context, in *request, _ *reply) error {
		return p.EnsureLoadBalancerDeleted(ctx, in.Cluster, in.Service)
	}
}
