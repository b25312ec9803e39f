package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/api/store"
	"skein.dev/skein/internal/host/datadir"
)

// The cluster has one list of further names for the API's certificate, the setting tls-san. A peer's
// flag only adds to it: with a list for each peer, the one that admits a worker could not
// know which names the worker's certificate must not have.

// completeSANs checks --tls-san and gives its entries their canonical spelling.
func (c *Config) completeSANs() (err error) {
	text := strings.Join(c.TLSSANs, ",")
	if strings.Trim(text, ", ") == "" {
		text = setting.None
	}
	if c.TLSSANs, err = setting.ParseSANs(text); err != nil {
		return fmt.Errorf("tls-san: %w", err)
	}
	return nil
}

// errWorkerHasSAN is why a name cannot be both the API's and a worker's: one CA signs the certificates of both.
var errWorkerHasSAN = errors.New("a worker with that name or address could pose as the API")

// checkSANsAreFree refuses entries that a worker's certificate is valid for. Full peers do not matter: they have the CA's key.
func checkSANsAreFree(ctx context.Context, peers peerClient, sans setting.SANs) error {
	if len(sans) == 0 {
		return nil
	}
	all, err := peers.List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list peers: %w", err)
	}
	for _, p := range all.Items {
		if p.Spec.Class != v1alpha1.Worker {
			continue
		}
		for _, host := range append([]string{p.Name}, p.Spec.Addresses...) {
			if san, ok := sans.Match(host); ok {
				return fmt.Errorf("%s matches the worker %s: %w", san, p.Name, errWorkerHasSAN)
			}
		}
	}
	return nil
}

// checkWorkerHasNoSAN is the same rule from the other side: it refuses a worker a certificate for one of hosts.
func checkWorkerHasNoSAN(v store.View, hosts ...string) error {
	sans := setting.FindSANs(v)
	for _, host := range hosts {
		if san, ok := sans.Match(host); ok {
			return &refusal{
				code: http.StatusConflict, message: fmt.Sprintf("%s matches %s of the setting tls-san: %v", host, san, errWorkerHasSAN),
				hint: "give the worker another --name or address, or take the entry out with `skein setting change tls-san`",
			}
		}
	}
	return nil
}

// sanKeeper keeps the setting tls-san, this peer's flag and its certificate in step.
type sanKeeper struct {
	store    store.Store
	peers    peerClient
	certs    *certificates // with the peer's configuration and record
	recordMu *sync.Mutex
	log      *slog.Logger
	// waitForReplica and signalChanges are those of the peer.
	waitForReplica func(context.Context) error
	signalChanges  func(ctx context.Context, prefix string, changed chan<- struct{})
}

func newSANKeeper(p *peer) *sanKeeper {
	return &sanKeeper{
		store: p.store, peers: p.peers, certs: p.certs, recordMu: &p.recordMu, log: p.log.With("component", "certificates"),
		waitForReplica: p.waitForReplica, signalChanges: p.signalChanges,
	}
}

// followSetting renews the API's certificate whenever the setting changes, until ctx ends.
func (k *sanKeeper) followSetting(ctx context.Context) error {
	if k.waitForReplica(ctx) != nil {
		return nil // ctx has ended
	}
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	key, changed := setting.Key(setting.TLSSAN), make(chan struct{}, 1)
	watching.Go(func() { k.signalChanges(ctx, key, changed) })
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
		view := k.store.Local()
		if view.Get(key) == nil {
			continue // a new cluster's first peer has its flag's names before the setting does
		}
		k.changeRecord(ctx, func(r *datadir.Record) { r.SANs = setting.FindSANs(view) })
		if err := k.certs.renewDue(ctx); err != nil {
			return fmt.Errorf("put tls-san into the API's certificate: %w", err)
		}
	}
}

// addFlag adds the entries of --tls-san to the setting. It adds each only once, so that what
// an administrator has taken out since does not come back with the next start.
func (k *sanKeeper) addFlag(ctx context.Context) error {
	given := setting.SANs(k.certs.config.TLSSANs)
	k.recordMu.Lock()
	added := k.certs.record.AddedSANs
	k.recordMu.Unlock()
	for fresh := given.Without(added); len(fresh) > 0; {
		refused, err := k.tryToAdd(ctx, fresh)
		if err == nil {
			if refused != nil {
				k.log.ErrorContext(ctx, "cannot add the flag tls-san to the cluster's setting", "err", refused)
				given = given.Without(fresh) // the next start tries again
			}
			break
		}
		k.log.DebugContext(ctx, "the flag tls-san is not in the cluster's setting yet", "err", err)
		if sleep.For(ctx, time.Second) != nil {
			return nil //nolint:nilerr // ctx has ended
		}
	}
	if !slices.Equal(given, added) {
		k.changeRecord(ctx, func(r *datadir.Record) { r.AddedSANs = given })
	}
	<-ctx.Done()
	return nil
}

// tryToAdd returns why the setting cannot have the entries, or an error after which to try again.
func (k *sanKeeper) tryToAdd(ctx context.Context, fresh setting.SANs) (refused, _ error) {
	view, err := k.store.Current(ctx)
	if err != nil {
		return nil, err
	}
	if err := checkSANsAreFree(ctx, k.peers, fresh); errors.Is(err, errWorkerHasSAN) {
		return err, nil
	} else if err != nil {
		return nil, err
	}
	value := setting.FindSANs(view).With(fresh).String()
	if err := setting.Check(setting.TLSSAN, value); err != nil {
		return err, nil
	}
	unchanged := store.Compare{Key: setting.Key(setting.TLSSAN)}
	if kv := view.Get(unchanged.Key); kv != nil {
		unchanged.ModRevision = kv.ModRevision
	}
	result, err := k.store.Propose(ctx, store.Txn{Compare: []store.Compare{unchanged}, Ops: []store.Op{{Key: unchanged.Key, Value: []byte(value)}}})
	if err == nil && !result.Succeeded {
		err = errors.New("the setting was changed meanwhile")
	}
	return nil, err
}

// changeRecord changes and saves the record, from which certificates are made, also at a start before there is a store.
func (k *sanKeeper) changeRecord(ctx context.Context, change func(*datadir.Record)) {
	k.certs.renewing.Lock()
	defer k.certs.renewing.Unlock()
	k.recordMu.Lock()
	defer k.recordMu.Unlock()
	change(k.certs.record)
	if err := k.certs.record.Write(k.certs.config.DataDir); err != nil { // the next start finds it in the store
		k.log.WarnContext(ctx, "cannot save the names of the API's certificate", "err", err)
	}
}
