package leave

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/status"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/noproxy"
)

// Surroundings are a peer of this machine and the others, as they are found now.
type Surroundings struct {
	Name string
	// Gone is set if the peer is no member of the mesh any more.
	Gone *datadir.Farewell
	// Others are the names of the other peers, as this one last knew them.
	Others []string
	// Here is what the peer itself says of the mesh, nil if it does not answer.
	Here *status.Mesh
	// There is what another peer says, one with a quorum if any has; nil if none answers.
	There *status.Mesh

	helpers []*rest.Config // how to speak to the other peers; first to that one
}

// LookAround asks the peer that c describes and all others.
func LookAround(ctx context.Context, c datadir.Machine) (*Surroundings, error) {
	r, err := datadir.LoadRecord(c.DataDir)
	if err != nil {
		return nil, err
	}
	s := &Surroundings{Name: string(r.Name)}
	if s.Gone, err = datadir.ReadFarewell(c.DataDir); err != nil || s.Gone != nil {
		return s, err
	}
	for _, other := range r.Seeds {
		s.Others = append(s.Others, string(other.Name))
	}
	if len(r.Seeds) == 0 {
		return s, nil // there is no other peer to ask
	}
	cfg, err := clientcmd.BuildConfigFromFlags("", c.Kubeconfig)
	if err != nil {
		return nil, fmt.Errorf("read kubeconfig: %w", err)
	}
	here := make(chan *status.Mesh, 1)
	go func() {
		m, _ := roster.AskMesh(ctx, cfg) // it may be stopped
		here <- m
	}()
	s.askOthers(ctx, cfg, r.Seeds)
	s.Here = <-here
	if isReplaced(s.There, r.Name, r.ServerID, r.Next) {
		s.Gone = &datadir.Farewell{Since: time.Now(), Removed: true}
	}
	return s, nil
}

// isReplaced reports whether another machine has the peer's name by now: what is
// done to the mesh in that name would be done to the other.
func isReplaced(m *status.Mesh, name member.Name, own ...member.ServerID) bool {
	return m != nil && m.Quorum && slices.ContainsFunc(m.Peers, func(p status.Peer) bool {
		return p.Name == string(name) && p.ServerID != "" && !slices.Contains(own, member.ServerID(p.ServerID))
	})
}

// askOthers asks all at once and keeps the first answer that has a quorum, or any.
func (s *Surroundings) askOthers(ctx context.Context, cfg *rest.Config, others []identity.PeerAddress) {
	type reply struct {
		from int
		mesh *status.Mesh
	}
	replies := make(chan reply, len(others))
	for i, other := range others {
		there := noproxy.ForPeer(cfg, other.Address)
		s.helpers = append(s.helpers, there)
		go func() {
			m, _ := roster.AskMesh(ctx, there) // nil if it does not answer
			replies <- reply{i, m}
		}()
	}
	best := 0
	for range others {
		a := <-replies
		if a.mesh == nil || s.There != nil && !a.mesh.Quorum {
			continue
		}
		best, s.There = a.from, a.mesh
		if a.mesh.Quorum {
			break
		}
	}
	s.helpers[0], s.helpers[best] = s.helpers[best], s.helpers[0]
}

// bestStatus returns the status from another peer if that has a quorum, else this peer's own; it may be nil.
func (s *Surroundings) bestStatus() *status.Mesh {
	if s.There != nil && s.There.Quorum || s.Here == nil {
		return s.There
	}
	return s.Here
}

// Loss says what stops in the mesh when this peer goes without a word, ""
// if nothing does.
func (s *Surroundings) Loss() string {
	m := s.bestStatus()
	if m == nil {
		if len(s.Others) == 0 {
			return ""
		}
		return fmt.Sprintf("%s may need it: no peer answers that could confirm that the cluster works without it", strings.Join(s.Others, ", "))
	}
	return describeLoss(m, s.Name)
}

// LossForGood says what the mesh loses when this peer's data go, "" if the others
// are enough without them. Of a peer that does not answer it is Loss.
func (s *Surroundings) LossForGood() string {
	if s.Here == nil {
		return s.Loss()
	}
	return describeFinalLoss(s.Here, s.Name)
}

// describeFinalLoss says what the mesh loses when the named peer's data go, whether
// the others run or not; "" if they are enough without it.
func describeFinalLoss(m *status.Mesh, name string) string {
	var others []string
	voters, votes := 0, false
	for _, p := range m.Machines() {
		if p.Name != name && !p.Witness {
			others = append(others, p.Name)
		}
		if p.Votes() {
			voters++
			votes = votes || p.Name == name
		}
	}
	if !votes || len(others) == 0 || voters-1 > voters/2 {
		return ""
	}
	return fmt.Sprintf("%s would lose quorum permanently: the vote of %s cannot be reassigned without it", strings.Join(others, ", "), name)
}

// describeLoss says what stops in the mesh when the named peer goes without a
// word, "" if nothing does.
func describeLoss(m *status.Mesh, name string) string {
	var voters, silent, rest []string
	votes := false
	for _, p := range m.Machines() {
		here := isAnswering(p)
		if p.Name != name && here && !p.Witness {
			rest = append(rest, p.Name)
		}
		if !p.Votes() {
			continue
		}
		voters = append(voters, p.Name)
		switch {
		case p.Name == name:
			votes = true
		case !here:
			silent = append(silent, p.Name)
		}
	}
	left := len(voters) - len(silent) - 1
	if !votes || len(rest) == 0 || left > len(voters)/2 {
		return ""
	}
	stops := strings.Join(rest, ", ") + " cannot make changes or start pods without it"
	if len(voters) == 1 {
		return fmt.Sprintf("%s is the only voter: %s", name, stops)
	}
	if len(silent) == 0 {
		return fmt.Sprintf("%s is one of %d voters, a majority of which must be running: %s", name, len(voters), stops)
	}
	return fmt.Sprintf("%d of %d voters do not answer (%s), so %s is needed: %s", len(silent), len(voters), strings.Join(silent, ", "), name, stops)
}

func isAnswering(p status.Peer) bool {
	return p.Health == string(member.Alive) || p.Health == string(member.Suspect)
}
