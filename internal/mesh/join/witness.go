package join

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

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/store"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/wire"
)

// ServeWitnessJoin serves identity.WitnessJoinPath.
func (s *Server) ServeWitnessJoin(w http.ResponseWriter, r *http.Request) {
	s.serveJoiner(w, r, func(token identity.Token) (any, error) {
		if !token.Witness {
			return nil, &wire.Refusal{Code: http.StatusForbidden, Message: "the token is not a witness token", Hint: "`skein token create --witness` creates one"}
		}
		var req identity.WitnessRequest
		if err := readJoinRequest(w, r, &req); err != nil {
			return nil, &wire.Refusal{Code: http.StatusBadRequest, Message: "join request is malformed: " + err.Error()}
		}
		if err := checkWitnessRequest(req); err != nil {
			return nil, &wire.Refusal{Code: http.StatusBadRequest, Message: err.Error()}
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
		return fmt.Errorf("witness name %q: that prefix is reserved for server ids; choose another name with --name", req.Name)
	}
	if sum, err := hex.DecodeString(req.Fingerprint); err != nil || len(sum) != 32 {
		return errors.New("the fingerprint is not 64 hex digits")
	}
	return nil
}

// admitWitness puts the machine on record as the mesh's witness, unless it is already.
func (s *Server) admitWitness(ctx context.Context, token identity.Token, by identity.Joiner) (*identity.WitnessGreeting, error) {
	known, err := s.listPeers(ctx)
	if err != nil {
		return nil, err
	}
	view, err := s.Store.Current(ctx)
	if err != nil {
		return nil, fmt.Errorf("look up witness: %w", err)
	}
	cluster := s.Keyring.Load().Cluster
	welcome := &identity.WitnessGreeting{Cluster: cluster, Welcome: true, Peers: roster.ListFullPeers(known.Items, "")}
	has, mod := roster.ReadWitness(view, cluster)
	want := roster.WitnessRecord{Name: by.Name, ServerID: identity.WitnessID(by.Fingerprint), Incarnation: cluster.Incarnation}
	switch {
	case has == want: // the reply was lost
		return welcome, nil
	case has.ServerID != "":
		return nil, &wire.Refusal{Code: http.StatusConflict, Message: fmt.Sprintf("the cluster already has the witness %s", has.Name), Hint: fmt.Sprintf("run `skein remove %s` on a peer first", has.Name)}
	case slices.ContainsFunc(known.Items, func(p v1alpha1.Peer) bool { return p.Name == string(by.Name) }):
		return nil, &wire.Refusal{Code: http.StatusConflict, Message: fmt.Sprintf("witness %s: the cluster already has a peer with that name", by.Name), Hint: "choose another name with --name"}
	}
	if err := s.recordWitness(ctx, token, by, want, mod); err != nil {
		return nil, refuseToken(err)
	}
	s.Log.InfoContext(ctx, "admitted a witness", "witness", by.Name, "serverId", want.ServerID, "token", token.ID, "from", by.From)
	audit.AddAuditAnnotations(ctx, "mesh.skein.dev/joined-witness", string(by.Name), "mesh.skein.dev/join-token", token.ID)
	return welcome, nil
}

// recordWitness writes r if its key is at mod, and spends a use of the token: both or neither.
func (s *Server) recordWitness(ctx context.Context, token identity.Token, by identity.Joiner, r roster.WitnessRecord, mod store.Revision) error {
	uses, tokenMod, err := s.Tokens.findRecord(ctx, token)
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
	txn.Compare, txn.Ops = append(txn.Compare, store.Compare{Key: roster.WitnessKey, ModRevision: mod}), append(txn.Ops, store.Op{Key: roster.WitnessKey, Value: raw})
	res, err := s.Store.Propose(ctx, txn)
	if err == nil && !res.Succeeded {
		err = errors.New("the witness or its token was changed concurrently")
	}
	if err != nil {
		return fmt.Errorf("record witness: %w", err)
	}
	return nil
}

// ServeWitnessRemoval serves identity.WitnessPath, behind authorization.
func (s *Server) ServeWitnessRemoval(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodDelete {
		http.Error(w, "only DELETE is allowed", http.StatusMethodNotAllowed)
		return
	}
	view, err := s.Store.Current(r.Context())
	if err == nil {
		if has, mod := roster.ReadWitness(view, s.Keyring.Load().Cluster); string(has.ServerID) == r.URL.Query().Get("id") {
			_, err = s.Store.Propose(r.Context(), store.Txn{Compare: []store.Compare{{Key: roster.WitnessKey, ModRevision: mod}}, Ops: []store.Op{{Key: roster.WitnessKey, Delete: true}}})
		}
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}
