package gate

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// answer is what a gate sends for a request. Each connection carries one of both, as JSON.
type answer struct {
	Error  string          `json:"error,omitempty"`
	Result json.RawMessage `json:"result,omitempty"`
}

// Call sends a request to the gate in dir, and decodes its result into result unless that is nil.
func Call(ctx context.Context, dir string, request, result any) error {
	conn, err := Dial(ctx, dir, controlSocket)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	var a answer
	if err = json.NewEncoder(conn).Encode(request); err == nil {
		err = json.NewDecoder(conn).Decode(&a)
	}
	switch {
	case err != nil:
		return fmt.Errorf("call the gate in %s: %w", dir, errors.Join(ctx.Err(), err))
	case a.Error != "":
		return errors.New(a.Error)
	case result == nil:
		return nil
	}
	return json.Unmarshal(a.Result, result)
}

// Dial connects to a socket in a gate's directory. It wraps ErrNotRunning if nobody listens.
func Dial(ctx context.Context, dir, name string) (*net.UnixConn, error) {
	var conn net.Conn
	err := withShortPath(dir, name, func(path string) (err error) {
		conn, err = new(net.Dialer).DialContext(ctx, "unix", path)
		return err
	})
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED) {
		err = ErrNotRunning
	}
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", filepath.Join(dir, name), err)
	}
	return conn.(*net.UnixConn), nil
}

// Listen makes a socket in a gate's directory, in place of one that is left there.
func Listen(dir, name string) (*net.UnixListener, error) {
	var l *net.UnixListener
	err := withShortPath(dir, name, func(path string) (err error) {
		_ = os.Remove(path) // listening fails if it stays
		l, err = net.ListenUnix("unix", &net.UnixAddr{Name: path})
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", filepath.Join(dir, name), err)
	}
	l.SetUnlinkOnClose(false) // the short path has come to mean another file
	return l, nil
}

// withShortPath calls use with a path to the file that fits into the 108 bytes of a socket's address.
func withShortPath(dir, name string, use func(path string) error) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	return use(fmt.Sprintf("/proc/self/fd/%d/%s", d.Fd(), name))
}

// Accept calls handle in a goroutine for each connection, until ctx ends. handle owns the connection.
func Accept(ctx context.Context, l net.Listener, handle func(net.Conn)) {
	defer context.AfterFunc(ctx, func() { _ = l.Close() })()
	for {
		conn, err := l.Accept()
		if err == nil {
			go handle(conn)
			continue
		}
		select { // such as too many open files
		case <-ctx.Done():
			return
		case <-time.After(10 * pollInterval):
		}
	}
}
