package iscsi

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// session is a connection to a target.
type session struct {
	dir  string // of its devices, in sysfs
	host string // the SCSI host that the kernel has made for it
}

// findSessions returns the machine's sessions with a target by their portals.
func (i *Initiator) findSessions(iqn string) (map[string]session, error) {
	names, err := filepath.Glob(filepath.Join(i.cfg.Sys, "class/iscsi_session/session*/targetname"))
	if err != nil {
		return nil, fmt.Errorf("list iSCSI sessions: %w", err)
	}
	out := map[string]session{}
	for _, path := range names {
		if name, err := readLine(path); err != nil || name != iqn {
			continue // another's, or it has ended meanwhile
		}
		dir, err := filepath.EvalSymlinks(filepath.Join(filepath.Dir(path), "device"))
		if err != nil {
			continue // likewise
		}
		connections, err := filepath.Glob(filepath.Join(dir, "connection*/iscsi_connection/connection*"))
		if err != nil {
			return nil, fmt.Errorf("list connections of iSCSI session: %w", err)
		}
		for _, c := range connections {
			address, err := readLine(filepath.Join(c, "persistent_address"))
			port, portErr := readLine(filepath.Join(c, "persistent_port"))
			if err == nil && portErr == nil {
				out[net.JoinHostPort(address, port)] = session{dir: dir, host: filepath.Base(filepath.Dir(dir))}
			}
		}
	}
	return out, nil
}

func readLine(path string) (string, error) {
	b, err := os.ReadFile(path)
	return strings.TrimSpace(string(b)), err //nolint:wrapcheck // the callers only look whether there is one
}

// scanUnit has the kernel look for this one disk of the target. It would keep devices of
// others that nobody asked for, and stumble when they are taken away.
func (i *Initiator) scanUnit(s session, lun int32) error {
	path := filepath.Join(i.cfg.Sys, "class/scsi_host", s.host, "scan")
	if err := os.WriteFile(path, fmt.Appendf(nil, "0 0 %d", lun), 0o200); err != nil {
		return fmt.Errorf("look for disk: %w", err)
	}
	return nil
}

// findDisks returns the names of a logical unit's devices, one for each session that
// shows it.
func (i *Initiator) findDisks(sessions map[string]session, lun int32) []string {
	var out []string
	for _, s := range sessions {
		found, _ := filepath.Glob(filepath.Join(s.dir, "target*/*:*:*:"+strconv.Itoa(int(lun))+"/block/*")) // the pattern is right
		for _, path := range found {
			out = append(out, filepath.Base(path))
		}
	}
	slices.Sort(out)
	return out
}

// findMultipath returns the device that multipath has made of a disk's ways, "" if there
// is none.
func (i *Initiator) findMultipath(disk string) string {
	over, _ := filepath.Glob(filepath.Join(i.cfg.Sys, "block", disk, "holders/dm-*")) // the pattern is right
	for _, path := range over {
		if id, err := readLine(filepath.Join(i.cfg.Sys, "block", filepath.Base(path), "dm/uuid")); err == nil && strings.HasPrefix(id, "mpath-") {
			return filepath.Base(path)
		}
	}
	return ""
}

// removeDisks takes the devices of a logical unit away, unless something still uses one.
func (i *Initiator) removeDisks(ctx context.Context, sessions map[string]session, lun int32) error {
	disks := i.findDisks(sessions, lun)
	for _, name := range disks {
		if over := i.findMultipath(name); over != "" {
			if out, err := exec.CommandContext(ctx, "multipath", "-f", "/dev/"+over).CombinedOutput(); err != nil {
				return fmt.Errorf("remove %s: %w: %s", over, err, out)
			}
		}
	}
	for _, name := range disks {
		if err := checkUnused("/dev/" + name); err != nil {
			return err
		}
		path := filepath.Join(i.cfg.Sys, "block", name, "device/delete")
		if err := os.WriteFile(path, []byte("1"), 0o200); err != nil && !errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("remove %s: %w", name, err)
		}
	}
	return nil
}

// checkUnused returns an error if the device is mounted, be it in another mount namespace:
// what was written to it would be lost.
func checkUnused(device string) error {
	f, err := os.OpenFile(device, os.O_RDONLY|unix.O_EXCL, 0)
	if errors.Is(err, unix.EBUSY) {
		return fmt.Errorf("%s is still mounted or held: %w", device, err)
	}
	if err == nil {
		_ = f.Close() // only tried
	}
	return nil
}
