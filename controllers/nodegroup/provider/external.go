package provider

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	meshv1 "skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/quantity"
	"skein.dev/skein/controllers/nodegroup/plan"
)

const (
	service = "/clusterautoscaler.cloudprovider.v1.externalgrpc.CloudProvider/"
	// instanceDeleting is a value of the protocol's InstanceState.
	instanceDeleting = 3
)

// external is a server of the protocol in externalgrpc.proto of Kubernetes' cluster autoscaler.
// The numbers in this file are those of the fields there.
type external struct {
	address, group string
	tls            *tls.Config
	timeout        time.Duration // of one call
}

// newExternal requires mutual TLS: whoever can call the server can delete machines, and whoever
// can pass for it can have nodes drained. Files are relative to dir.
func newExternal(dir string, s settings, group string) (*external, error) {
	if s.Key == "" || s.Cert == "" || s.CACert == "" {
		return nil, fmt.Errorf("provider at %s: key, cert and cacert are required", s.Address)
	}
	if s.FullPeers {
		return nil, fmt.Errorf("provider at %s: fullPeers applies only to command providers; this provider supplies its own join token", s.Address)
	}
	locate := func(name string) string {
		if filepath.IsAbs(name) {
			return name
		}
		return filepath.Join(dir, name)
	}
	timeout, timeErr := time.ParseDuration(cmp.Or(s.Timeout, "5s"))
	pair, pairErr := tls.LoadX509KeyPair(locate(s.Cert), locate(s.Key))
	roots := x509.NewCertPool()
	pem, err := os.ReadFile(locate(s.CACert))
	if err == nil && !roots.AppendCertsFromPEM(pem) {
		err = errors.New("cacert contains no certificate")
	}
	if err := cmp.Or(timeErr, pairErr, err); err != nil {
		return nil, fmt.Errorf("provider at %s: %w", s.Address, err)
	}
	return &external{address: s.Address, group: group, timeout: timeout, tls: &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: roots, MinVersion: tls.VersionTLS12}}, nil
}

// session is a connection for some calls. After one has failed the others do nothing.
type session struct {
	*external
	conn *grpc.ClientConn
	err  error
}

// withSession runs f and returns the error of its first call that failed.
func (e *external) withSession(f func(*session)) error {
	conn, err := grpc.NewClient("passthrough:///"+e.address, grpc.WithTransportCredentials(credentials.NewTLS(e.tls)), grpc.WithNoProxy(),
		grpc.WithDefaultCallOptions(grpc.ForceCodec(wireCodec{})))
	if err != nil {
		return fmt.Errorf("provider at %s: %w", e.address, err)
	}
	defer conn.Close()
	s := &session{external: e, conn: conn}
	f(s)
	return s.err
}

func (s *session) callMethod(ctx context.Context, method string, request message) (reply message) {
	if s.err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	if err := s.conn.Invoke(ctx, service+method, &request, &reply); err != nil {
		s.err = fmt.Errorf("%s at %s: %w", method, s.address, err)
	}
	return reply
}

// List implements Provider.
func (e *external) List(ctx context.Context) (all plan.Inventory, err error) {
	err = e.withSession(func(s *session) {
		s.callMethod(ctx, "Refresh", nil)
		groups := s.callMethod(ctx, "NodeGroups", nil).readValues(1)
		i := slices.IndexFunc(groups, func(g message) bool { return string(g.readLastValue(1)) == e.group })
		if i < 0 {
			s.err = cmp.Or(s.err, fmt.Errorf("the provider at %s has no group %s", e.address, e.group))
			return
		}
		all.Min, all.Max = groups[i].readNumber(2), groups[i].readNumber(3)
		if all.Instances = s.listInstances(ctx); s.err == nil {
			all.Template = s.fetchTemplate(ctx)
		}
	})
	return all, err
}

func (s *session) listInstances(ctx context.Context) (all []plan.Instance) {
	for _, in := range s.callMethod(ctx, "NodeGroupNodes", message{}.withText(1, s.group)).readValues(1) {
		state := in.readLastValue(2)
		instance := plan.Instance{ID: string(in.readLastValue(1)), Deleting: state.readNumber(1) == instanceDeleting}
		if failure := state.readLastValue(2); len(failure.readLastValue(1)) > 0 {
			instance.Failure = fmt.Sprintf("%.80s: %.320s", failure.readLastValue(1), failure.readLastValue(2))
		}
		if instance.ID != "" {
			all = append(all, instance)
		}
	}
	return all
}

// fetchTemplate returns nil if the server has none, which it need not.
func (s *session) fetchTemplate(ctx context.Context) *corev1.Node {
	reply := s.callMethod(ctx, "NodeGroupTemplateNodeInfo", message{}.withText(1, s.group))
	if code := status.Code(s.err); code != codes.Unavailable && code != codes.DeadlineExceeded {
		s.err = nil
	}
	layout := quantity.NewLayout(reflect.TypeFor[corev1.Node]())
	for _, field := range []int{2, 1} { // nodeBytes; before 1.35 nodeInfo, which has the same bytes
		if raw, node := reply.readLastValue(field), (&corev1.Node{}); len(raw) > 0 && layout.CheckProtobuf(raw) == nil && node.Unmarshal(raw) == nil {
			return node
		}
	}
	return nil
}

// Create implements Provider. The protocol has no place for a name or a token.
func (e *external) Create(ctx context.Context, _ string, _ Invite) error { return e.Grow(ctx, 1) }

// Grow implements Resizer. Some servers answer only when the machines run.
func (e *external) Grow(ctx context.Context, n int32) error {
	err := e.withSession(func(s *session) {
		s.callMethod(ctx, "NodeGroupIncreaseSize", message{}.withNumber(1, n).withText(2, e.group))
	})
	if status.Code(err) == codes.DeadlineExceeded {
		return nil
	}
	return err
}

// Delete implements Provider.
func (e *external) Delete(ctx context.Context, m meshv1.Machine, awaited int, node metav1.ObjectMeta) error {
	return e.withSession(func(s *session) {
		if m.ID != "" {
			described := message{}.withText(1, m.ID).withText(2, cmp.Or(m.Node, m.ID)).withMap(3, node.Labels).withMap(4, node.Annotations)
			s.callMethod(ctx, "NodeGroupDeleteNodes", message{}.withText(1, string(described)).withText(2, e.group))
			return
		}
		s.callMethod(ctx, "Refresh", nil)
		there := slices.DeleteFunc(s.listInstances(ctx), func(in plan.Instance) bool { return in.Deleting })
		if target := s.callMethod(ctx, "NodeGroupTargetSize", message{}.withText(1, e.group)).readNumber(1); int(target) > len(there)+awaited {
			s.callMethod(ctx, "NodeGroupDecreaseTargetSize", message{}.withNumber(1, -1).withText(2, e.group))
		}
	})
}
