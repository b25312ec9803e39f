package cri

import (
	"context"
	"path"

	"google.golang.org/grpc"
)

// limitCall is an interceptor that ends calls after the client's RequestTimeout. As
// upstream has it, a sandbox may take twice as long, and calls whose length their
// caller decides are left alone.
func (c *Client) limitCall(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, call grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	limit := c.RequestTimeout
	switch path.Base(method) {
	case "RunPodSandbox":
		limit *= 2
	case "PullImage", "StopContainer", "ExecSync", "CheckpointContainer":
		limit = 0
	}
	if limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}
	return call(ctx, method, req, reply, cc, opts...)
}
