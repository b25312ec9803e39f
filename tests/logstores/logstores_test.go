// Package logstores_test does the same damage to the file of our log's newest entries and to
// hashicorp/raft-wal, for docs/decisions/0007: `go test -v .` prints the table. It is a module of its
// own, so that the product does not depend on the library.
package logstores_test

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"

	"skein.dev/skein/raftstore"
)

const (
	entries = 100 // that are acknowledged, each of 1 KiB and by a write of its own
	sector  = 512
	room    = 256 << 10
)

// opener opens a log in dir, and returns the file with its newest entries.
type opener func(dir string) (log raft.LogStore, file string, closer io.Closer, err error)

func openOurs(dir string) (raft.LogStore, string, io.Closer, error) {
	path := filepath.Join(dir, "tail")
	image, err := os.ReadFile(path)
	if err != nil {
		image = raftstore.EmptyTail(room)
		err = os.WriteFile(path, image, 0o600)
	}
	if err != nil {
		return nil, "", nil, err
	}
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return nil, "", nil, err
	}
	log, err := raftstore.NewTail(f, image, raft.NewInmemStore())
	return log, path, f, err
}

func openLibrary(dir string) (raft.LogStore, string, io.Closer, error) {
	log, err := wal.Open(dir, wal.WithSegmentSize(room))
	if err != nil {
		return nil, "", nil, err
	}
	files, err := filepath.Glob(filepath.Join(dir, "*.wal"))
	return log, files[0], log, err
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// writeImages returns the log's file after each of the writes, and a copy of its directory.
func writeImages(t *testing.T, open opener) (images [][]byte, dir, name string) {
	t.Helper()
	dir = t.TempDir()
	log, file, closer, err := open(dir)
	must(t, err)
	for i := range uint64(entries + 1) {
		must(t, log.StoreLog(&raft.Log{Index: i + 1, Term: 1, Data: bytes.Repeat([]byte{'a' + byte(i%26)}, 1024)}))
		image, err := os.ReadFile(file)
		must(t, err)
		images = append(images, image)
	}
	must(t, closer.Close())
	return images, dir, filepath.Base(file)
}

// judge says what a server that starts on image knows of its acknowledged entries. Data that are
// changed count as noticed: the store's entries have checksums of their own.
func judge(t *testing.T, open opener, template, name string, image []byte, acknowledged uint64) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "log")
	must(t, os.CopyFS(dir, os.DirFS(template)))
	must(t, os.WriteFile(filepath.Join(dir, name), image, 0o600))
	log, _, closer, err := open(dir)
	if closer != nil {
		defer closer.Close()
	}
	if err != nil {
		return "noticed"
	}
	if last, err := log.LastIndex(); err == nil && last < acknowledged {
		return "lost in silence"
	}
	for i := range acknowledged {
		var l raft.Log
		if log.GetLog(i+1, &l) != nil || !bytes.Equal(l.Data, bytes.Repeat([]byte{'a' + byte(i%26)}, 1024)) {
			return "noticed"
		}
	}
	return "whole"
}

// changedSectors returns the offsets of the sectors in which two images differ.
func changedSectors(before, after []byte) (out []int) {
	for at := 0; at+sector <= len(after); at += sector {
		if !bytes.Equal(before[at:at+sector], after[at:at+sector]) {
			out = append(out, at)
		}
	}
	return out
}

func withoutSectors(image []byte, offsets ...int) []byte {
	image = slices.Clone(image)
	for _, at := range offsets {
		clear(image[at : at+sector])
	}
	return image
}

func TestWhatBecomesOfAcknowledgedEntries(t *testing.T) {
	for who, open := range map[string]opener{"ours": openOurs, "raft-wal": openLibrary} {
		images, dir, name := writeImages(t, open)
		cut, rotten := map[string]int{}, map[string]int{}
		for i := 1; i <= entries; i++ {
			cut[judge(t, open, dir, name, withoutSectors(images[i], changedSectors(images[i-1], images[i])...), uint64(i))]++
		}
		for _, at := range changedSectors(images[0], images[entries-1]) {
			rotten[judge(t, open, dir, name, withoutSectors(images[entries], at), entries)]++
		}
		t.Logf("%s: a power cut destroys the sectors being written: %v", who, cut)
		t.Logf("%s: one sector of acknowledged entries reads as zeros: %v", who, rotten)
		if who == "ours" && (cut["whole"] != entries || rotten["lost in silence"] > 0) {
			t.Error("our log loses what it has acknowledged")
		}
	}
}
