package nodegroup

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	"skein.dev/skein/api/component"
	meshv1 "skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/controllers/nodegroup/plan"
	"skein.dev/skein/controllers/run"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// leavingMesh deletes the Node of a machine that leaves, as the mesh does.
type leavingMesh struct {
	Mesh
	nodes cache.Store
}

func (m leavingMesh) Leave(_ context.Context, name string) error {
	return m.nodes.Delete(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}})
}

// startCloud returns a controller whose provider "cloud" is a server of externalgrpc. That passes
// the method and the bytes of each request to answer.
func startCloud(t *testing.T, answer func(request string) error) *Controller {
	t.Helper()
	lender := httptest.NewTLSServer(nil)
	lender.Close()
	pair, dir := lender.TLS.Certificates[0], t.TempDir()
	key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	must(t, err)
	server := grpc.NewServer(grpc.Creds(credentials.NewTLS(&tls.Config{Certificates: []tls.Certificate{pair}})),
		grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
			method, _ := grpc.MethodFromServerStream(s)
			var request emptypb.Empty
			_ = s.RecvMsg(&request)
			if err := answer(path.Base(method) + " " + string(request.ProtoReflect().GetUnknown())); err != nil {
				return err
			}
			return s.SendMsg(&emptypb.Empty{})
		}))
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	go func() { _ = server.Serve(l) }()
	t.Cleanup(server.Stop)
	must(t, errors.Join(
		os.WriteFile(filepath.Join(dir, "key"), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), 0o600),
		os.WriteFile(filepath.Join(dir, "cert"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Certificate[0]}), 0o600),
		os.WriteFile(filepath.Join(dir, "cloud.yaml"), fmt.Appendf(nil, "{address: %q, key: key, cert: cert, cacert: cert, grpc_timeout: 1m}", l.Addr()), 0o600),
	))
	nodes := cache.NewSharedIndexInformer(&cache.ListWatch{}, &corev1.Node{}, 0, nil)
	c := &Controller{
		Config: Config{Providers: dir, Mesh: leavingMesh{nodes: nodes.GetStore()}},
		kit:    component.Kit{Log: slog.New(slog.DiscardHandler)}, nodes: nodes, calls: component.NewDirty[*call](),
	}
	c.forgetAll()
	return c
}

// finishCalls has calls made for the groups that they are listed by, and waits for their results.
func finishCalls(t *testing.T, c *Controller, byGroup map[string][]plan.Call) {
	t.Helper()
	for name, calls := range byGroup {
		g := &meshv1.NodeGroup{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name)}}
		g.Spec.Provider, g.Spec.ProvisionTimeout = "cloud", &metav1.Duration{Duration: time.Minute}
		c.beginCalls(plan.Group{NodeGroup: g}, calls)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	must(t, c.makeCalls(ctx, func(run.Key) {
		c.mu.Lock()
		defer c.mu.Unlock()
		for _, names := range c.busy {
			if len(names) > 0 {
				return
			}
		}
		cancel()
	}))
}

func listCreations(n int) (calls []plan.Call) {
	for i := range n {
		calls = append(calls, plan.Call{Verb: plan.Create, Machine: meshv1.Machine{Name: fmt.Sprint("m", i)}})
	}
	return calls
}

func TestACloudIsAskedOnceForAllMachinesOfAGroupAndForOneChangeAtATime(t *testing.T) {
	var atWork sync.Mutex
	requests := make(chan string, 100)
	c := startCloud(t, func(request string) error {
		if !atWork.TryLock() {
			return errors.New("two changes at once")
		}
		defer atWork.Unlock()
		requests <- request
		time.Sleep(50 * time.Millisecond)
		return nil
	})
	finishCalls(t, c, map[string][]plan.Call{"a": listCreations(16), "b": listCreations(2)})
	var got []string
	for len(requests) > 0 {
		got = append(got, <-requests)
	}
	if slices.Sort(got); !slices.Equal(got, []string{"NodeGroupIncreaseSize \x08\x02\x12\x01b", "NodeGroupIncreaseSize \x08\x10\x12\x01a"}) || len(c.results["a"]) != 16 {
		t.Errorf("requests %q, results %v", got, c.results)
	}
}

func TestMachinesAreAwaitedAfterATimeoutButNotAfterARefusal(t *testing.T) {
	for code, isAwaited := range map[codes.Code]bool{codes.DeadlineExceeded: true, codes.ResourceExhausted: false} {
		c := startCloud(t, func(string) error { return status.Error(code, "no") })
		finishCalls(t, c, map[string][]plan.Call{"a": listCreations(2)})
		for _, name := range []string{"m0", "m1"} {
			if r := c.results["a"][name]; r.Verb != plan.Create || (r.Err == nil) != isAwaited {
				t.Errorf("%v: got %+v", code, r)
			}
		}
	}
}

func TestADeletionCarriesWhatTheNodeHadBeforeItLeft(t *testing.T) {
	requests := make(chan string, 1)
	c := startCloud(t, func(request string) error { requests <- request; return nil })
	must(t, c.nodes.GetStore().Add(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n", Labels: map[string]string{"k": "v"}, Annotations: map[string]string{"x": "y"}}}))
	for _, verb := range []plan.Verb{plan.Leave, plan.Leave, plan.Delete} {
		finishCalls(t, c, map[string][]plan.Call{"g": {{Verb: verb, Machine: meshv1.Machine{Name: "m", ID: "i", Node: "n"}}}})
		must(t, c.results["g"]["m"].Err)
	}
	const want = "NodeGroupDeleteNodes \x0a\x16" + "\x0a\x01i\x12\x01n" + "\x1a\x06\x0a\x01k\x12\x01v" + "\x22\x06\x0a\x01x\x12\x01y" + "\x12\x01g"
	if got := <-requests; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
