package daemon

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apiserver/pkg/audit"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/api/status"
	"skein.dev/skein/api/store"
	"skein.dev/skein/identity"
)

// serveWitnessJoin serves identity.WitnessJoinPath.
func (s *joinServer) serveWitnessJoin(w http.ResponseWriter, r *http.Request) {
	s.serveJoiner(w, r, func(token identity.Token) (any, error) {
		if !token.Witness {
			return nil, &refusal{code: http.StatusForbidden, message: "the token is not a witness's", hint: "`skein token create --witness` makes one"}
		}
		var req identity.WitnessRequest
		if err := readJoinRequest(w, r, &req); err != nil {
			return nil, &refusal{code: http.StatusBadRequest, message: "join request is malformed: " + err.Error()}
		}
		if err := checkWitnessRequest(req); err != nil {
			return nil, &refusal{code: http.StatusBadRequest, message: err.Error()}
		}
		by := identity.Joiner{Name: req.Name, Fingerprint: req.Fingerprint, At: time.Now().UTC().Truncate(time.Second)}
		by.From, _, _ = net.SplitHostPort(r.RemoteAddr)
		return s.admitWitness(r.Context(), token, by)
	})
}

func checkWitnessRequest(req identity.WitnessRequest) error {
	if errs := validation.IsDNS1123Subdomain(string(req.Name)); len(errs) > 0 {
		return fmt.Errorf("witness name %q: %s", req.Name, errs[0])
	}
	if strings.HasPrefix(string(req.Name), member.WitnessPrefix) {
		return fmt.Errorf("witness name %q: server ids begin so; choose another with --name", req.Name)
	}
	if sum, err := hex.DecodeString(req.Fingerprint); err != nil || len(sum) != 32 {
		return errors.New("the fingerprint is not 64 hex digits")
	}
	return nil
}

// admitWitness puts the machine on record as the mesh's witness, unless it is already.
func (s *joinServer) admitWitness(ctx context.Context, token identity.Token, by identity.Joiner) (*identity.WitnessGreeting, error) {
	known, err := s.listPeers(ctx)
	if err != nil {
		return nil, err
	}
	view, err := s.store.Current(ctx)
	if err != nil {
		return nil, fmt.Errorf("look up witness: %w", err)
	}
	cluster := s.keyring.Load().Cluster
	welcome := &identity.WitnessGreeting{Cluster: cluster, Welcome: true, Peers: listFullPeers(known.Items, "")}
	has, mod := readWitness(view, cluster)
	want := witnessRecord{Name: by.Name, ServerID: identity.WitnessID(by.Fingerprint), Incarnation: cluster.Incarnation}
	switch {
	case has == want: // the reply was lost
		return welcome, nil
	case has.ServerID != "":
		return nil, &refusal{code: http.StatusConflict, message: fmt.Sprintf("the mesh has the witness %s", has.Name), hint: fmt.Sprintf("`skein remove %s` on a peer makes room", has.Name)}
	case slices.ContainsFunc(known.Items, func(p v1alpha1.Peer) bool { return p.Name == string(by.Name) }):
		return nil, &refusal{code: http.StatusConflict, message: fmt.Sprintf("witness %s: the mesh has a peer of that name", by.Name), hint: "choose another with --name"}
	}
	if err := s.recordWitness(ctx, token, by, want, mod); err != nil {
		return nil, refuseToken(err)
	}
	s.log.InfoContext(ctx, "admitted a witness", "witness", by.Name, "serverId", want.ServerID, "token", token.ID, "from", by.From)
	audit.AddAuditAnnotations(ctx, "mesh.skein.dev/joined-witness", string(by.Name), "mesh.skein.dev/join-token", token.ID)
	return welcome, nil
}

// recordWitness writes r if its key is at mod, and spends a use of the token: both or neither.
func (s *joinServer) recordWitness(ctx context.Context, token identity.Token, by identity.Joiner, r witnessRecord, mod store.Revision) error {
	uses, tokenMod, err := s.tokens.findRecord(ctx, token)
	if err != nil {
		return err
	}
	by.Fingerprint = "" // once it was removed it must not come again by this use
	if uses, err = uses.Admit(by); err != nil {
		return err
	}
	txn, err := tokenTxn(tokenMod, uses)
	if err != nil {
		return err
	}
	raw, err := json.Marshal(r)
	if err != nil {
		return fmt.Errorf("encode witness: %w", err)
	}
	txn.Compare, txn.Ops = append(txn.Compare, store.Compare{Key: witnessKey, ModRevision: mod}), append(txn.Ops, store.Op{Key: witnessKey, Value: raw})
	res, err := s.store.Propose(ctx, txn)
	if err == nil && !res.Succeeded {
		err = errors.New("it or its token was changed at the same time")
	}
	if err != nil {
		return fmt.Errorf("record witness: %w", err)
	}
	return nil
}

// serveWitnessRemoval serves identity.WitnessPath, behind authorization.
func (s *joinServer) serveWitnessRemoval(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodDelete {
		http.Error(w, "only DELETE is known", http.StatusMethodNotAllowed)
		return
	}
	view, err := s.store.Current(r.Context())
	if err == nil {
		if has, mod := readWitness(view, s.keyring.Load().Cluster); string(has.ServerID) == r.URL.Query().Get("id") {
			_, err = s.store.Propose(r.Context(), store.Txn{Compare: []store.Compare{{Key: witnessKey, ModRevision: mod}}, Ops: []store.Op{{Key: witnessKey, Delete: true}}})
		}
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}

// dropWitness takes the witness out of the mesh after a theft, and fails for as long as it still
// gets the log: it may be the thief's, who has the keys that seal its entries.
func (p *peer) dropWitness(ctx context.Context) error {
	if ops := listDeletes(p.store.Local(), witnessKey); len(ops) > 0 {
		if _, err := p.store.Propose(ctx, store.Txn{Ops: ops}); err != nil {
			return fmt.Errorf("remove the witness: %w", err)
		}
		p.log.WarnContext(ctx, "the witness is removed with the old keys; join a new one")
	}
	if len(p.witnesses.listWitnesses()) > 0 {
		return errors.New("the witness is still a server of the store")
	}
	return nil
}

// removeWitness takes w, the witness of m, out of the mesh, and waits until it has no vote.
func removeWitness(ctx context.Context, cfg *rest.Config, m *status.Mesh, w status.Peer, say func(string)) error {
	voters := slices.DeleteFunc(slices.Clone(m.Peers), func(p status.Peer) bool { return !p.Votes() })
	if silent := slices.DeleteFunc(slices.Clone(voters), func(p status.Peer) bool { return p.Answers }); 2*len(silent) >= len(voters) && w.Votes() {
		return hint.Add(fmt.Errorf("%s is needed: %d of the %d other voters do not answer", w.Name, len(silent), len(voters)),
			"start what does not answer, or `skein remove` that first")
	}
	client, err := kubernetes.NewForConfig(cfg)
	if err != nil {
		return fmt.Errorf("make client: %w", err)
	}
	say("removing the witness " + w.Name)
	if err := client.Discovery().RESTClient().Delete().AbsPath(identity.WitnessPath).Param("id", w.ServerID).Do(ctx).Error(); err != nil {
		return fmt.Errorf("remove witness %s: %w", w.Name, err)
	}
	ctx, cancel := context.WithTimeout(ctx, removeWithin)
	defer cancel()
	for {
		now, err := meshStatus(ctx, client)
		if err == nil && !slices.ContainsFunc(now.Witnesses, func(p status.Peer) bool { return p.ServerID == w.ServerID }) {
			say(w.Name + " is removed; " + now.Outlook + ". `skein token create --witness` lets another take its place")
			return nil
		}
		if err := sleep.For(ctx, helpPause); err != nil {
			return hint.Add(fmt.Errorf("wait until %s has no vote: %w", w.Name, err), "the mesh takes it away by itself when the other voters answer")
		}
	}
}
