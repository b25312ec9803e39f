package collect

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// openBelow opens what is called name in dir. It follows no symbolic link and waits for no pipe.
func openBelow(dir *os.File, name string, flags int) (*os.File, error) {
	fd, err := unix.Openat(int(dir.Fd()), name, flags|unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_NOCTTY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: dir.Name() + "/" + name, Err: err}
	}
	return os.NewFile(uintptr(fd), dir.Name()+"/"+name), nil
}

// isGone reports whether err says that a name stands for nothing, or for something else by now.
func isGone(err error) bool {
	return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP)
}

// logFile is one of a container's logs: ATTEMPT.log, or ATTEMPT.log.TIME once it is rotated.
type logFile struct {
	name    string
	attempt int
	rotated string
	inode   uint64
	size    int64
}

// key is the same for a file before and after its rotation.
func (f logFile) key() string { return strconv.Itoa(f.attempt) + "@" + strconv.FormatUint(f.inode, 10) }

// listLogFiles returns the logs in a container's directory, oldest first. It is not complete if a
// file was renamed or removed meanwhile.
func listLogFiles(dir *os.File) (files []logFile, complete bool, err error) {
	names, err := dir.Readdirnames(-1)
	if err != nil {
		return nil, false, err
	}
	complete = true
	for _, name := range names {
		number, rotated, ok := strings.Cut(name, ".log")
		attempt, err := strconv.Atoi(number)
		if !ok || err != nil || strings.Trim(rotated, ".-0123456789") != "" {
			continue
		}
		var st unix.Stat_t
		if err := unix.Fstatat(int(dir.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW); isGone(err) {
			complete = false
		} else if err != nil {
			return nil, false, err
		} else if st.Mode&unix.S_IFMT == unix.S_IFREG {
			files = append(files, logFile{name: name, attempt: attempt, rotated: cmp.Or(rotated, "newest"), inode: st.Ino, size: st.Size})
		}
	}
	slices.SortFunc(files, func(a, b logFile) int {
		return cmp.Or(cmp.Compare(a.attempt, b.attempt), cmp.Compare(a.rotated, b.rotated))
	})
	return files, complete, nil
}

// openLogFile opens a listed file. It is gone if its name has become another's.
func openLogFile(dir *os.File, f logFile) (*os.File, error) {
	file, err := openBelow(dir, f.name, 0)
	if err != nil {
		return nil, err
	}
	var st unix.Stat_t
	if unix.Fstat(int(file.Fd()), &st) != nil || st.Ino != f.inode || st.Mode&unix.S_IFMT != unix.S_IFREG {
		_ = file.Close() // only opened
		return nil, unix.ENOENT
	}
	return file, nil
}

// watcher tells of changes in directories, by inotify(7). A watch ends with its first event, so a
// container that floods causes no more events than one that does not.
type watcher struct {
	fd   int
	file *os.File // of fd, for the runtime's poller
	err  error    // why there is none; each watch then fails
}

// overflow stands for the watches whose events the kernel has had no room for.
const overflow = -1

func openWatcher() *watcher {
	fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	if err != nil {
		return &watcher{err: fmt.Errorf("watch the logs of containers (see fs.inotify.max_user_instances): %w", err)}
	}
	return &watcher{fd: fd, file: os.NewFile(uintptr(fd), "inotify")}
}

// addWatch waits for the next change in a directory, and returns the number of the watch.
func (w *watcher) addWatch(path string) (int, error) {
	if w.err != nil {
		return 0, w.err
	}
	watch, err := unix.InotifyAddWatch(w.fd, path, unix.IN_ONESHOT|unix.IN_ONLYDIR|unix.IN_DONT_FOLLOW|
		unix.IN_CREATE|unix.IN_MODIFY|unix.IN_MOVE|unix.IN_DELETE|unix.IN_DELETE_SELF)
	if err != nil {
		return 0, fmt.Errorf("watch %s (see fs.inotify.max_user_watches): %w", path, err)
	}
	return watch, nil
}

// readWatches waits for events and returns their watches. It fails when the file is closed.
func (w *watcher) readWatches(buf []byte) ([]int, error) {
	n, err := w.file.Read(buf)
	var watches []int
	for events := buf[:n]; len(events) >= unix.SizeofInotifyEvent; {
		watches = append(watches, int(int32(binary.NativeEndian.Uint32(events))))
		events = events[unix.SizeofInotifyEvent+binary.NativeEndian.Uint32(events[12:]):] // after the length of its name
	}
	return watches, err
}
