package upgrade

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"strconv"
	"time"

	"skein.dev/skein/api/member"
)

// Path is the API path at which every peer serves the program of each peer:
//
//	GET  ?peer=NAME                           its State
//	PUT  ?peer=NAME&sha256=SUM                the program in the body, to be tried next
//	PUT  ?peer=NAME&sha256=SUM&previous=true  the one before, likewise
//	POST ?peer=NAME&sha256=SUM&within=1m      tries it: the peer restarts
const Path = "/mesh/v1/program"

// askedBy is the header in which a peer tells another who wants something.
const askedBy = "Skein-Asked-By"

// Tester restarts this machine's peer from another program, and undoes that by itself if the
// peer is not well in time.
type Tester interface {
	// Try returns once the peer is about to restart from the file next. When it is well, next
	// has taken the place of the program that runs now, which is then at previous.
	Try(ctx context.Context, next, previous string, within time.Duration) error
	// LastTrial reports whether a program is being tried now, or why the last one was given up.
	LastTrial(ctx context.Context) (trying bool, failure string, err error)
}

// ServerConfig connects a Server with its peer.
type ServerConfig struct {
	Self         member.Name
	Installation *Installation
	Tester       Tester
	// UsedLevel returns the feature level that the mesh uses.
	UsedLevel func() uint32
	// Listener yields the connections of other peers, and only of these.
	Listener net.Listener
	// Dial connects to the listener of the peer of that name.
	Dial func(ctx context.Context, peer string) (net.Conn, error)
	// User returns the name of the user whose request it is.
	User func(*http.Request) string
	Log  *slog.Logger
}

// Server serves this peer's program to other peers, and as a handler of the API that of all
// peers to administrators.
type Server struct {
	cfg   ServerConfig
	relay *httputil.ReverseProxy
}

// NewServer returns a server; it connects to nothing.
func NewServer(cfg ServerConfig) *Server {
	dial := func(ctx context.Context, _, address string) (net.Conn, error) {
		peer, _, err := net.SplitHostPort(address)
		if err != nil {
			return nil, err
		}
		return cfg.Dial(ctx, peer)
	}
	return &Server{cfg: cfg, relay: &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme, r.Out.URL.Host = "http", r.In.URL.Query().Get("peer")
			r.Out.Header = http.Header{askedBy: {cfg.User(r.In)}}
		},
		Transport: &http.Transport{DialContext: dial, DisableCompression: true, DisableKeepAlives: true},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			http.Error(w, err.Error(), http.StatusBadGateway)
		},
		ErrorLog: slog.NewLogLogger(cfg.Log.Handler(), slog.LevelDebug),
	}}
}

// ServeHTTP serves the API. A request for another peer is passed on to it.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if peer := r.URL.Query().Get("peer"); peer != "" && peer != string(s.cfg.Self) {
		s.relay.ServeHTTP(w, r)
		return
	}
	s.serveOwn(w, r, s.cfg.User(r))
}

// Run serves other peers until ctx ends.
func (s *Server) Run(ctx context.Context) error {
	srv := &http.Server{
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			s.serveOwn(w, r, r.Header.Get(askedBy))
		}),
		ReadHeaderTimeout: 10 * time.Second, ErrorLog: slog.NewLogLogger(s.cfg.Log.Handler(), slog.LevelDebug),
	}
	var err error
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		err = srv.Serve(s.cfg.Listener)
	}()
	select {
	case <-ended:
		if ctx.Err() == nil {
			return fmt.Errorf("serve binaries to peers: %w", err)
		}
	case <-ctx.Done():
	}
	// The reply to who has this peer restart is to get through.
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	if srv.Shutdown(grace) != nil {
		_ = srv.Close() // it breaks off a transfer
	}
	<-ended
	return nil
}

// serveOwn serves the program of this peer. user is who asks.
func (s *Server) serveOwn(w http.ResponseWriter, r *http.Request, user string) {
	var reply any
	var err error
	query := r.URL.Query()
	switch r.Method {
	case http.MethodGet:
		reply, err = s.describeOwn(r.Context())
	case http.MethodPut:
		if isPrevious, _ := strconv.ParseBool(query.Get("previous")); isPrevious { // else the body must have the sum
			reply, err = s.cfg.Installation.recallProgram(r.Context(), query.Get("sha256"))
			break
		}
		s.cfg.Log.InfoContext(r.Context(), "receiving a binary", "sha256", query.Get("sha256"), "user", user)
		reply, err = s.cfg.Installation.receiveProgram(r.Context(), query.Get("sha256"), r.Body)
	case http.MethodPost:
		s.cfg.Log.InfoContext(r.Context(), "restarting the peer to try a new binary", "sha256", query.Get("sha256"), "user", user)
		err = s.tryNext(r.Context(), query.Get("sha256"), query.Get("within"))
	default:
		http.Error(w, "use GET to read a binary, PUT to upload it and POST to try it", http.StatusMethodNotAllowed)
		return
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(reply); err != nil {
		s.cfg.Log.DebugContext(r.Context(), "cannot send reply", "err", err)
	}
}

func (s *Server) describeOwn(ctx context.Context) (*State, error) {
	st, err := s.cfg.Installation.inspectFiles(ctx)
	if err != nil {
		return nil, err
	}
	st.UsedLevel = int(s.cfg.UsedLevel())
	st.Trying, st.Failure, err = s.cfg.Tester.LastTrial(ctx)
	st.Unguarded = err != nil
	return st, nil
}

// tryNext restarts this peer from the program that it has received.
func (s *Server) tryNext(ctx context.Context, sum, within string) error {
	limit, err := time.ParseDuration(within)
	if err != nil || limit <= 0 {
		return fmt.Errorf("within %q: want a duration", within)
	}
	in := s.cfg.Installation
	if have, _, err := hashFile(in.Next()); err != nil || have != sum { // of what is on the disk now
		return errors.New("that binary was not received, or has since been replaced")
	}
	if err := in.keepRunning(); err != nil {
		return err
	}
	return s.cfg.Tester.Try(ctx, in.Next(), in.Previous(), limit)
}
