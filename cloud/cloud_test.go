package cloud_test

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	cloudprovider "k8s.io/cloud-provider"
	cloudapi "k8s.io/cloud-provider/api"
	"k8s.io/cloud-provider/fake"

	"skein.dev/skein/api/role"
	"skein.dev/skein/apiserver/servertest"
	"skein.dev/skein/cloud"
	"skein.dev/skein/cloud/rpc"
)

var fence = role.Fence{Role: role.Controllers, Epoch: 7}

// fenceCheck fails the test for a request without the fence.
type fenceCheck struct {
	t    *testing.T
	next http.RoundTripper
}

func (c fenceCheck) RoundTrip(r *http.Request) (*http.Response, error) {
	if got, _ := role.FenceFrom(r.Context()); got != fence {
		c.t.Errorf("%s %s has the fence %v", r.Method, r.URL.Path, got)
	}
	return c.next.RoundTrip(r)
}

// run runs the controllers until the test ends, and returns what they report.
func run(t *testing.T, s *servertest.Server, p cloud.Provider, hasQuorum func() bool) <-chan error {
	t.Helper()
	reports := make(chan error, 10)
	c, err := cloud.New(cloud.Config{
		Provider: p, Cluster: "mesh", PodCIDRs: []netip.Prefix{netip.MustParsePrefix("10.244.0.0/16")},
		As: func(user string) *rest.Config {
			cfg := s.Witnessed(t, user)
			cfg.Wrap(func(next http.RoundTripper) http.RoundTripper { return fenceCheck{t, next} })
			return cfg
		},
		HasQuorum: hasQuorum, Report: func(err error) { reports <- err }, Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	var work sync.WaitGroup
	work.Go(func() { _ = c.Run(t.Context(), fence) })
	t.Cleanup(func() {
		work.Wait()
		if refused := s.Refused(); len(refused) > 0 {
			t.Errorf("refused: %v", refused)
		}
	})
	return reports
}

// newProvider has no load balancers. Upstream's controller of them reads a pointer of its cache without the
// lock, which the race detector reports; tests/e2e has it run.
func newProvider(id string) *fake.Cloud {
	return &fake.Cloud{
		EnableInstancesV2: true, DisableLoadBalancers: true, ExistsByProviderID: true,
		ProviderID: map[types.NodeName]string{"n1": id}, RouteMap: map[string]*fake.Route{},
	}
}

// waitForControllers makes a Node, and waits for what the controllers do to it.
func waitForControllers(t *testing.T, s *servertest.Server) {
	t.Helper()
	nodes := s.Admin.CoreV1().Nodes()
	_, err := nodes.Create(t.Context(), &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: "n1"},
		Spec:       corev1.NodeSpec{PodCIDRs: []string{"10.244.1.0/24"}, Taints: []corev1.Taint{{Key: cloudapi.TaintExternalCloudProvider, Effect: corev1.TaintEffectNoSchedule}}},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	servertest.Eventually(t, "the node is initialized and has its route", func() bool {
		n, err := nodes.Get(t.Context(), "n1", metav1.GetOptions{})
		return err == nil && n.Spec.ProviderID == "fake://n1" && strings.Contains(n.String(), "RouteCreated")
	})
}

func TestTheControllersWaitForTheirProviderAndWriteUnderTheFence(t *testing.T) {
	s, socket := servertest.Start(t), filepath.Join(t.TempDir(), "s")
	t.Parallel()
	reports := run(t, s, cloud.Provider{Name: "unix://" + socket}, func() bool { return true })
	if err := <-reports; err == nil || !strings.Contains(err.Error(), socket) {
		t.Fatalf("without a provider: got %v", err)
	}
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	serving, end := context.WithCancel(t.Context())
	defer end()
	go func() { _ = rpc.Serve(serving, l, newProvider("fake://n1")) }()
	waitForControllers(t, s)
	if err := <-reports; err != nil {
		t.Errorf("with a provider: got %v", err)
	}
	if end(); <-reports == nil {
		t.Error("the provider's end is not reported")
	}
}

func TestAProviderThatIsCompiledInGetsItsFileAndStopsWithoutQuorum(t *testing.T) {
	p := cloud.Provider{Name: "compiled", ConfigFile: filepath.Join(t.TempDir(), "cloud.conf")}
	if !cloudprovider.IsCloudProvider(p.Name) {
		cloudprovider.RegisterCloudProvider(p.Name, func(config io.Reader) (cloudprovider.Interface, error) {
			id, err := io.ReadAll(config)
			return newProvider(string(id)), err
		})
	}
	if err := p.Check(); err != nil {
		t.Fatal(err)
	}
	servertest.WriteFile(t, p.ConfigFile, "fake://n1")
	s := servertest.Start(t)
	t.Parallel()
	var cutOff atomic.Bool
	reports := run(t, s, p, func() bool { return !cutOff.Load() })
	if err := <-reports; err != nil {
		t.Fatal(err)
	}
	waitForControllers(t, s)
	cutOff.Store(true)
	if err := <-reports; err == nil || err.Error() != "no quorum" {
		t.Errorf("cut off: got %v", err)
	}
	for _, off := range []bool{false, true} { // the same trouble again is told again
		cutOff.Store(off)
		if err := <-reports; off != (err != nil) {
			t.Errorf("cut off %t: got %v", off, err)
		}
	}
}
