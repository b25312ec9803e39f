// Package cri connects the kubelet to a container runtime through the container
// runtime interface (CRI) v1, and reads the state of pods.
//
// Its invariant: it reads only objects with this node's label, so containers
// that others made in the same runtime are left alone.
package cri

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// Labels and annotations that the kubelet writes on sandboxes and containers.
// The io.kubernetes ones are upstream's, so that crictl and log collectors
// read them.
const (
	LabelPodName       = "io.kubernetes.pod.name"
	LabelPodNamespace  = "io.kubernetes.pod.namespace"
	LabelPodUID        = "io.kubernetes.pod.uid"
	LabelContainerName = "io.kubernetes.container.name"
	// LabelNode marks everything that this kubelet has made.
	LabelNode = "skein.dev/node"

	AnnotationHash          = "io.kubernetes.container.hash"
	AnnotationRestartCount  = "io.kubernetes.container.restartCount"
	AnnotationMessagePath   = "io.kubernetes.container.terminationMessagePath"
	AnnotationMessagePolicy = "io.kubernetes.container.terminationMessagePolicy"
	AnnotationPreStop       = "io.kubernetes.container.preStopHandler"
	AnnotationGrace         = "io.kubernetes.pod.terminationGracePeriod"
)

// MaxMessage is the maximum size of a message from the runtime.
const MaxMessage = 16 << 20

// Client is a connection to a container runtime. It may be opened again after
// it was closed; no other method may be called while it is closed.
type Client struct {
	runtimeapi.RuntimeServiceClient
	Images runtimeapi.ImageServiceClient
	path   string
	node   string
	conn   io.Closer
	exits  exitCache

	metrics *callMetrics
	// RequestTimeout bounds calls; 0: nothing does. It is set before Open.
	RequestTimeout time.Duration
}

// New returns a closed client. path is the runtime's unix socket, with or
// without unix://; node is the name in the labels.
func New(path, node string) *Client {
	return &Client{path: path, node: node, metrics: newCallMetrics()}
}

// Open prepares the connection without waiting for the runtime: calls fail
// until it is there.
func (c *Client) Open() error {
	conn, err := grpc.NewClient("unix:"+strings.TrimPrefix(c.path, "unix://"),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithChainUnaryInterceptor(c.metrics.countCall, c.limitCall),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(MaxMessage)),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 3 * time.Second},
			MinConnectTimeout: 5 * time.Second,
		}))
	if err != nil {
		return fmt.Errorf("open runtime endpoint %s: %w", c.path, err)
	}
	c.RuntimeServiceClient, c.Images, c.conn = runtimeapi.NewRuntimeServiceClient(conn), runtimeapi.NewImageServiceClient(conn), conn
	return nil
}

// Close closes the connection.
func (c *Client) Close() error { return c.conn.Close() }

// IsNotFound reports whether the runtime does not have the requested object.
func IsNotFound(err error) bool { return status.Code(err) == codes.NotFound }

// ErrorMessage returns the text of an error without gRPC's prefix.
func ErrorMessage(err error) string { return status.Convert(err).Message() }

// Health is the state of the runtime. Runtime and Network are nil if they can
// run pods.
type Health struct {
	Runtime, Network error
	// Name and Version are the runtime's own, such as containerd and 2.4.2.
	Name, Version string
	// Handlers are the runtime's handlers with their features; the default one
	// has the name "".
	Handlers []*runtimeapi.RuntimeHandler
	Features *runtimeapi.RuntimeFeatures
}

// Health reads the runtime's version and status. It returns an error if the
// runtime does not respond.
func (c *Client) Health(ctx context.Context) (Health, error) {
	v, err := c.Version(ctx, &runtimeapi.VersionRequest{})
	if err != nil {
		return Health{}, fmt.Errorf("ask the runtime for its version: %w", err)
	}
	r, err := c.Status(ctx, &runtimeapi.StatusRequest{})
	if err != nil {
		return Health{}, fmt.Errorf("ask the runtime for its status: %w", err)
	}
	h := Health{
		Runtime: errors.New("the runtime does not report this condition"), Network: errors.New("the runtime does not report this condition"),
		Name: v.RuntimeName, Version: v.RuntimeVersion, Handlers: r.RuntimeHandlers, Features: r.Features,
	}
	for _, cond := range r.Status.GetConditions() {
		var bad error
		if !cond.Status {
			bad = fmt.Errorf("%s=false reason:%s message:%s", cond.Type, cond.Reason, cond.Message)
		}
		switch cond.Type {
		case runtimeapi.RuntimeReady:
			h.Runtime = bad
		case runtimeapi.NetworkReady:
			h.Network = bad
		}
	}
	return h, nil
}
