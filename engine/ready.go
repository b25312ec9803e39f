package engine

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// Ready waits until the engine can run containers and has the sandbox image and the
// network plugin; a network configuration may still be missing. If ctx ends first,
// the error contains the engine's last response.
func (e *Engine) Ready(ctx context.Context) error {
	if err := e.waitUntilReady(ctx); err != nil {
		return err
	}
	if !e.Embedded() {
		if err := e.prepareExternal(ctx); err != nil {
			return err
		}
	}
	return e.EnsurePause(ctx)
}

// Probe asks the runtime once and returns why it does not answer.
func (e *Engine) Probe(ctx context.Context) error {
	socket, err := (&net.Dialer{}).DialContext(ctx, "unix", socketPath(e.Endpoint())) // gRPC would try for long and write about it
	if err != nil {
		return err
	}
	if err := socket.Close(); err != nil {
		return err
	}
	conn, err := e.dialRuntime()
	if err != nil {
		return err
	}
	defer conn.Close()
	if _, err := runtimeapi.NewRuntimeServiceClient(conn).Version(ctx, &runtimeapi.VersionRequest{}); err != nil {
		return fmt.Errorf("%s accepts connections but does not respond: %s", socketPath(e.Endpoint()), status.Convert(err).Message())
	}
	return nil
}

// waitUntilReady waits until the runtime reports that it is ready.
func (e *Engine) waitUntilReady(ctx context.Context) error {
	conn, err := e.dialRuntime()
	if err != nil {
		return err
	}
	defer conn.Close()
	client := runtimeapi.NewRuntimeServiceClient(conn)
	for {
		last := checkRuntime(ctx, client)
		if last == nil {
			return nil
		}
		conn.ResetConnectBackoff() // the socket is local: a retry costs nothing
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for container engine at %s: %w", e.Endpoint(), errors.Join(ctx.Err(), last))
		case <-time.After(pollPeriod):
		}
	}
}

// checkRuntime returns nil if the runtime is ready, otherwise its reason.
func checkRuntime(ctx context.Context, c runtimeapi.RuntimeServiceClient) error {
	reply, err := c.Status(ctx, &runtimeapi.StatusRequest{})
	if err != nil {
		return err
	}
	for _, cond := range reply.GetStatus().GetConditions() {
		if cond.GetType() == runtimeapi.RuntimeReady && !cond.GetStatus() {
			return fmt.Errorf("%s: %s", cond.GetReason(), cond.GetMessage())
		}
	}
	return nil
}

// dialRuntime opens a connection to the runtime.
func (e *Engine) dialRuntime() (*grpc.ClientConn, error) {
	conn, err := grpc.NewClient(e.Endpoint(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return nil, fmt.Errorf("open container engine at %s: %w", e.Endpoint(), err)
	}
	return conn, nil
}

// withRuntimeService calls act with a connection to the runtime.
func (e *Engine) withRuntimeService(act func(runtimeapi.RuntimeServiceClient) error) error {
	conn, err := e.dialRuntime()
	if err != nil {
		return err
	}
	defer conn.Close()
	return act(runtimeapi.NewRuntimeServiceClient(conn))
}

// withImageService calls act with a connection to the runtime's image service.
func (e *Engine) withImageService(act func(runtimeapi.ImageServiceClient) error) error {
	conn, err := e.dialRuntime()
	if err != nil {
		return err
	}
	defer conn.Close()
	return act(runtimeapi.NewImageServiceClient(conn))
}
