package iscsi

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/internal/lib/statefile"
)

// useDir is the folder in a pod's directory with a record of each of its disks.
const useDir = "iscsi"

// use is the record of a disk that a pod has.
type use struct {
	IQN string `json:"iqn"`
	LUN int32  `json:"lun"`
	// Portals are those at which the pod has a session, or is just trying to.
	Portals []string `json:"portals"`
	// Login is the hash of what the pod logs in by.
	Login string `json:"login"`
	// Begun are the portals to which this node has a session only for its pods.
	Begun []string `json:"begun,omitempty"`
	// Interface is the initiator's record that was made for the volume, if any.
	Interface string `json:"interface,omitempty"`
}

// pathOfUse returns where a pod's use of a disk is on record.
func (i *Initiator) pathOfUse(pod types.UID, volume string) string {
	return filepath.Join(i.cfg.PodsDir, string(pod), useDir, volume+".json")
}

// hashLogin returns the hash of all by which a target knows who asks for the disk.
func hashLogin(d *Disk) string {
	sum := sha256.New()
	fmt.Fprintf(sum, "%q %q", d.Interface, d.InitiatorName)
	if d.SessionCHAP {
		fmt.Fprintf(sum, "%q %q", d.Secret["node.session.auth.username"], d.Secret["node.session.auth.password"])
	}
	return hex.EncodeToString(sum.Sum(nil))
}

// checkLogin refuses a pod that would get the session of another without its password: a target
// asks for that once a session. repeated says that the pod, whose record is at path, has the
// disk already.
func (i *Initiator) checkLogin(path string, d *Disk, sessions map[string]session) (repeated bool, err error) {
	all, err := i.readUses("*")
	if err != nil {
		return false, err
	}
	login := hashLogin(d)
	for at, u := range all {
		shared := u.IQN == d.IQN && slices.ContainsFunc(u.Portals, func(p string) bool { return sessions[p] != session{} })
		if shared && at != path && u.Login != login {
			return false, fmt.Errorf("another pod on this node is logged in to %s with a different initiator or password", d.IQN)
		}
		repeated = repeated || shared && at == path
	}
	return repeated, nil
}

// planUse returns the record of a pod that is being given the disk, with the sessions that will
// have been begun for it: those that are missing, and those that another pod has begun.
func (i *Initiator) planUse(volume string, d *Disk, sessions map[string]session) (*use, error) {
	others, err := i.findUses(d.IQN, "") // with that of an earlier attempt
	if err != nil {
		return nil, err
	}
	u := &use{IQN: d.IQN, LUN: d.LUN, Portals: d.Portals, Login: hashLogin(d)}
	for _, portal := range d.Portals {
		if sessions[portal] == (session{}) || slices.ContainsFunc(others, func(o *use) bool { return slices.Contains(o.Begun, portal) }) {
			u.Begun = append(u.Begun, portal)
		}
	}
	if d.InitiatorName != "" {
		u.Interface = ownInterface(d.Portals[0], volume)
	}
	return u, nil
}

func writeUse(path string, u *use) error {
	if err := atomicfile.MkdirAll(filepath.Dir(path), 0o750); err != nil {
		return fmt.Errorf("create directory of disks: %w", err)
	}
	if err := statefile.Write(path, u, statefile.Synced); err != nil {
		return fmt.Errorf("write record of disk: %w", err)
	}
	return nil
}

// readUses returns the records of a pod, or of all ("*"), by their paths.
func (i *Initiator) readUses(pod types.UID) (map[string]*use, error) {
	files, err := filepath.Glob(filepath.Join(i.cfg.PodsDir, string(pod), useDir, "*.json"))
	if err != nil {
		return nil, fmt.Errorf("list disks of pods: %w", err)
	}
	out := make(map[string]*use, len(files))
	for _, path := range files {
		u := &use{}
		err := statefile.Read(path, u)
		if errors.Is(err, os.ErrNotExist) {
			continue // released meanwhile
		}
		if err != nil {
			return nil, fmt.Errorf("read record of disk: %w", err)
		}
		out[path] = u
	}
	return out, nil
}

// findUses returns the records of a target's disks but for that at a path.
func (i *Initiator) findUses(iqn, except string) ([]*use, error) {
	all, err := i.readUses("*")
	if err != nil {
		return nil, err
	}
	var out []*use
	for path, u := range all {
		if u.IQN == iqn && path != except {
			out = append(out, u)
		}
	}
	return out, nil
}

func removeUse(path string) error {
	if err := os.Remove(path); err != nil {
		return fmt.Errorf("remove record of disk: %w", err)
	}
	return nil
}
