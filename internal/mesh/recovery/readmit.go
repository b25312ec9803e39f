package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/peerid"
	"skein.dev/skein/api/store"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/host/parts"
)

// readmitPath serves peers that are not on record, or were left out of a recovery, behind
// authorization. GET tells the mesh's incarnation, with a fingerprint also whether it has
// known that peer; POST records the peer again.
const readmitPath = "/mesh/v1/readmit"

// knownPeerKeys are one key for each peer that was ever recorded, by the fingerprint of
// its certificate; the value is its name. They outlive the Peer: one that has a key and no
// Peer was removed. One that has neither joined in writes that the mesh has lost.
const knownPeerKeys = "/skein/known/"

// knownReply answers whether the mesh has known a peer.
type knownReply struct {
	Known   bool             `json:"known"`
	Cluster identity.Cluster `json:"cluster"`
}

// rememberPeer keeps for good that the peer was recorded.
func rememberPeer(ctx context.Context, s store.Store, name member.Name, fingerprint string) error {
	key := knownPeerKeys + fingerprint
	if s.Local().Get(key) != nil {
		return nil
	}
	if _, err := s.Propose(ctx, store.Txn{Ops: []store.Op{{Key: key, Value: []byte(name)}}}); err != nil {
		return fmt.Errorf("note that peer %s is known: %w", name, err)
	}
	return nil
}

// knowsPeer reports whether the peer was ever recorded. It needs a quorum.
func knowsPeer(ctx context.Context, s store.Store, fingerprint string) (bool, error) {
	view, err := s.Current(ctx)
	if err != nil {
		return false, fmt.Errorf("look up peer: %w", err)
	}
	return view.Get(knownPeerKeys+fingerprint) != nil, nil
}

// isOnRecord reports whether a peer with that key is of the mesh now. The key is noted as known
// once the peer is on record: who asks whether it was removed looks for the key first.
func isOnRecord(ctx context.Context, peers peerClient, fingerprint string) (bool, error) {
	all, err := peers.List(ctx, metav1.ListOptions{})
	if err != nil {
		return false, fmt.Errorf("list peers: %w", err)
	}
	return slices.ContainsFunc(all.Items, func(p v1alpha1.Peer) bool { return p.Spec.Fingerprint == fingerprint }), nil
}

// readmitServer serves readmitPath.
type readmitServer struct{ *joinServer }

func (s readmitServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	reply, err := s.serveReadmission(r)
	s.writeReply(w, r, reply, err)
}

func (s readmitServer) serveReadmission(r *http.Request) (any, error) {
	reply := knownReply{Cluster: s.keyring.Load().Cluster}
	if fingerprint := r.URL.Query().Get("fingerprint"); r.Method == http.MethodGet {
		if fingerprint == "" {
			return reply, nil // it needs no quorum
		}
		var err error
		reply.Known, err = knowsPeer(r.Context(), s.store, fingerprint)
		return reply, err
	}
	if r.Method != http.MethodPost {
		return nil, &refusal{code: http.StatusMethodNotAllowed, message: "readmission takes GET or POST"}
	}
	p := &v1alpha1.Peer{}
	if err := json.NewDecoder(http.MaxBytesReader(nil, r.Body, maxJoinRequest)).Decode(p); err != nil {
		return nil, &refusal{code: http.StatusBadRequest, message: "request is malformed: " + err.Error()}
	}
	reply.Known = true
	return reply, s.recordAgain(r.Context(), p)
}

// recordAgain records a peer that the mesh has forgotten as it was, unless others have its
// name, its address or its pod ranges by now: the pods there keep their addresses.
func (s readmitServer) recordAgain(ctx context.Context, p *v1alpha1.Peer) error {
	known, err := s.listPeers(ctx)
	if err != nil {
		return err
	}
	same := func(k v1alpha1.Peer) bool { return k.Name == p.Name }
	if i := slices.IndexFunc(known.Items, same); i >= 0 {
		if known.Items[i].Spec.Fingerprint == p.Spec.Fingerprint {
			return nil // it asks again
		}
		return refuseName(p.Name)
	}
	removed, err := knowsPeer(ctx, s.store, p.Spec.Fingerprint)
	if err != nil {
		return err
	}
	if removed {
		return &refusal{code: http.StatusConflict, message: fmt.Sprintf("peer %s was removed from the mesh", p.Name)}
	}
	req := identity.JoinRequest{
		Name: member.Name(p.Name), ServerID: member.ServerID(p.Spec.ServerID), Addresses: parseAddrs(p.Spec.Addresses),
		Port: p.Spec.Port, APIOnly: p.Spec.APIOnly,
	}
	if err := s.checkAddresses(req, known.Items); err != nil {
		return err
	}
	if !p.Spec.APIOnly {
		if err := reclaimPodCIDRs(ctx, s.store, s.settings.ClusterCIDRs, req.Name, parseValidPrefixes(p.Spec.PodCIDRs)); err != nil {
			return err
		}
	}
	if err := s.writePeer(ctx, newPeer(req.Name, p.Spec), known.Items); err != nil {
		return err
	}
	s.log.InfoContext(ctx, "readmitted a peer that had joined in writes that are lost", "peer", p.Name, "serverId", p.Spec.ServerID)
	return rememberPeer(ctx, s.store, req.Name, p.Spec.Fingerprint)
}

// reclaimPodCIDRs claims the pod ranges that a peer already uses.
func reclaimPodCIDRs(ctx context.Context, s store.Store, cluster []netip.Prefix, name member.Name, used []netip.Prefix) error {
	got, err := claimPodCIDRs(ctx, s, cluster, name, used...)
	if err != nil {
		return err
	}
	if !slices.Equal(got, used) {
		return errors.Join(
			&refusal{code: http.StatusConflict, message: fmt.Sprintf("another peer has the pod ranges %v of %s by now", used, name)},
			releasePodCIDRs(ctx, s, name),
		)
	}
	return nil
}

// askReadmission has the mesh record this peer again, which has joined in writes that the mesh
// has lost since. It comes back as a new server of the store: its log has entries that
// never were, for the others. If it cannot come back its pods run on.
func (p *peer) askReadmission(ctx context.Context) error {
	if err := p.recordNextServer(); err != nil {
		return err
	}
	fingerprint, err := p.ownFingerprint()
	if err != nil {
		return err
	}
	own := newPeer(p.record.Name, v1alpha1.PeerSpec{
		ServerID: string(p.record.Next), Class: v1alpha1.Full, Addresses: formatAll(p.Addresses), Port: int32(p.Port), Fingerprint: fingerprint,
		Zone: p.Zone, PodCIDRs: formatAll(p.record.PodCIDRs), APIOnly: p.APIOnly(), Declines: roleNames(p.declinedRoles()),
	})
	body, err := json.Marshal(own)
	if err != nil {
		return fmt.Errorf("encode own record: %w", err)
	}
	var errs []error
	for _, other := range p.record.Seeds {
		err := callReadmit(ctx, p.configForPeer(other), http.MethodPost, fingerprint, body, &knownReply{})
		if err == nil {
			return nil
		}
		if final, ok := errors.AsType[*refusal](err); ok && final.code == http.StatusConflict {
			return parts.Fatal(hint.Add(
				fmt.Errorf("peer %s joined in writes that the mesh has lost, and cannot come back by itself: %w", p.record.Name, err),
				"its containers run on; `skein reset --yes` ends them, then `skein join` lets the machine in anew",
			))
		}
		errs = append(errs, fmt.Errorf("ask %s: %w", other.Name, err))
	}
	return fmt.Errorf("come back to a mesh that has lost the writes in which this peer joined: %w", errors.Join(errs...))
}

// ownFingerprint returns the fingerprint by which other peers know this one.
func (p *peer) ownFingerprint() (string, error) {
	leaf, err := p.certs.currentPair(identity.UsePeer).Leaf()
	if err != nil {
		return "", fmt.Errorf("read own certificate: %w", err)
	}
	return peerid.Fingerprint(leaf), nil
}

// callReadmit asks the peer that cfg names at readmitPath. What that refuses is a *refusal.
func callReadmit(ctx context.Context, cfg *rest.Config, verb, fingerprint string, body []byte, reply *knownReply) error {
	client, err := kubernetes.NewForConfig(cfg)
	if err != nil {
		return fmt.Errorf("make client: %w", err)
	}
	code := 0
	req := client.Discovery().RESTClient().Verb(verb).AbsPath(readmitPath)
	if fingerprint != "" {
		req = req.Param("fingerprint", fingerprint)
	}
	if body != nil {
		req = req.Body(body)
	}
	result := req.Do(ctx).StatusCode(&code)
	raw, err := result.Raw()
	if no := (identity.JoinError{}); err != nil && json.Unmarshal(raw, &no) == nil && no.Message != "" {
		return &refusal{code: code, message: no.Message, hint: no.Hint}
	}
	if err != nil {
		return fmt.Errorf("ask whether the peer is known: %w", err)
	}
	if err := json.Unmarshal(raw, reply); err != nil {
		return fmt.Errorf("read whether the peer is known: %w", err)
	}
	return nil
}
