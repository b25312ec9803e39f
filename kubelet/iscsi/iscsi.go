// Package iscsi connects the node to disks of iSCSI targets, with the machine's own
// programs (open-iscsi), as upstream's volume plugin does.
//
// Its invariant: what is begun for a pod is on record in the pod's directory first. A
// session ends with the last pod that uses it, unless somebody else has begun it.
package iscsi

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/keymutex"

	"skein.dev/skein/api/sleep"
)

const (
	defaultPort = "3260"
	// deviceTimeout is upstream's for a disk that its target has been asked for.
	deviceTimeout = 30 * time.Second
	// multipathTimeout limits the wait for the device over several paths.
	multipathTimeout = 10 * time.Second
	pollInterval     = 100 * time.Millisecond
)

// Disk is a logical unit of a target.
type Disk struct {
	// Portals are the target's addresses; a port that is missing is 3260.
	Portals []string
	IQN     string
	LUN     int32
	// Interface is the name of open-iscsi's record of the initiator.
	Interface string
	// InitiatorName, if set, takes the place of that of the interface.
	InitiatorName string
	// DiscoveryCHAP and SessionCHAP say when the initiator proves who it is, by Secret.
	DiscoveryCHAP, SessionCHAP bool
	// Secret has names and passwords by the names of open-iscsi's settings.
	Secret map[string][]byte
}

// Config of an [Initiator].
type Config struct {
	// PodsDir has a directory for each pod, by its UID.
	PodsDir string
	// Sys is where the kernel's devices are listed; default: /sys.
	Sys string
	Log *slog.Logger
}

// Initiator attaches disks for pods. Its methods may be called concurrently.
type Initiator struct {
	cfg Config
	// targets has a lock for each target: one pod must not end the session that another
	// is just being given.
	targets keymutex.KeyMutex
}

// New returns an initiator. It does nothing before it is asked for a disk.
func New(cfg Config) *Initiator {
	if cfg.Sys == "" {
		cfg.Sys = "/sys"
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	return &Initiator{cfg: cfg, targets: keymutex.NewHashed(64)}
}

// Attach connects to the disk for a volume of the pod and returns its block device. It may
// be repeated.
func (i *Initiator) Attach(ctx context.Context, pod types.UID, volume string, d Disk) (string, error) {
	if _, err := exec.LookPath("iscsiadm"); err != nil {
		return "", errors.New("iscsiadm is not installed on this node: install open-iscsi (Debian, Ubuntu) or iscsi-initiator-utils")
	}
	d.Portals = slices.Clone(d.Portals)
	for n, p := range d.Portals {
		var err error
		if d.Portals[n], err = resolvePortal(ctx, p); err != nil {
			return "", err
		}
	}
	i.targets.LockKey(d.IQN)
	defer func() { _ = i.targets.UnlockKey(d.IQN) }() // it is locked
	sessions, err := i.findSessionsOf(&d)
	if err != nil {
		return "", err
	}
	path := i.pathOfUse(pod, volume)
	repeated, err := i.checkLogin(path, &d, sessions)
	if err != nil {
		return "", err
	}
	if device, isWhole := i.findDevice(&d, sessions); repeated && isWhole {
		return device, nil
	}
	u, err := i.planUse(volume, &d, sessions)
	if err == nil {
		err = writeUse(path, u)
	}
	if err != nil {
		return "", err
	}
	device, failure := i.connectDisk(ctx, volume, d, sessions)
	if sessions, err = i.findSessionsOf(&d); err == nil { // where it was not let in it holds up no other pod
		u.Portals = slices.Sorted(maps.Keys(sessions))
		err = writeUse(path, u)
	}
	return device, errors.Join(failure, err)
}

// findSessionsOf returns the sessions with the disk's own portals. Whoever has a server can give
// it the name of another's target.
func (i *Initiator) findSessionsOf(d *Disk) (map[string]session, error) {
	sessions, err := i.findSessions(d.IQN)
	maps.DeleteFunc(sessions, func(portal string, _ session) bool { return !slices.Contains(d.Portals, portal) })
	return sessions, err
}

// connectDisk logs in where there is no session yet, and returns the disk's device.
func (i *Initiator) connectDisk(ctx context.Context, volume string, d Disk, sessions map[string]session) (string, error) {
	if d.InitiatorName != "" {
		name := ownInterface(d.Portals[0], volume)
		if err := cloneInterface(ctx, d.Interface, name, d.InitiatorName); err != nil {
			return "", err
		}
		d.Interface = name
	}
	var failed []error
	for _, portal := range d.Portals {
		if sessions[portal] == (session{}) {
			if err := logIn(ctx, portal, &d); err != nil {
				failed = append(failed, fmt.Errorf("log in to %s at %s: %w", d.IQN, portal, err))
			}
		}
	}
	sessions, err := i.findSessionsOf(&d)
	if err != nil {
		return "", err
	}
	for _, portal := range d.Portals {
		if s := sessions[portal]; s != (session{}) {
			failed = append(failed, i.scanUnit(s, d.LUN))
		}
	}
	device, err := i.awaitDevice(ctx, &d, sessions)
	if err != nil {
		return "", errors.Join(append(failed, err)...)
	}
	if err := errors.Join(failed...); err != nil { // one way of several is enough
		i.cfg.Log.WarnContext(ctx, "some paths to an iSCSI disk are down", "target", d.IQN, "err", err)
	}
	return device, nil
}

// findDevice returns the disk's device, "" while there is none: that over all its ways
// (multipath) where there is one. isWhole is false if that may still come.
func (i *Initiator) findDevice(d *Disk, sessions map[string]session) (device string, isWhole bool) {
	disks := i.findDisks(sessions, d.LUN)
	for _, name := range disks {
		if over := i.findMultipath(name); over != "" {
			return "/dev/" + over, true
		}
	}
	if len(disks) == 0 {
		return "", false
	}
	return "/dev/" + disks[0], len(d.Portals) == 1
}

// awaitDevice returns the disk's device as soon as it is there.
func (i *Initiator) awaitDevice(ctx context.Context, d *Disk, sessions map[string]session) (string, error) {
	if len(sessions) == 0 {
		return "", fmt.Errorf("no portal of %s can be reached", d.IQN)
	}
	began := time.Now()
	for {
		device, isWhole := i.findDevice(d, sessions)
		switch waited := time.Since(began); {
		case isWhole || device != "" && waited > multipathTimeout:
			return device, nil
		case waited > deviceTimeout:
			return "", fmt.Errorf("target %s has no disk with LUN %d for this node", d.IQN, d.LUN)
		}
		if err := sleep.For(ctx, pollInterval); err != nil {
			return "", fmt.Errorf("wait for disk of %s: %w", d.IQN, err)
		}
	}
}

// Detach lets go of the pod's disks, whose file systems must be unmounted.
func (i *Initiator) Detach(ctx context.Context, pod types.UID) error {
	all, err := i.readUses(pod)
	if err != nil {
		return err
	}
	for path, u := range all {
		if err := i.releaseUse(ctx, path, u); err != nil {
			return fmt.Errorf("detach disk of %s: %w", u.IQN, err)
		}
	}
	return nil
}

// releaseUse ends what no other pod needs of the disk, and its record last.
func (i *Initiator) releaseUse(ctx context.Context, path string, u *use) error {
	i.targets.LockKey(u.IQN)
	defer func() { _ = i.targets.UnlockKey(u.IQN) }() // it is locked
	others, err := i.findUses(u.IQN, path)
	if err != nil {
		return err
	}
	sessions, err := i.findSessions(u.IQN)
	if err != nil {
		return err
	}
	for portal := range sessions {
		if !slices.Contains(u.Begun, portal) {
			delete(sessions, portal) // somebody else's
		}
	}
	if !slices.ContainsFunc(others, func(o *use) bool { return o.LUN == u.LUN }) {
		if err := i.removeDisks(ctx, sessions, u.LUN); err != nil {
			return err
		}
	}
	for _, portal := range u.Begun {
		if slices.ContainsFunc(others, func(o *use) bool { return slices.Contains(o.Portals, portal) }) {
			continue
		}
		if err := logOut(ctx, portal, u.IQN); err != nil {
			return err
		}
	}
	if u.Interface != "" && !slices.ContainsFunc(others, func(o *use) bool { return o.Interface == u.Interface }) {
		if err := deleteInterface(ctx, u.Interface); err != nil {
			return err
		}
	}
	return removeUse(path)
}

// resolvePortal returns a portal as open-iscsi and the kernel have it on record: address and port.
func resolvePortal(ctx context.Context, portal string) (string, error) {
	host, port, err := net.SplitHostPort(portal)
	if err != nil {
		host, port = strings.Trim(portal, "[]"), defaultPort
	}
	all, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return "", fmt.Errorf("find portal: %w", err)
	}
	first := slices.MinFunc(all, func(a, b netip.Addr) int { return a.Unmap().Compare(b.Unmap()) }) // the same each time
	return net.JoinHostPort(first.Unmap().String(), port), nil
}

// ownInterface returns upstream's name of the initiator's record for a volume with an
// initiator's name of its own.
func ownInterface(portal, volume string) string { return portal + ":" + volume }
