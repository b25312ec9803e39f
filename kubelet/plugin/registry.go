// Package plugin finds the programs that extend the kubelet, by their sockets in the
// directory plugins_registry (upstream: plugin watcher and plugin manager): storage
// drivers, DRA drivers and device plugins.
//
// Its invariant: each socket has a goroutine of its own, so a plugin that hangs holds
// up no other.
package plugin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/fsnotify/fsnotify"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"

	"skein.dev/skein/internal/lib/backoff"
)

// The delay before a failed registration is repeated, at first and at most.
const (
	registerRetry    = 500 * time.Millisecond
	registerRetryMax = 30 * time.Second
)

// registerTimeout bounds one registration.
const registerTimeout = 10 * time.Second

// Why a [Session] is ended, unless the kubelet stops: the cause of its context.
var (
	ErrGone     = errors.New("the plugin's socket was removed")
	ErrReplaced = errors.New("the plugin's socket was recreated")
)

// Plugin is what a plugin says about itself.
type Plugin struct {
	Name string
	// Endpoint is the path of the socket on which it serves.
	Endpoint string
	// Versions are those of its type's protocol, or the names of its gRPC services.
	Versions []string
}

// Handler registers a plugin, or returns why it is refused. Handlers are called concurrently,
// also for two instances of one plugin. The session is run exactly once.
type Handler func(ctx context.Context, p Plugin) (Session, error)

// Session looks after a registered plugin until ctx ends, and then forgets it. If it returns
// earlier, the plugin is registered again.
type Session func(ctx context.Context)

// Registry watches the registration sockets of a node's plugins.
type Registry struct {
	// RootDir is the kubelet's directory.
	RootDir string
	// Handlers has one for each type of plugin that is wanted.
	Handlers map[string]Handler
	Log      *slog.Logger
}

// watchedSocket is a socket whose goroutine runs.
type watchedSocket struct {
	file fs.FileInfo
	end  context.CancelCauseFunc
}

// Run registers plugins when their sockets appear, and ends their sessions when the
// sockets disappear, until ctx ends.
func (r Registry) Run(ctx context.Context) error {
	dir := filepath.Join(r.RootDir, "plugins_registry")
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return fmt.Errorf("create plugin registry: %w", err)
	}
	w, err := fsnotify.NewWatcher()
	if err != nil {
		return fmt.Errorf("watch plugin registry: %w", err)
	}
	defer func() { _ = w.Close() }() // nothing to lose
	var wg sync.WaitGroup
	defer wg.Wait()
	watched := map[string]watchedSocket{}
	for {
		var retry <-chan time.Time
		if sockets, err := listSockets(dir, w); err != nil {
			r.Log.WarnContext(ctx, "cannot read the plugin registry", "err", err)
			retry = time.After(registerRetryMax)
		} else {
			endSessions(watched, sockets)
			for path, file := range sockets {
				if _, ok := watched[path]; !ok {
					socketCtx, end := context.WithCancelCause(ctx)
					watched[path] = watchedSocket{file, end}
					wg.Go(func() { r.keepRegistered(socketCtx, path) })
				}
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-w.Events:
		case <-retry:
		case err := <-w.Errors:
			r.Log.WarnContext(ctx, "cannot watch the plugin registry", "err", err)
		}
	}
}

// endSessions ends and forgets what is watched but no longer among the sockets. A plugin that
// restarts makes a new socket with the same name, and may get the same inode.
func endSessions(watched map[string]watchedSocket, sockets map[string]fs.FileInfo) {
	for path, s := range watched {
		switch file, ok := sockets[path]; {
		case !ok:
			s.end(ErrGone)
		case !os.SameFile(file, s.file) || !file.ModTime().Equal(s.file.ModTime()):
			s.end(ErrReplaced)
		default:
			continue
		}
		delete(watched, path)
	}
}

// listSockets returns the sockets below dir, and has w watch the directories that it passes.
func listSockets(dir string, w *fsnotify.Watcher) (map[string]fs.FileInfo, error) {
	out := map[string]fs.FileInfo{}
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
		case e.IsDir():
			err = w.Add(path)
		case e.Type()&fs.ModeSocket != 0 && !strings.HasPrefix(e.Name(), "."):
			var file fs.FileInfo
			if file, err = e.Info(); err == nil {
				out[path] = file
			}
		}
		if errors.Is(err, os.ErrNotExist) {
			return nil // gone meanwhile
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("list plugin registry: %w", err)
	}
	return out, nil
}

// keepRegistered registers the plugin behind a socket and runs its session, again and again
// until ctx ends.
func (r Registry) keepRegistered(ctx context.Context, socket string) {
	var last string
	pause := backoff.New(registerRetry, registerRetryMax)
	for {
		session, err := r.registerPlugin(ctx, socket)
		if err == nil {
			last = ""
			session(ctx)
		} else if ctx.Err() == nil && err.Error() != last {
			last = err.Error()
			r.Log.WarnContext(ctx, "cannot register plugin", "socket", socket, "err", err)
		}
		if pause.Wait(ctx) != nil {
			return
		}
	}
}

// registerPlugin passes the plugin behind a socket to the handler of its type, and reports
// the result to it.
func (r Registry) registerPlugin(ctx context.Context, socket string) (Session, error) {
	call, cancel := context.WithTimeout(ctx, registerTimeout)
	defer cancel()
	conn, err := Dial(socket)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }() // one question and its answer
	client := registration.NewRegistrationClient(conn)
	info, err := client.GetInfo(call, &registration.InfoRequest{})
	if err != nil {
		return nil, fmt.Errorf("get plugin info: %w", err)
	}
	session, err := r.callHandler(call, info, socket)
	result := &registration.RegistrationStatus{PluginRegistered: err == nil}
	if err != nil {
		result.Error = err.Error()
	} else {
		r.Log.InfoContext(ctx, "plugin registered", "type", info.Type, "name", info.Name)
	}
	tell, cancelTell := context.WithTimeout(ctx, registerTimeout) // however little time is left: a plugin may wait for it
	defer cancelTell()
	if _, tellErr := client.NotifyRegistrationStatus(tell, result); tellErr != nil {
		r.Log.DebugContext(ctx, "cannot notify the plugin of its registration status", "name", info.Name, "err", tellErr)
	}
	return session, err
}

// callHandler checks what all plugins have in common, and leaves the rest to the handler.
func (r Registry) callHandler(ctx context.Context, info *registration.PluginInfo, socket string) (Session, error) {
	handler := r.Handlers[info.Type]
	switch {
	case handler == nil:
		return nil, fmt.Errorf("unknown plugin type %q", info.Type)
	case info.Name == "":
		return nil, errors.New("the plugin has no name")
	}
	return handler(ctx, Plugin{Name: info.Name, Endpoint: cmp.Or(info.Endpoint, socket), Versions: info.SupportedVersions})
}
