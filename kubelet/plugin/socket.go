package plugin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
)

// redialMax is the longest pause between two attempts to reach a plugin; gRPC's own is two minutes.
const redialMax = 5 * time.Second

// Dial returns a gRPC connection to a unix socket. It is made at the first call, and kept.
func Dial(socket string) (*grpc.ClientConn, error) {
	pauses := backoff.DefaultConfig
	pauses.MaxDelay = redialMax
	conn, err := grpc.NewClient("unix:"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithIdleTimeout(0),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: pauses, MinConnectTimeout: registerTimeout}))
	if err != nil {
		return nil, fmt.Errorf("open socket %s: %w", socket, err)
	}
	return conn, nil
}

// DescribeFailure returns the error of a call of a plugin for users to read. It has no gRPC code:
// the kubelet would take a NotFound for the runtime's, and that for success.
func DescribeFailure(call string, err error) error {
	return fmt.Errorf("%s: %s", call, status.Convert(err).Message())
}

// Serve serves the services that register adds on a unix socket, until ctx ends. Only this
// process's user can connect, whoever has made the directory. A socket of an earlier run is replaced.
func Serve(ctx context.Context, socket string, register func(grpc.ServiceRegistrar)) error {
	if err := os.MkdirAll(filepath.Dir(socket), 0o750); err != nil {
		return fmt.Errorf("create directory of socket: %w", err)
	}
	if err := os.Remove(socket); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("remove old socket: %w", err)
	}
	l, err := (&net.ListenConfig{Control: restrictToOwner}).Listen(context.WithoutCancel(ctx), "unix", socket)
	if err != nil {
		return fmt.Errorf("create socket: %w", err)
	}
	s := grpc.NewServer(grpc.WaitForHandlers(true))
	register(s)
	defer s.Stop()
	defer context.AfterFunc(ctx, s.Stop)()
	if err := s.Serve(l); err != nil && ctx.Err() == nil {
		return fmt.Errorf("serve %s: %w", socket, err)
	}
	return nil
}

// restrictToOwner sets the mode of a unix socket before it is bound: Linux gives it to the file, so
// that is at no time as open as the umask allows.
func restrictToOwner(_, _ string, c syscall.RawConn) error {
	var err error
	control := c.Control(func(fd uintptr) { err = syscall.Fchmod(int(fd), 0o600) })
	return errors.Join(control, err)
}
