package csi

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/attachment"
	"skein.dev/skein/internal/lib/statefile"
)

// recordFile is written beside the mount point of each volume. Its name and
// keys are upstream's, because some drivers read it.
const recordFile = "vol_data.json"

// volumeRecord is the record of a volume that a driver has been asked to mount
// for a pod.
type volumeRecord struct {
	Driver string `json:"driverName"`
	Handle string `json:"volumeHandle"`
	// Name is the name of the persistent volume, or that of an inline volume in
	// its pod.
	Name string `json:"specVolID"`
	Node string `json:"nodeName"`
	Mode string `json:"volumeLifecycleMode"`
	// Block is set if the pod gets the device and no file system.
	Block bool `json:"block,omitempty"`
	// Staged is set if the volume has to be unstaged after its last pod.
	Staged bool `json:"staged,omitempty"`
	// Attached is set if the volume is attached to the node, so that the
	// attacher must wait for its unmount.
	Attached bool `json:"attached,omitempty"`
}

// volumeKey returns a key that is the same for all pods with this volume.
func (r *volumeRecord) volumeKey() string { return r.Driver + "\x00" + r.Handle }

// uniqueName returns the volume's name in the status of nodes.
func (r *volumeRecord) uniqueName() corev1.UniqueVolumeName {
	return attachment.VolumeName(r.Driver, r.Handle)
}

// writeTo writes the record into the volume's directory in one step.
func (r *volumeRecord) writeTo(dir string) error {
	if err := atomicfile.MkdirAll(dir, 0o750); err != nil {
		return fmt.Errorf("create directory of volume: %w", err)
	}
	if err := statefile.Write(filepath.Join(dir, recordFile), r, statefile.Synced); err != nil {
		return fmt.Errorf("write record of volume: %w", err)
	}
	return nil
}

// readRecords returns the records of a pod's volumes by their directories. One
// that is no record is as none: the driver is asked only after it was written.
func (p *Plugins) readRecords(uid types.UID) (map[string]*volumeRecord, error) {
	return p.readRecordsIn(p.podDir(uid))
}

// readRecordsIn returns the records in the directories that dir has.
func (p *Plugins) readRecordsIn(dir string) (map[string]*volumeRecord, error) {
	files, err := filepath.Glob(filepath.Join(dir, "*", recordFile))
	if err != nil {
		return nil, fmt.Errorf("list volumes of pod: %w", err)
	}
	out := make(map[string]*volumeRecord, len(files))
	for _, f := range files {
		r := &volumeRecord{}
		switch err := statefile.Read(f, r); {
		case errors.Is(err, os.ErrNotExist): // unmounted meanwhile
		case statefile.IsDamaged(err):
			p.cfg.Log.Warn("ignoring a damaged volume record", "path", f, "err", err)
		case err != nil:
			return nil, fmt.Errorf("read record of volume: %w", err)
		default:
			out[filepath.Dir(f)] = r
		}
	}
	return out, nil
}

// InUse returns the attached volumes that are mounted, in the form of the
// Node's volumesInUse. They must not be detached.
func (p *Plugins) InUse() ([]corev1.UniqueVolumeName, error) {
	pods, err := os.ReadDir(p.cfg.PodsDir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("list pods: %w", err)
	}
	var out []corev1.UniqueVolumeName
	for _, pod := range pods {
		records, err := p.readRecords(types.UID(pod.Name()))
		if err != nil {
			return nil, err
		}
		for _, r := range records {
			if r.Attached {
				out = append(out, r.uniqueName())
			}
		}
	}
	slices.Sort(out)
	return slices.Compact(out), nil
}

// isUsed reports whether a pod other than the one with exceptDir has the
// volume. If a record cannot be read it returns true and the error.
func (p *Plugins) isUsed(key, exceptDir string) (bool, error) {
	pods, err := os.ReadDir(p.cfg.PodsDir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return true, fmt.Errorf("list pods: %w", err)
	}
	for _, pod := range pods {
		records, err := p.readRecords(types.UID(pod.Name()))
		if err != nil {
			return true, err
		}
		for dir, r := range records {
			if dir != exceptDir && r.volumeKey() == key {
				return true, nil
			}
		}
	}
	return false, nil
}
