package dataplane

import (
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"google.golang.org/grpc/codes"
)

// refuseRequest answers with an error of the peer's own, like http.Error. A client of gRPC gets the status that
// its protocol has for that, without a body ("Trailers-Only").
func refuseRequest(w http.ResponseWriter, r *http.Request, why string, status int) {
	if kind, _, _ := strings.Cut(r.Header.Get("Content-Type"), "+"); kind != "application/grpc" || r.ProtoMajor != 2 {
		http.Error(w, why, status)
		return
	}
	code := codes.Unavailable
	switch status {
	case http.StatusNotFound:
		code = codes.Unimplemented
	case http.StatusUnauthorized:
		code = codes.Unauthenticated
	case http.StatusForbidden:
		code = codes.PermissionDenied
	case http.StatusRequestEntityTooLarge:
		code = codes.ResourceExhausted
	case http.StatusGatewayTimeout:
		code = codes.DeadlineExceeded
	}
	w.Header().Set("Content-Type", "application/grpc")
	w.Header().Set("Grpc-Status", strconv.Itoa(int(code)))
	w.Header().Set("Grpc-Message", url.PathEscape(clipText(why)))
	w.WriteHeader(http.StatusOK)
}
