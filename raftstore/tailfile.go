package raftstore

import "github.com/hashicorp/raft"

// FixedFile is a file whose size never changes. Sync returns when all that was written is
// on disk.
type FixedFile = fixedFile

// NewTail returns the log that keeps its newest entries in file and all others in backing,
// as a peer's does. image is what file holds at first. It is for disks that are no
// directory, such as simulated ones.
func NewTail(file FixedFile, image []byte, backing raft.LogStore) (raft.LogStore, error) {
	return newTail(file, file, image, backing)
}

// EmptyTail returns the contents of a file for NewTail that has no entry yet, and room for
// two halves of so many bytes.
func EmptyTail(half int) []byte {
	image := make([]byte, recordsBegin+2*half)
	copy(image, encodeHeader(0))
	return image
}
