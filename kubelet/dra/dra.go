// Package dra is the kubelet's end of dynamic resource allocation (KEP-4381): it has the
// drivers on the node prepare the ResourceClaims of pods, and unprepare them after the
// last pod.
//
// Its invariant: a claim is on record before a driver hears of it, and until the driver has
// unprepared it. While it is, no other claim gets its devices.
package dra

import (
	"errors"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"skein.dev/skein/internal/lib/statefile"
)

// Config of [Drivers]. All fields are required.
type Config struct {
	NodeName string
	// RootDir is the kubelet's directory.
	RootDir string
	// Client acts as the node.
	Client kubernetes.Interface
	// Changed is called when a driver has come or a claim was unprepared: what has failed may
	// succeed now. It must not block.
	Changed func()
	// HealthChanged is called when a report on a device is news, or has expired. It must not block.
	HealthChanged func()
	Log           *slog.Logger
}

// Drivers are the DRA drivers on the node with the claims that they have prepared. Its
// methods may be called concurrently.
type Drivers struct {
	cfg         Config
	state       *statefile.File[checkpoint]
	connections chan struct{} // tells Run that a driver has come or gone

	mu        sync.Mutex                  // guards the fields below, and those of the instances
	instances []*instance                 // in the order of their registration
	lostAt    map[string]time.Time        // when a driver's last connection ended
	locked    map[types.UID]chan struct{} // claims that are worked on; closed at the end
	// prepared has the claims that were prepared since Load. The record does not say so: the
	// machine may have been restarted, and what drivers keep below /run is gone then.
	prepared map[types.UID]bool
}

// New checks the configuration.
func New(cfg Config) (*Drivers, error) {
	if cfg.NodeName == "" || cfg.RootDir == "" || cfg.Client == nil || cfg.Changed == nil || cfg.HealthChanged == nil || cfg.Log == nil {
		return nil, errors.New("dra: node, directory, client, callbacks and log are required")
	}
	return &Drivers{
		cfg: cfg, state: statefile.New[checkpoint](filepath.Join(cfg.RootDir, "claims.json")), connections: make(chan struct{}, 1),
		lostAt: map[string]time.Time{}, locked: map[types.UID]chan struct{}{}, prepared: map[types.UID]bool{},
	}, nil
}

// Load reads what an earlier kubelet has recorded; it comes before all other methods. After
// an error no claim is prepared.
func (d *Drivers) Load() error {
	err := d.state.Load()
	d.mu.Lock()
	defer d.mu.Unlock()
	clear(d.prepared)
	for _, driver := range d.state.Get().Drivers {
		d.lostAt[driver] = time.Now()
	}
	return err
}
