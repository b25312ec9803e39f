package lab

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// diskThreshold begins the eviction threshold for a peer's disk. Volumes leave that much free, too.
const diskThreshold = "nodefs.available<"

// computeKeepFree returns how many bytes of the machine's disk a lab leaves free. A fixed share would
// keep a lab from running pods on a disk that is fairly full already.
func computeKeepFree(capacity, free int64) int64 { return min(capacity/10, free/4) }

// chooseDiskThreshold returns the peer's eviction threshold for the disk. It is chosen once: it must not
// shrink as the lab fills the disk.
func chooseDiskThreshold(p Peer) (string, error) {
	var before struct {
		Thresholds []string `json:"eviction-hard"`
	}
	if text, err := os.ReadFile(p.ConfigFile()); err == nil && json.Unmarshal(text, &before) == nil {
		for _, t := range before.Thresholds {
			if strings.HasPrefix(t, diskThreshold) {
				return t, nil
			}
		}
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(filepath.Dir(p.Dir), &fs); err != nil {
		return "", fmt.Errorf("read free space of the lab's disk: %w", err)
	}
	keep := computeKeepFree(int64(fs.Blocks)*fs.Bsize, int64(fs.Bavail)*fs.Bsize)
	return fmt.Sprintf("%s%dMi", diskThreshold, max(keep>>20, 1)), nil
}
