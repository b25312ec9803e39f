// Package userns allocates a range of the machine's user and group ids to each
// pod with a user namespace. No other pod and no user of the machine has them.
//
// Its invariant: a pod keeps its range for as long as its directory exists,
// also when the kubelet restarts, and no other pod gets it until then.
package userns

import (
	"errors"
	"fmt"
	"hash/fnv"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/api/atomicfile"
)

// Size is the number of ids in a pod's user namespace (KEP-127). In the pod
// they are 0 to Size-1.
const Size = 65536

// The ids of pods begin above those of /etc/subuid (up to 600100000) and of
// systemd's containers (up to 0x6fffffff), and end below those of systemd's
// foreign disk images (see systemd's document UIDS-GIDS).
const (
	lowestID   = 0x70000000
	rangeCount = (0x7ffe0000 - lowestID) / Size
)

// rangeFile is the file in a pod's directory that contains its first id.
const rangeFile = "userns"

// Ranges allocates the id ranges of a node's pods.
type Ranges struct {
	dir func(types.UID) string

	mu    sync.Mutex // guards the fields below
	first map[types.UID]uint32
}

// New returns the ranges of a node. dir returns the directory of a pod.
func New(dir func(types.UID) string) *Ranges {
	return &Ranges{dir: dir, first: map[types.UID]uint32{}}
}

// Load reads the ranges that pods already have. It must be called before
// [Ranges.Take]. The error names the pods whose range cannot be read; the
// others are loaded.
func (r *Ranges) Load(pods []types.UID) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	var errs []error
	for _, uid := range pods {
		b, err := os.ReadFile(filepath.Join(r.dir(uid), rangeFile))
		if errors.Is(err, os.ErrNotExist) {
			continue
		}
		first, parseErr := strconv.ParseUint(strings.TrimSpace(string(b)), 10, 32)
		if err = errors.Join(err, parseErr); err != nil {
			errs = append(errs, fmt.Errorf("read the ids of pod %s: %w", uid, err))
			continue
		}
		r.first[uid] = uint32(first)
	}
	return errors.Join(errs...)
}

// Take returns the first id of the pod's range, and allocates a range if the
// pod has none.
func (r *Ranges) Take(uid types.UID) (uint32, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if first, ok := r.first[uid]; ok {
		return first, nil
	}
	first, err := r.chooseLocked(uid)
	if err != nil {
		return 0, err
	}
	if err := writeFirstID(r.dir(uid), first); err != nil {
		return 0, fmt.Errorf("write the ids of pod %s: %w", uid, err)
	}
	r.first[uid] = first
	return first, nil
}

// chooseLocked returns a free range. The search begins at a hash of the pod's
// UID: peers on the same machine do not know each other's pods, and so they
// seldom choose the same range.
func (r *Ranges) chooseLocked(uid types.UID) (uint32, error) {
	taken := make(map[uint32]bool, len(r.first))
	for _, first := range r.first {
		taken[first] = true
	}
	h := fnv.New32a()
	h.Write([]byte(uid))
	for i := range uint32(rangeCount) {
		if first := lowestID + (h.Sum32()%rangeCount+i)%rangeCount*Size; !taken[first] {
			return first, nil
		}
	}
	return 0, errors.New("no IDs are left for another user namespace")
}

// writeFirstID writes the file in one step. It is not synced:
// after a power failure the pod's processes are gone, and its files store the
// ids that the pod sees.
func writeFirstID(dir string, first uint32) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(dir, rangeFile), fmt.Appendln(nil, first), 0o600)
}

// Release frees the range of a pod whose directory has been removed.
func (r *Ranges) Release(uid types.UID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.first, uid)
}

// Mapping returns the id mapping of a pod whose range begins at first, or nil
// if first is 0: then it has no user namespace.
func Mapping(first uint32) []*runtimeapi.IDMapping {
	if first == 0 {
		return nil
	}
	return []*runtimeapi.IDMapping{{HostId: first, ContainerId: 0, Length: Size}}
}
