package plugin_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"google.golang.org/grpc"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"

	"skein.dev/skein/kubelet/plugin"
)

// registrant tells who it is, and passes on what it is told.
type registrant struct {
	registration.UnimplementedRegistrationServer

	kind    string
	refusal chan string
}

func (r *registrant) GetInfo(context.Context, *registration.InfoRequest) (*registration.PluginInfo, error) {
	return &registration.PluginInfo{Type: r.kind, Name: "example.test"}, nil
}

func (r *registrant) NotifyRegistrationStatus(_ context.Context, s *registration.RegistrationStatus) (*registration.RegistrationStatusResponse, error) {
	select {
	case r.refusal <- s.Error:
	default:
	}
	return &registration.RegistrationStatusResponse{}, nil
}

func TestASessionLastsAsLongAsItsSocket(t *testing.T) {
	root, err := os.MkdirTemp("", "plugin") //nolint:usetesting // short: a socket's path has 108 bytes at most
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	t.Cleanup(func() { wg.Wait(); _ = os.RemoveAll(root) })
	dir := filepath.Join(root, "plugins_registry")
	serve := func(socket, kind string) *registrant {
		r, listening := &registrant{kind: kind, refusal: make(chan string, 1)}, make(chan bool)
		wg.Go(func() {
			_ = plugin.Serve(t.Context(), socket, func(s grpc.ServiceRegistrar) {
				registration.RegisterRegistrationServer(s, r)
				close(listening)
			})
		})
		<-listening
		return r
	}
	stranger := serve(filepath.Join(dir, "stranger"), "Other")
	mute, err := net.Listen("unix", filepath.Join(dir, "mute")) // it never answers
	if err != nil {
		t.Fatal(err)
	}
	defer mute.Close()
	endpoints, ends := make(chan string, 8), make(chan error, 8)
	handler := func(_ context.Context, p plugin.Plugin) (plugin.Session, error) {
		return func(ctx context.Context) {
			endpoints <- p.Endpoint
			<-ctx.Done()
			ends <- context.Cause(ctx)
		}, nil
	}
	wg.Go(func() {
		r := plugin.Registry{RootDir: root, Handlers: map[string]plugin.Handler{"Known": handler}, Log: slog.New(slog.DiscardHandler)}
		if err := r.Run(t.Context()); err != nil {
			t.Error(err)
		}
	})
	if got := <-stranger.refusal; got != `unknown plugin type "Other"` {
		t.Errorf("a plugin of another type is told %q", got)
	}
	socket := filepath.Join(dir, "vendor", "socket")
	if refusal, endpoint := <-serve(socket, "Known").refusal, <-endpoints; refusal != "" || endpoint != socket {
		t.Errorf("refusal %q, endpoint %q", refusal, endpoint)
	}
	serve(filepath.Join(root, "next"), "Known")
	if err := os.Rename(filepath.Join(root, "next"), socket); err != nil {
		t.Fatal(err)
	}
	if err := <-ends; !errors.Is(err, plugin.ErrReplaced) {
		t.Errorf("after a restart: %v", err)
	}
	<-endpoints
	if err := os.Remove(socket); err != nil {
		t.Fatal(err)
	}
	if err := <-ends; !errors.Is(err, plugin.ErrGone) {
		t.Errorf("after its end: %v", err)
	}
}
