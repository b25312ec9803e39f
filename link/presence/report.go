package presence

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	"skein.dev/skein/api/member"
)

// Reporter makes the reports of one connection: each has what differs from the one before.
// Its zero value has reported nothing.
type Reporter struct {
	reported map[member.Name]Peer
	last     Report // without its machines
}

// NextReport returns what has changed, and false if nothing has.
func (r *Reporter) NextReport(now []Peer, authorities string, following bool) (Report, bool) {
	next, out := map[member.Name]Peer{}, Report{Authorities: authorities, Following: following}
	for _, p := range now {
		next[p.Name] = p
		if was, ok := r.reported[p.Name]; !ok || !reflect.DeepEqual(was, p) {
			out.Changed = append(out.Changed, p)
		}
	}
	for name := range r.reported {
		if _, ok := next[name]; !ok {
			out.Gone = append(out.Gone, name)
		}
	}
	slices.Sort(out.Gone)
	changed := len(out.Changed)+len(out.Gone) > 0 || authorities != r.last.Authorities || following != r.last.Following
	r.reported, r.last = next, Report{Authorities: authorities, Following: following}
	return out, changed
}

// Apply returns the machines that peers, which it leaves as they are, become by r, sorted by
// name.
func (r *Report) Apply(peers []Peer) []Peer {
	all := map[member.Name]Peer{}
	for _, p := range slices.Concat(peers, r.Changed) {
		all[p.Name] = p
	}
	for _, name := range r.Gone {
		delete(all, name)
	}
	return slices.SortedFunc(maps.Values(all), func(a, b Peer) int { return strings.Compare(string(a.Name), string(b.Name)) })
}
