package collect

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"skein.dev/skein/api/logsearch"
	"skein.dev/skein/api/mirrorpod"
	"skein.dev/skein/logs/record"
	"skein.dev/skein/logs/store"
)

const (
	// podMark and the name of a pod's directory are the key of its position in the store.
	podMark   = "pod/"
	readBytes = 128 << 10
	// turnBytes is how much of one container's logs is read before others have their turn.
	turnBytes = 2 << 20
)

// podLogs is what is known of a pod that has logs.
type podLogs struct {
	namespace, name, uid string
	seen                 *corev1.Pod // that Labels are of
	position
}

// position is a pod's mark. It has what the API may no longer know at the next start.
type position struct {
	NamespaceUID string `json:"namespaceUID,omitempty"`
	Labels       string `json:"labels,omitempty"`
	// Offsets are where reading resumes, by container and key of the file.
	Offsets map[string]map[string]int64 `json:"offsets"`
}

// containerLogs is how far a container's logs are read.
type containerLogs struct {
	assembler

	offsets  map[string]int64 // by key of the file
	attempt  int              // whose file was read last
	readAt   time.Time        // when that was
	isBehind bool             // its last turn has not reached the end
}

// parsePodLogs returns the pod of a directory, nil if the name is none's.
func parsePodLogs(dirName, mark string) *podLogs {
	parts := strings.Split(dirName, "_")
	if len(parts) != 3 || slices.ContainsFunc(parts, func(name string) bool { return !record.IsName(name) }) {
		return nil
	}
	p := &podLogs{namespace: parts[0], name: parts[1], uid: parts[2]}
	if json.Unmarshal([]byte(mark), &p.position) != nil || p.Offsets == nil {
		p.Offsets = map[string]map[string]int64{}
	}
	return p
}

// openContainer returns a container at its position, nil if the name is none's.
func (p *podLogs) openContainer(name string) *containerLogs {
	if !record.IsName(name) {
		return nil
	}
	c := &containerLogs{offsets: map[string]int64{}}
	maps.Copy(c.offsets, p.Offsets[name])
	return c
}

// describePod brings a pod's labels and the UID of its namespace up to date. Of a pod that is
// deleted they stay; if they were never known, lastSeen stands in, which may be nil.
func (t *tailer) describePod(p *podLogs, lastSeen *corev1.Pod) {
	namespace, _ := t.Namespaces.Get(p.namespace) // before the pod: if that is there then, this is its namespace
	pod, _ := t.Pods.Pods(p.namespace).Get(p.name)
	if pod == nil || string(mirrorpod.UIDOnNode(pod)) != p.uid {
		if pod = lastSeen; pod == nil || p.NamespaceUID != "" {
			return
		}
		if namespace != nil && namespace.CreationTimestamp.After(pod.CreationTimestamp.Time) {
			namespace = nil
		}
	}
	if pod != p.seen {
		p.seen, p.Labels = pod, record.FormatLabels(pod.Labels)
	}
	if namespace != nil && record.IsName(string(namespace.UID)) {
		p.NamespaceUID = string(namespace.UID)
	}
}

// readContainer records what is new in the files of a container, for one turn.
func (t *tailer) readContainer(d *directory, dir *os.File) error {
	files, complete, err := listLogFiles(dir)
	if err != nil {
		return fmt.Errorf("list logs: %w", err)
	}
	c := d.container
	if c.isBehind = !complete; c.isBehind {
		t.markDue(d)
		return nil
	}
	t.describePod(d.pod, nil)
	for i, output := range []string{"stdout", "stderr"} {
		c.streams[i] = &record.Stream{
			Source: logsearch.Container, Namespace: d.pod.namespace, NamespaceUID: d.pod.NamespaceUID, Pod: d.pod.name, Container: d.name,
			Node: string(t.Node), Output: output, Labels: d.pod.Labels,
		}
	}
	maps.DeleteFunc(c.offsets, func(key string, offset int64) bool { // removed, or cut short
		return !slices.ContainsFunc(files, func(f logFile) bool { return f.key() == key && f.size >= offset })
	})
	for _, f := range files {
		if c.offsets[f.key()] == f.size {
			continue
		}
		if f.attempt > c.attempt {
			t.endLines(d)
		}
		if err := t.readFile(d, dir, f); isGone(err) {
			c.isBehind = true // it is being rotated
		} else if err != nil {
			return err
		}
		if c.isBehind {
			t.markDue(d)
			return nil
		}
	}
	if time.Since(c.readAt) >= settleAfter {
		t.endLines(d)
	} else if len(c.listHeld()) > 0 {
		t.postponeDirectory(d)
	}
	return nil
}

// readFile records the whole entries of a file from its offset on.
func (t *tailer) readFile(d *directory, dir *os.File, f logFile) error {
	file, err := openLogFile(dir, f)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }() // only read
	if t.buf == nil {
		t.buf = make([]byte, readBytes)
	}
	c, at := d.container, place{f.key(), d.container.offsets[f.key()]}
	for begin := at.offset; at.offset < f.size; {
		if c.isBehind = at.offset-begin >= turnBytes; c.isBehind {
			break
		}
		n, err := file.ReadAt(t.buf, at.offset)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if end := bytes.LastIndexByte(t.buf[:n], '\n') + 1; end > 0 || n < len(t.buf) {
			n = end // else one entry fills the buffer, and is cut there
		}
		if n == 0 {
			break
		}
		if err := t.store.MakeRoom(t.Node); err != nil {
			return err
		}
		var lines record.Batch
		for line := range bytes.Lines(t.buf[:n]) {
			if e, ok := parseEntry(bytes.TrimSuffix(line, []byte{'\n'})); ok {
				c.addEntry(&lines, e, at)
			}
			at.offset += int64(len(line))
		}
		c.offsets[at.file], c.attempt, c.readAt = at.offset, f.attempt, time.Now()
		t.appendLines(d, &lines)
	}
	return nil
}

// endLines records what a container's assembler holds back.
func (t *tailer) endLines(d *directory) {
	if len(d.container.listHeld()) == 0 {
		return
	}
	if t.store.MakeRoom(t.Node) != nil {
		t.postponeDirectory(d)
		return
	}
	var lines record.Batch
	d.container.endLines(&lines)
	t.appendLines(d, &lines)
}

// appendLines stores a container's lines with the position of its pod.
func (t *tailer) appendLines(d *directory, lines *record.Batch) {
	offsets := maps.Clone(d.container.offsets)
	for _, at := range d.container.listHeld() {
		offsets[at.file] = min(offsets[at.file], at.offset)
	}
	d.pod.Offsets[d.name] = offsets
	mark, _ := json.Marshal(d.pod.position) // strings and numbers
	t.store.Append(t.Node, lines, store.Marks{podMark + d.parent.name: string(mark)})
}
