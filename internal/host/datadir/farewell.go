package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"time"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/lib/statefile"
)

// Farewell says when a peer left the mesh, or found out that it had been removed.
type Farewell struct {
	Since time.Time `json:"since"`
	// Removed says that others took it out and that it found out at Since;
	// else it has left by itself.
	Removed bool `json:"removed,omitempty"`
}

// String completes "the peer ...".
func (f *Farewell) String() string {
	at := f.Since.Local().Format("2006-01-02 15:04")
	if f.Removed {
		return "was removed from the cluster, which it noticed at " + at
	}
	return "left the cluster at " + at
}

// WriteFarewell keeps f in the data directory. That a peer left by itself stands, though
// its daemon finds itself removed a moment later.
func WriteFarewell(dataDir string, f *Farewell) error {
	if old, err := ReadFarewell(dataDir); err == nil && old != nil && f.Removed {
		return nil
	}
	if err := statefile.Write(filepath.Join(dataDir, GoneFile), f, statefile.Synced|statefile.IfChanged); err != nil {
		return fmt.Errorf("record that the peer has left: %w", err)
	}
	return nil
}

// ExplainGone returns the error with which a peer that left, or was removed, does not start.
func ExplainGone(f *Farewell, name member.Name) error {
	return parts.Fatal(hint.Add(
		fmt.Errorf("peer %s %s", name, f),
		"`skein join` removes its remaining data and joins the machine again; `skein reset --yes` only removes the data",
	))
}

// ReadFarewell returns how the peer in dataDir ceased to be a member, nil if it
// is one as far as this machine knows.
func ReadFarewell(dataDir string) (*Farewell, error) {
	f := &Farewell{}
	err := statefile.Read(filepath.Join(dataDir, GoneFile), f)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("check whether the peer has left: %w", err)
	}
	return f, nil
}

// CheckMember fails if the peer in dataDir is no member of the mesh any more.
func CheckMember(dataDir string, name member.Name) error {
	f, err := ReadFarewell(dataDir)
	if err != nil || f == nil {
		return err
	}
	return ExplainGone(f, name)
}
