// Package setaside deletes the stores and keys that a peer has set aside, once their time is over.
//
// Its invariant: only the time counts for which the running daemon has seen a folder as a healthy member
// of a cluster. So no wrong clock, no upgrade and no time without a quorum shortens it.
package setaside

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

const (
	day = 24 * time.Hour
	// keptFor is the time of a folder; keptOnLowDisk that of a store on a disk that runs low.
	keptFor, keptOnLowDisk = 7 * day, day
)

// Keeper follows the folders of one data directory. It is not safe for concurrent use.
type Keeper struct {
	dataDir string
	seenFor map[string]time.Duration // by the folder's path below dataDir
}

// New returns the Keeper of a data directory.
func New(dataDir string) *Keeper { return &Keeper{dataDir: dataDir} }

// Look notes which folders there are now, and reports whether there are any.
func (k *Keeper) Look() bool {
	before := k.seenFor
	k.seenFor = map[string]time.Duration{}
	dir, ours := os.DirFS(k.dataDir), regexp.MustCompile(`^(raft/lost(-\d+)?|lost-\d+/keys)$`)
	for _, pattern := range []string{"raft/lost*", "lost-*/keys"} {
		all, _ := fs.Glob(dir, pattern) // the pattern is valid
		for _, name := range all {
			if ours.MatchString(name) && isFolder(dir, name) && (isStore(name) || isFolder(dir, path.Dir(name))) {
				k.seenFor[name] = before[name]
			}
		}
	}
	return len(k.seenFor) > 0
}

// isFolder is false of a link: what that leads to is the operator's.
func isFolder(dir fs.FS, name string) bool {
	info, err := fs.Lstat(dir, name)
	return err == nil && info.IsDir()
}

func isStore(name string) bool { return strings.HasPrefix(name, "raft/") }

// Expire counts a time for which the peer was a healthy member, and deletes the folders whose time
// is over. It returns those that it has deleted.
func (k *Keeper) Expire(healthyFor time.Duration, lowDisk bool) (deleted []string, err error) {
	for _, name := range slices.Sorted(maps.Keys(k.seenFor)) {
		if k.seenFor[name] += healthyFor; k.findTimeLeft(name, lowDisk) > 0 {
			continue
		}
		folder := filepath.Join(k.dataDir, name)
		if failed := os.RemoveAll(folder); failed != nil {
			err = errors.Join(err, fmt.Errorf("delete set-aside data: %w", failed))
			continue
		}
		if !isStore(name) {
			_ = os.Remove(filepath.Dir(folder)) // it stays if it holds more
		}
		delete(k.seenFor, name)
		deleted = append(deleted, name)
	}
	return deleted, err
}

func (k *Keeper) findTimeLeft(name string, lowDisk bool) time.Duration {
	if lowDisk && isStore(name) { // keys take no room
		return keptOnLowDisk - k.seenFor[name]
	}
	return keptFor - k.seenFor[name]
}

// Describe returns each folder with the time that it has left.
func (k *Keeper) Describe(lowDisk bool) (out []string) {
	for _, name := range slices.Sorted(maps.Keys(k.seenFor)) {
		left := "within a day"
		if days := int((k.findTimeLeft(name, lowDisk) + day - 1) / day); days > 1 {
			left = fmt.Sprintf("in %d days", days)
		}
		out = append(out, name+" "+left)
	}
	return out
}
