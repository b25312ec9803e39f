// Command backend is the pod behind the tests' routes: gRPC's interoperability server on port 10000,
// and on 8080 a server that answers with one word.
package main

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/interop"
	testpb "google.golang.org/grpc/interop/grpc_testing"
)

func main() {
	failed := make(chan error)
	go func() {
		l, err := (&net.ListenConfig{}).Listen(context.Background(), "tcp", ":10000")
		if err == nil {
			s := grpc.NewServer()
			testpb.RegisterTestServiceServer(s, interop.NewTestServer())
			err = s.Serve(l)
		}
		failed <- err
	}()
	go func() {
		failed <- (&http.Server{Addr: ":8080", ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body) // h2spec wants no answer before its request is complete
			_, _ = io.WriteString(w, "hello\n")
		})}).ListenAndServe()
	}()
	slog.Error("stopped", "err", <-failed)
	os.Exit(1)
}
