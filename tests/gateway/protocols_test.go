package gateway

import (
	"context"
	"flag"
	"regexp"
	"slices"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/interop"
	testpb "google.golang.org/grpc/interop/grpc_testing"
)

var h2spec = flag.String("h2spec", "", "the h2spec program")

// TestGRPCInterop runs those of gRPC's interoperability tests that need no account. One that fails
// ends the process.
func TestGRPCInterop(t *testing.T) {
	certFile, _ := deployBackend(t)
	secure, err := credentials.NewClientTLSFromFile(certFile, "front.example")
	if err != nil {
		t.Fatal(err)
	}
	for port, creds := range map[string]credentials.TransportCredentials{"80": insecure.NewCredentials(), "443": secure} {
		conn, err := grpc.NewClient(front+":"+port, grpc.WithTransportCredentials(creds))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		for name, run := range map[string]func(context.Context, testpb.TestServiceClient, ...grpc.CallOption){
			"empty_unary": interop.DoEmptyUnaryCall, "large_unary": interop.DoLargeUnaryCall,
			"client_streaming": interop.DoClientStreaming, "server_streaming": interop.DoServerStreaming,
			"ping_pong": interop.DoPingPong, "empty_stream": interop.DoEmptyStream,
			"timeout_on_sleeping_server": interop.DoTimeoutOnSleepingServer,
			"cancel_after_begin":         interop.DoCancelAfterBegin, "cancel_after_first_response": interop.DoCancelAfterFirstResponse,
			"custom_metadata": interop.DoCustomMetadata, "status_code_and_message": interop.DoStatusCodeAndMessage,
			"special_status_message": interop.DoSpecialStatusMessage,
			"unimplemented_method": func(ctx context.Context, _ testpb.TestServiceClient, _ ...grpc.CallOption) {
				interop.DoUnimplementedMethod(ctx, conn)
			},
			"unimplemented_service": func(ctx context.Context, _ testpb.TestServiceClient, _ ...grpc.CallOption) {
				interop.DoUnimplementedService(ctx, testpb.NewUnimplementedServiceClient(conn))
			},
		} {
			t.Run(port+"/"+name, func(t *testing.T) { run(t.Context(), testpb.NewTestServiceClient(conn)) })
		}
	}
}

// knownFailures are the cases of h2spec that Go's own server of HTTP/2 does not pass.
var knownFailures = []string{
	"Sends multiple values of SETTINGS_INITIAL_WINDOW_SIZE",                                        // it ends the connection
	"Sends a HEADERS frame that contains the connection-specific header field",                     // it answers 400, and resets no stream
	`Sends a HEADERS frame that contains the TE header field with any value other than "trailers"`, // likewise
}

func TestH2Spec(t *testing.T) {
	deployBackend(t)
	out, _ := runProgram(*h2spec, "--tls", "--insecure", "--host", front, "--port", "443") // it fails if a case does
	summary := regexp.MustCompile(`(?m)^\d+ tests, .*$`).FindString(out)
	if summary == "" {
		t.Fatalf("h2spec did not come to its end:\n%s", out)
	}
	t.Log(summary)
	for _, m := range regexp.MustCompile(`× \d+: (.*)\n.*\n.*\n`).FindAllStringSubmatch(out, -1) {
		if !slices.Contains(knownFailures, m[1]) {
			t.Errorf("%s", m[0])
		}
	}
}
