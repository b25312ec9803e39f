package backup

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Name tells what is in a backup without opening it.
type Name struct {
	// Cluster and Incarnation are the first 8 digits of the cluster's.
	Cluster     string    `json:"cluster"`
	Incarnation string    `json:"incarnation"`
	Created     time.Time `json:"created"`
	// Revision is the least that the state in the backup may have.
	Revision int64 `json:"revision"`
	// Peer has made it.
	Peer string `json:"peer"`
}

const (
	namePrefix = "skein-"
	nameSuffix = ".backup"
	nameTime   = "20060102T150405Z"
	idDigits   = 8
)

// String returns the name of the file or object.
func (n Name) String() string {
	return fmt.Sprintf("%s%s-%s-%s-%d-%s%s", namePrefix, n.Cluster, n.Incarnation, n.Created.UTC().Format(nameTime), n.Revision, n.Peer, nameSuffix)
}

// ParseName reads what [Name.String] wrote; ok is false for any other name.
func ParseName(text string) (n Name, ok bool) {
	rest, begins := strings.CutPrefix(text, namePrefix)
	rest, ends := strings.CutSuffix(rest, nameSuffix)
	parts := strings.SplitN(rest, "-", 5) // the last may have dashes itself
	if !begins || !ends || len(parts) < 5 {
		return Name{}, false
	}
	created, err := time.Parse(nameTime, parts[2])
	revision, err2 := strconv.ParseInt(parts[3], 10, 64)
	n = Name{Cluster: parts[0], Incarnation: parts[1], Created: created, Revision: revision, Peer: parts[4]}
	return n, err == nil && err2 == nil && n.String() == text
}

// SortNewestFirst sorts backups. Revisions count before times: they only grow, whatever is
// done to clocks.
func SortNewestFirst(all []Kept) {
	slices.SortFunc(all, func(a, b Kept) int { return compareAge(a.Name, b.Name) })
}

// compareAge is negative if a is the newer backup.
func compareAge(a, b Name) int {
	return cmp.Or(cmp.Compare(b.Revision, a.Revision), b.Created.Compare(a.Created), strings.Compare(a.Peer, b.Peer))
}

// shortenID returns the digits of a cluster's or an incarnation's ID that are in names.
func shortenID(id string) string { return id[:min(len(id), idDigits)] }
