// Package historytest connects the history of machines in one process, for tests.
//
// Its invariant: a request reaches the handler that the node API would give it to, without a socket.
package historytest

import (
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync"

	"skein.dev/skein/api/history"
	"skein.dev/skein/api/member"
)

// Network carries requests to the node APIs of machines. The zero value has none.
type Network struct{ handlers sync.Map }

// Serve makes h the node API of a machine; with nil it refuses connections.
func (n *Network) Serve(machine member.Name, h http.Handler) { n.handlers.Store(string(machine), h) }

// Mesh returns the access of one full peer, with copies.
func (n *Network) Mesh(self member.Name, view member.View) *history.Mesh {
	return &history.Mesh{
		Self: self, View: view, HasNode: func(member.Name) bool { return true }, Copies: 2, Transport: n, Log: slog.New(slog.DiscardHandler),
	}
}

// RoundTrip implements http.RoundTripper.
func (n *Network) RoundTrip(r *http.Request) (*http.Response, error) {
	stored, _ := n.handlers.Load(r.URL.Host)
	h, ok := stored.(http.Handler)
	if !ok {
		return nil, errors.New("connection refused")
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w.Result(), nil
}
