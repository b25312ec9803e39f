// Package deviceplugin is the kubelet's end of the device plugin API (upstream: device
// manager): plugins list devices as extended resources of the node, and the kubelet chooses
// those of each container.
//
// Its invariant: a device is on record for one pod at most, from before its plugin hears of it
// until the pod is released.
package deviceplugin

import (
	"errors"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/internal/lib/statefile"
)

// Config of [Plugins]. All fields are required.
type Config struct {
	// RootDir is the kubelet's directory.
	RootDir string
	// IsLeaving reports whether a pod is about to give its devices back, because the API no
	// longer has it.
	IsLeaving func(types.UID) bool
	// Changed is called when devices have come, gone, changed their health or were released. It
	// must not block.
	Changed func()
	Log     *slog.Logger
}

// Plugins are the device plugins on the node with the devices that pods have of them. It is a
// topology.Provider. Its methods may be called concurrently, but for one pod only one at a time
// of those that allocate or release.
type Plugins struct {
	cfg   Config
	state *statefile.File[checkpoint]

	mu        sync.Mutex                        // guards the fields below, and the lists of the instances
	instances []*instance                       // in the order of their registration
	lastSeen  map[corev1.ResourceName]time.Time // when an instance has last come or gone
}

// New checks the configuration.
func New(cfg Config) (*Plugins, error) {
	if cfg.RootDir == "" || cfg.IsLeaving == nil || cfg.Changed == nil || cfg.Log == nil {
		return nil, errors.New("deviceplugin: directory, callbacks and log are required")
	}
	// Not beside the sockets: every plugin may write there.
	state := statefile.New[checkpoint](filepath.Join(cfg.RootDir, "devices.json"))
	return &Plugins{cfg: cfg, state: state, lastSeen: map[corev1.ResourceName]time.Time{}}, nil
}

// Load reads what an earlier kubelet has recorded; it comes before all other methods. After
// an error no container starts that asks for an extended resource.
func (p *Plugins) Load() error {
	err := p.state.Load()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, name := range p.state.Get().Resources {
		p.lastSeen[name] = time.Now()
	}
	return err
}
