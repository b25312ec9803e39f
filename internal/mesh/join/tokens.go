package join

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"skein.dev/skein/api/store"
	"skein.dev/skein/identity"
	"skein.dev/skein/internal/mesh/apinames"
	"skein.dev/skein/internal/mesh/keys"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/wire"
)

const (
	// tokenMemory is how long a token that has expired can still be told from
	// one that never was.
	tokenMemory = 7 * 24 * time.Hour
	// maxTokenTTL bounds how long a token that was lost can be found.
	maxTokenTTL = 365 * 24 * time.Hour
)

// Tokens keeps the records of join tokens in the store.
type Tokens struct {
	Keyring *keys.Keyring
	Store   store.Store
	Address string // where machines that join reach this peer
	Port    int    // of the API
}

// errNoToken says that there is no token of an ID.
var errNoToken = errors.New("there is no such token")

// tokenClass says what a token admits; the zero value: full peers.
type tokenClass struct{ worker, witness bool }

// createToken makes a token for so many machines that is good for ttl.
func (t *Tokens) createToken(ctx context.Context, uses int, ttl time.Duration, class tokenClass) (identity.Token, error) {
	token, err := t.Keyring.Load().NewToken()
	if err != nil {
		return token, err
	}
	token.Worker, token.Witness = class.worker, class.witness
	held, err := t.writeRecord(ctx, 0, token.Record(uses, ttl, time.Now()))
	if err == nil && !held {
		err = errors.New("another token has the same id") // one in two thousand million
	}
	return token, err
}

// joinAddress returns where a machine is told to join.
func (t *Tokens) joinAddress() string {
	if vip := apinames.DescribeVIP(t.Store.Local(), t.Port); vip != nil && vip.Peer != "" {
		return vip.Address // good for as long as a token is
	}
	return t.Address
}

// tokenTxn returns what stores r if its key is at mod.
func tokenTxn(mod store.Revision, r identity.TokenRecord) (store.Txn, error) {
	raw, err := json.Marshal(r)
	if err != nil {
		return store.Txn{}, fmt.Errorf("encode token %s: %w", r.ID, err)
	}
	key := roster.JoinTokenKeys + r.ID
	return store.Txn{
		Compare: []store.Compare{{Key: key, ModRevision: mod}},
		Ops:     []store.Op{{Key: key, Value: raw, TTL: int64((time.Until(r.Expires) + tokenMemory).Seconds())}},
	}, nil
}

// writeRecord stores r if its key is at mod, and says whether it was.
func (t *Tokens) writeRecord(ctx context.Context, mod store.Revision, r identity.TokenRecord) (held bool, err error) {
	txn, err := tokenTxn(mod, r)
	if err != nil {
		return false, err
	}
	result, err := t.Store.Propose(ctx, txn)
	if err != nil {
		return false, fmt.Errorf("store token %s: %w", r.ID, err)
	}
	return result.Succeeded, nil
}

// findRecord returns the record of a token that is good, and the revision it stands at.
func (t *Tokens) findRecord(ctx context.Context, token identity.Token) (r identity.TokenRecord, mod store.Revision, err error) {
	key := roster.JoinTokenKeys + token.ID
	e := t.Store.Local().Get(key)
	if e == nil { // made a moment ago through another peer, perhaps
		view, err := t.Store.Current(ctx)
		if err != nil {
			return r, 0, fmt.Errorf("look up token: %w", err)
		}
		if e = view.Get(key); e == nil {
			return r, 0, identity.ErrTokenWrong
		}
	}
	if err := json.Unmarshal(e.Value, &r); err != nil {
		return r, 0, fmt.Errorf("decode token %s: %w", token.ID, err)
	}
	return r, e.ModRevision, r.Verify(token, time.Now())
}

// spendUse spends one use of token on the machine by. When it returns without
// an error the use is on record with a majority of the voters, so that no
// other peer gives it a second time.
func (t *Tokens) spendUse(ctx context.Context, token identity.Token, by identity.Joiner) error {
	for {
		r, mod, err := t.findRecord(ctx, token)
		if err != nil {
			return err
		}
		if r, err = r.Admit(by); err != nil {
			return err
		}
		// Written even if nothing changes: what this replica shows may be old,
		// and the token revoked.
		if held, err := t.writeRecord(ctx, mod, r); err != nil || held {
			return err
		}
	}
}

// revokeToken makes a token worthless.
func (t *Tokens) revokeToken(ctx context.Context, id string) error {
	view, err := t.Store.Current(ctx)
	if err != nil {
		return fmt.Errorf("look up token: %w", err)
	}
	key := roster.JoinTokenKeys + id
	if id == "" || view.Get(key) == nil {
		return errNoToken
	}
	if _, err := t.Store.Propose(ctx, store.Txn{Ops: []store.Op{{Key: key, Delete: true}}}); err != nil {
		return fmt.Errorf("revoke token %s: %w", id, err)
	}
	return nil
}

func (t *Tokens) listTokens(ctx context.Context) (identity.TokenList, error) {
	all := identity.TokenList{Tokens: []identity.TokenRecord{}}
	view, err := t.Store.Current(ctx)
	if err != nil {
		return all, fmt.Errorf("list tokens: %w", err)
	}
	for e := range view.Ascend(roster.JoinTokenKeys, roster.JoinTokenKeys) {
		var r identity.TokenRecord
		if err := json.Unmarshal(e.Value, &r); err != nil {
			return all, fmt.Errorf("decode %s: %w", e.Key, err)
		}
		r.Hash = nil
		all.Tokens = append(all.Tokens, r)
	}
	return all, nil
}

// ServeHTTP implements http.Handler at identity.TokensPath, behind authorization.
func (t *Tokens) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var answer any
	var err error
	switch r.Method {
	case http.MethodPost:
		uses, ttl, bad := parseTokenLimits(r.URL.Query().Get("uses"), r.URL.Query().Get("ttl"))
		worker, badWorker := wire.ReadQueryFlag(r, "worker")
		witness, badWitness := wire.ReadQueryFlag(r, "witness")
		if bad = errors.Join(bad, badWorker, badWitness); bad != nil {
			http.Error(w, bad.Error(), http.StatusBadRequest)
			return
		}
		var token identity.Token
		token, err = t.createToken(r.Context(), uses, ttl, tokenClass{worker: worker, witness: witness})
		answer = identity.NewTokenReply{Token: token.String(), Address: t.joinAddress()}
	case http.MethodDelete:
		if err = t.revokeToken(r.Context(), r.URL.Query().Get("id")); err == nil {
			answer, err = t.listTokens(r.Context())
		}
	case http.MethodGet:
		answer, err = t.listTokens(r.Context())
	default:
		http.Error(w, "only GET, POST and DELETE are allowed", http.StatusMethodNotAllowed)
		return
	}
	switch {
	case errors.Is(err, errNoToken):
		http.Error(w, err.Error(), http.StatusNotFound)
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	default:
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(answer) // the client has gone
	}
}

func parseTokenLimits(usesText, ttlText string) (uses int, ttl time.Duration, err error) {
	if uses, err = strconv.Atoi(usesText); err != nil || uses < 1 || uses > 1000 {
		return 0, 0, fmt.Errorf("uses %q: must be a number from 1 to 1000", usesText)
	}
	if ttl, err = time.ParseDuration(ttlText); err != nil || ttl < time.Second || ttl > maxTokenTTL {
		return 0, 0, fmt.Errorf("ttl %q: must be a duration from 1s to %v", ttlText, maxTokenTTL)
	}
	return uses, ttl, nil
}

// voidAdmissions has no token for full peers admit the machine again that has the key: it is a
// worker now, and may still have the token by which it came.
func (t *Tokens) voidAdmissions(ctx context.Context, fingerprint string) error {
	view, err := t.Store.Current(ctx)
	if err != nil {
		return fmt.Errorf("look up tokens: %w", err)
	}
	for e := range view.Ascend(roster.JoinTokenKeys, roster.JoinTokenKeys) {
		var r identity.TokenRecord
		if err := json.Unmarshal(e.Value, &r); err != nil {
			return fmt.Errorf("decode %s: %w", e.Key, err)
		}
		i := slices.IndexFunc(r.Joined, func(j identity.Joiner) bool { return j.Fingerprint == fingerprint })
		if i < 0 || r.Worker {
			continue
		}
		r.Joined[i].Fingerprint = "" // the use stays spent
		held, err := t.writeRecord(ctx, e.ModRevision, r)
		if err != nil {
			return err
		}
		if !held { // another machine has come by it meanwhile
			return t.voidAdmissions(ctx, fingerprint)
		}
	}
	return nil
}

// Invite makes a token for one machine that the cluster autoscaler is about to create. It implements that
// part of nodegroup.Mesh.
func (t *Tokens) Invite(ctx context.Context, fullPeer bool, ttl time.Duration) (token, address string, revoke func(context.Context) error, err error) {
	made, err := t.createToken(ctx, 1, ttl, tokenClass{worker: !fullPeer})
	if err != nil {
		return "", "", nil, err
	}
	return made.String(), t.joinAddress(), func(ctx context.Context) error { return t.revokeToken(ctx, made.ID) }, nil
}
