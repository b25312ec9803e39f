package apinames

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/api/sleep"
	"skein.dev/skein/api/store"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/mesh/roster"
	"skein.dev/skein/internal/mesh/storewatch"
	"skein.dev/skein/internal/mesh/wire"
)

// The cluster has one list of further names for the API's certificate, the setting tls-san. A peer's
// flag only adds to it: with a list for each peer, the one that admits a worker could not
// know which names the worker's certificate must not have.

// errWorkerHasSAN is why a name cannot be both the API's and a worker's: one CA signs the certificates of both.
var errWorkerHasSAN = errors.New("a worker with that name or address could impersonate the API")

// checkSANsAreFree refuses entries that a worker's certificate is valid for. Full peers do not matter: they have the CA's key.
func checkSANsAreFree(ctx context.Context, peers roster.Client, sans setting.SANs) error {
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

// CheckWorkerHasNoSAN is the same rule from the other side: it refuses a worker a certificate for one of hosts.
func CheckWorkerHasNoSAN(v store.View, hosts ...string) error {
	sans := setting.FindSANs(v)
	for _, host := range hosts {
		if san, ok := sans.Match(host); ok {
			return &wire.Refusal{
				Code: http.StatusConflict, Message: fmt.Sprintf("%s matches %s of the setting tls-san: %v", host, san, errWorkerHasSAN),
				Hint: "give the worker another --name or address, or remove the entry with `skein setting change tls-san`",
			}
		}
	}
	return nil
}

// SANKeeper keeps the setting tls-san, this peer's flag and its certificate in step.
type SANKeeper struct {
	Flag         setting.SANs // the entries of --tls-san
	Store        store.Store
	Peers        roster.Client
	Own          *datadir.Own
	Certificates Renewer
	Log          *slog.Logger
}

// FollowSetting renews the API's certificate whenever the setting changes, until ctx ends.
func (k SANKeeper) FollowSetting(ctx context.Context) error {
	key := setting.Key(setting.TLSSAN)
	changed, stop := storewatch.Start(ctx, k.Store, key)
	defer stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
		view := k.Store.Local()
		if view.Get(key) == nil {
			continue // a new cluster's first peer has its flag's names before the setting does
		}
		k.changeRecord(ctx, func(r *datadir.Record) { r.SANs = setting.FindSANs(view) })
		if err := k.Certificates.RenewDue(ctx); err != nil {
			return fmt.Errorf("add tls-san to the API's certificate: %w", err)
		}
	}
}

// AddFlag adds the entries of --tls-san to the setting. It adds each only once, so that what
// an administrator has taken out since does not come back with the next start.
func (k SANKeeper) AddFlag(ctx context.Context) error {
	given, added := k.Flag, k.Own.Read().AddedSANs
	for fresh := given.Without(added); len(fresh) > 0; {
		refused, err := k.tryToAdd(ctx, fresh)
		if err == nil {
			if refused != nil {
				k.Log.ErrorContext(ctx, "cannot add the flag tls-san to the cluster's setting", "err", refused)
				given = given.Without(fresh) // the next start tries again
			}
			break
		}
		k.Log.DebugContext(ctx, "the flag tls-san is not in the cluster's setting yet", "err", err)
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
func (k SANKeeper) tryToAdd(ctx context.Context, fresh setting.SANs) (refused, _ error) {
	view, err := k.Store.Current(ctx)
	if err != nil {
		return nil, err
	}
	if err := checkSANsAreFree(ctx, k.Peers, fresh); errors.Is(err, errWorkerHasSAN) {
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
	result, err := k.Store.Propose(ctx, store.Txn{Compare: []store.Compare{unchanged}, Ops: []store.Op{{Key: unchanged.Key, Value: []byte(value)}}})
	if err == nil && !result.Succeeded {
		err = errors.New("the setting was changed concurrently")
	}
	return nil, err
}

// changeRecord changes and saves the record, from which certificates are made, also at a start before there is a store.
func (k SANKeeper) changeRecord(ctx context.Context, change func(*datadir.Record)) {
	k.Own.Set(change)
	if err := k.Own.Save(); err != nil { // the next start finds it in the store
		k.Log.WarnContext(ctx, "cannot save the names of the API's certificate", "err", err)
	}
}
