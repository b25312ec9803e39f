package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"path/filepath"
	"strings"
	"time"

	"skein.dev/skein/api/hint"
)

// Place holds backups by their names. Other files in it are left alone and not shown.
type Place interface {
	// List returns the backups in any order.
	List(ctx context.Context) ([]Kept, error)
	// Write makes a backup of what write writes. If write or anything else fails there
	// is none of that name.
	Write(ctx context.Context, name string, write func(io.Writer) error) error
	// Open returns a reader of a backup; fs.ErrNotExist if there is none of that name.
	Open(ctx context.Context, name string) (io.ReadCloser, error)
	// Remove deletes a backup; one that there is not is no error.
	Remove(ctx context.Context, name string) error
	// RemoveParts deletes what writes have left that were cut off by the end of their
	// program: those that abandoned says of, by the backup's name and when it was begun.
	RemoveParts(ctx context.Context, abandoned func(name string, begun time.Time) bool) error
}

// Kept is a backup in a place.
type Kept struct {
	Name

	Size int64 `json:"size"`
}

// Located is a backup and where it is.
type Located struct {
	// On is the peer whose directory has it; empty for a place that all reach.
	On string `json:"on,omitempty"`

	Kept
}

// Locate says of all backups that they are on a peer.
func Locate(all []Kept, on string) []Located {
	out := make([]Located, 0, len(all))
	for _, k := range all {
		out = append(out, Located{On: on, Kept: k})
	}
	return out
}

// Target names a place: a directory, or a bucket of an S3-compatible store.
type Target struct {
	// Location is the path of a directory, or s3://BUCKET/PREFIX.
	Location string `json:"location"`
	// Endpoint is the URL of the store, if it is not Amazon's.
	Endpoint string `json:"endpoint,omitempty"`
	// AccessKey and SecretKey are the store's credentials.
	AccessKey string `json:"accessKey,omitempty"`
	SecretKey string `json:"secretKey,omitempty"`
	// SessionToken goes with credentials that expire.
	SessionToken string `json:"sessionToken,omitempty"`
}

const bucketScheme = "s3://"

// Shared says that all machines reach the same place there.
func (t Target) Shared() bool { return strings.HasPrefix(t.Location, bucketScheme) }

// Open returns the place. It asks nobody yet.
func (t Target) Open() (Place, error) {
	switch {
	case t.Shared():
		return openBucket(t)
	case t.Endpoint != "":
		return nil, fmt.Errorf("%s: an endpoint applies only to %sBUCKET/PREFIX", t.Location, bucketScheme)
	case !filepath.IsAbs(t.Location):
		return nil, hint.Add(fmt.Errorf("%q: want the absolute path of a directory, or %sBUCKET/PREFIX", t.Location, bucketScheme), "an absolute path begins with /")
	}
	return directory(t.Location), nil
}

const (
	// longestSilence is how long a place may take and yield nothing while a backup is made.
	longestSilence = 10 * time.Minute
	// removeWithin bounds the removal of a backup that is not whole.
	removeWithin = time.Minute
)

// Keep writes a backup and reads it back; it returns the backup's size. If that is not what
// was written, or cannot be read, the backup is removed again. A place that hangs is given up.
func Keep(ctx context.Context, p Place, name string, write func(io.Writer) error) (int64, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(longestSilence, func() { cancel(fmt.Errorf("no progress for %v", longestSilence)) })
	defer silence.Stop()
	explain := func(what string, err error) error {
		if cause := context.Cause(ctx); cause != nil {
			err = cause
		}
		return fmt.Errorf("%s the backup: %w", what, err)
	}
	written := newMeasure(silence)
	if err := p.Write(ctx, name, func(w io.Writer) error { return write(io.MultiWriter(w, written)) }); err != nil {
		return 0, explain("write", err)
	}
	if err := verifyBackup(ctx, p, name, written, newMeasure(silence)); err != nil {
		removing, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeWithin)
		defer cancel()
		return 0, errors.Join(explain("verify", err), p.Remove(removing, name))
	}
	return written.size, nil
}

func verifyBackup(ctx context.Context, p Place, name string, written, read *measure) error {
	r, err := p.Open(ctx, name)
	if err != nil {
		return err
	}
	defer r.Close()
	if _, err := io.Copy(read, r); err != nil {
		return err
	}
	if read.size != written.size || !bytes.Equal(read.Sum(nil), written.Sum(nil)) {
		return fmt.Errorf("wrote %d bytes, but read back %d bytes that differ", written.size, read.size)
	}
	return nil
}

// measure hashes and counts what is written to it, and puts off the end of a silence.
type measure struct {
	hash.Hash

	size    int64
	silence *time.Timer
}

func newMeasure(silence *time.Timer) *measure { return &measure{Hash: sha256.New(), silence: silence} }

// Write implements io.Writer.
func (m *measure) Write(p []byte) (int, error) {
	m.silence.Reset(longestSilence)
	m.size += int64(len(p))
	return m.Hash.Write(p)
}
