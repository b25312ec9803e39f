// Package backupfile fetches a backup from a cluster and reads its head. The daemon and the
// client share it.
//
// Its invariant: a backup in a newer format than [Format] is refused, never read in part.
package backupfile

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/identity"
)

// Path is where the API server serves a backup of the cluster, behind authorization.
const Path = "/mesh/v1/backup"

// Format is the format that this program writes, and the newest that it reads.
const Format = 1

// maxHeadBytes is far more than the keys and the names of 10,000 peers take.
const maxHeadBytes = 4 << 20

// Head is the first line of a backup, in JSON. A snapshot of the store follows it.
// It holds every secret of the cluster.
type Head struct {
	Format  int       `json:"format"`
	Created time.Time `json:"created"`
	// Version is that of the program that wrote it.
	Version string `json:"version"`
	// Peers are the names of the cluster's peers, sorted.
	Peers []string `json:"peers"`
	// VIP is the virtual address of the API, if it had one. A restored cluster does not take it.
	VIP netip.Addr `json:"vip,omitzero"`
	// Keys are the cluster's keyring and settings.
	Keys identity.Bundle `json:"keys"`
}

// Fetch writes a backup of the cluster that cfg leads to, as it is now, to w.
func Fetch(ctx context.Context, cfg *rest.Config, w io.Writer) error {
	client, err := kubernetes.NewForConfig(cfg)
	if err != nil {
		return fmt.Errorf("create client: %w", err)
	}
	body, err := client.Discovery().RESTClient().Get().AbsPath(Path).Stream(ctx)
	if err != nil {
		return fmt.Errorf("request a backup: %w", err)
	}
	defer body.Close()
	if _, err := io.Copy(w, body); err != nil {
		return fmt.Errorf("receive the backup: %w", err)
	}
	return nil
}

// Read reads the head of a backup, and returns it with a reader of the state that
// follows.
func Read(in io.Reader) (*Head, io.Reader, error) {
	r := bufio.NewReaderSize(in, maxHeadBytes)
	line, err := r.ReadSlice('\n')
	var b Head
	if err == nil {
		err = json.Unmarshal(line, &b)
	}
	switch {
	case errors.Is(err, bufio.ErrBufferFull):
		return nil, nil, fmt.Errorf("read the backup: not a Skein backup: its first line is longer than %d MiB", maxHeadBytes>>20)
	case err != nil:
		return nil, nil, fmt.Errorf("read the backup: %w", err)
	case b.Format > Format:
		return nil, nil, hint.Add(fmt.Errorf("the backup has format %d, but this binary supports only up to %d", b.Format, Format), "use skein "+b.Version)
	}
	return &b, r, nil
}
