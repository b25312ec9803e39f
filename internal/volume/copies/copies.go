// Package copies keeps the copies of replicated volumes. A copy is a file that a gate serves to
// one writer at a time, over mutual TLS or, on the same machine, a Unix socket.
//
// Its invariant: once a copy has admitted an epoch, no request of an earlier connection reaches its
// file, and no lower epoch is admitted, whatever crashes.
package copies

import (
	"context"
	"errors"
	"path/filepath"

	"skein.dev/skein/internal/volume/gate"
	"skein.dev/skein/internal/volume/qsd"
)

// Role is that of a copy's gate.
const Role gate.Role = "copy"

// Config says how a copy is served.
type Config struct {
	// Gate names the process, and the directory by which a writer on this machine reaches it.
	Gate gate.Config
	// Dir is the absolute path that was given to Create.
	Dir string
	// Thin gives the space of zeroed blocks back to the disk.
	Thin bool
	// Listen is the TCP address for writers on other machines; without one only local ones are served.
	Listen string
	// Credentials are needed with Listen.
	Credentials Credentials
}

// Status is what a copy's gate reports.
type Status struct {
	Record
	// Address is where it listens, if Config.Listen was set.
	Address string `json:"address,omitempty"`
	// Connected says whether a writer is being served.
	Connected bool `json:"connected"`
}

// Server is the handle of a copy's gate. It holds no resource, and may be used concurrently.
type Server struct{ dir string }

// Start starts the gate of a copy. Its engine runs only while a writer is connected.
func Start(ctx context.Context, cfg Config) (Server, error) {
	if !filepath.IsAbs(cfg.Dir) {
		return Server{}, errors.New("the directory of a copy must be an absolute path")
	}
	if _, err := qsd.Find(); err != nil {
		return Server{}, err
	}
	return Open(cfg.Gate.Dir), gate.Start(ctx, cfg.Gate, Role, cfg)
}

// Open returns the handle of the gate that was started in gateDir, by whichever process.
func Open(gateDir string) Server { return Server{gateDir} }

// Observe does not wait for the disk. It wraps gate.ErrNotRunning if the gate has ended.
func (s Server) Observe(ctx context.Context) (Status, error) {
	var status Status
	err := gate.Call(ctx, s.dir, struct{}{}, &status)
	return status, err
}

// Stop ends the gate, if it runs. To its writer the copy has then failed.
func (s Server) Stop(ctx context.Context) error { return gate.Stop(ctx, s.dir) }
