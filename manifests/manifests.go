// Package manifests applies the files of a directory to the cluster, and keeps their objects as the
// files have them.
//
// Its invariant: peers whose files differ do not take turns: an object is that of the newest file, and
// one that is as its file has it is not written.
package manifests

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/discovery/cached/memory"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/restmapper"

	"skein.dev/skein/api/sleep"
)

const (
	// fieldManager owns what the files say.
	fieldManager = "skein-manifests"
	// applyTimeout bounds the requests for one object.
	applyTimeout = 30 * time.Second
	// looksPerRound are between two rounds while no file changes.
	looksPerRound = 12
	// failuresToReport are rounds in a row. An object may come before its namespace or its kind.
	failuresToReport = 3
)

// Config configures an Applier. All but Period are required.
type Config struct {
	// Dir may be missing.
	Dir string
	// Peer is this one's name.
	Peer string
	// API has the rights to write all that a file may have.
	API *rest.Config
	// Key returns a secret that all peers have. When it changes, all objects are written once.
	Key func() []byte
	// Report is told what cannot be applied, and nil once all can. It gets no value of any object.
	Report func(error)
	Log    *slog.Logger
	// Period is between two looks at the directory; 0 means 5 s.
	Period time.Duration
}

// Applier keeps the objects of one directory.
type Applier struct {
	cfg    Config
	client *dynamic.DynamicClient
	mapper *restmapper.DeferredDiscoveryRESTMapper
}

// New makes the clients.
func New(cfg Config) (*Applier, error) {
	if cfg.Period == 0 {
		cfg.Period = 5 * time.Second
	}
	client, err := dynamic.NewForConfig(cfg.API)
	if err != nil {
		return nil, fmt.Errorf("create client: %w", err)
	}
	kinds, err := discovery.NewDiscoveryClientForConfig(cfg.API)
	if err != nil {
		return nil, fmt.Errorf("create discovery client: %w", err)
	}
	return &Applier{cfg: cfg, client: client, mapper: restmapper.NewDeferredDiscoveryRESTMapper(memory.NewMemCacheClient(kinds))}, nil
}

// Run applies the files until ctx ends: when two looks in a row have found them the same, so that none
// is half written; again while that fails; and from then on at every twelfth look.
func (a *Applier) Run(ctx context.Context) error {
	var last []file
	due, failures, said := 0, 0, ""
	for {
		files, err := listFiles(a.cfg.Dir)
		switch due--; {
		case err == nil && !slices.Equal(files, last):
			last, due, failures = files, 0, 0
		case due < 0:
			if err == nil {
				err = a.applyFiles(ctx, files)
			}
			if due, failures = looksPerRound-1, failures+1; err == nil {
				failures = 0
			} else if failures < failuresToReport {
				due = 0
				break
			}
			said = a.reportChange(ctx, said, err)
		}
		if sleep.For(ctx, a.cfg.Period) != nil {
			return nil //nolint:nilerr // ctx has ended
		}
	}
}

// reportChange tells of err unless that was said before, and returns what has been said.
func (a *Applier) reportChange(ctx context.Context, said string, err error) string {
	now := ""
	if err != nil {
		now = strings.ReplaceAll(err.Error(), "\n", "; ") // a Node's condition shows one line
		err = errors.New(now)
	}
	if now == said || ctx.Err() != nil {
		return said
	}
	if a.cfg.Report(err); err != nil {
		a.cfg.Log.ErrorContext(ctx, "cannot apply manifests", "err", err)
	}
	return now
}

// applyFiles goes on after an object that fails, and returns all errors. Of an object that several
// files have, or one file several times, the first counts.
func (a *Applier) applyFiles(ctx context.Context, files []file) error {
	var errs []error
	seen := map[string]string{}
	for _, f := range files {
		objects, err := readObjects(f.path)
		if f.hasChanged() { // it may be half written, and to apply that would remove fields; Run comes back to it
			errs = append(errs, fmt.Errorf("%s is being written", f.path))
			break
		}
		errs = append(errs, err)
		for _, o := range objects {
			if err := a.applyObject(ctx, f, o, seen); err != nil {
				errs = append(errs, fmt.Errorf("%s: %s %s: %w", f.path, o.GetKind(), o.GetName(), err))
			}
		}
	}
	err := errors.Join(errs...)
	if meta.IsNoMatchError(err) {
		a.mapper.Reset()
	}
	return err
}

func (a *Applier) applyObject(ctx context.Context, f file, o *unstructured.Unstructured, seen map[string]string) error {
	kind := o.GroupVersionKind()
	m, err := a.mapper.RESTMapping(kind.GroupKind(), kind.Version)
	if err != nil {
		return err
	}
	if m.Scope.Name() == meta.RESTScopeNameRoot {
		o.SetNamespace("")
	} else if o.GetNamespace() == "" {
		o.SetNamespace(metav1.NamespaceDefault)
	}
	key := kind.GroupKind().String() + " " + o.GetNamespace() + "/" + o.GetName()
	if other, ok := seen[key]; ok {
		return fmt.Errorf("also defined in %s", other)
	}
	seen[key] = f.path
	ctx, cancel := context.WithTimeout(ctx, applyTimeout)
	defer cancel()
	client := a.client.Resource(m.Resource).Namespace(o.GetNamespace())
	live, err := client.Get(ctx, o.GetName(), metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		live = &unstructured.Unstructured{}
	} else if err != nil {
		return hideValues(err)
	}
	body, wins, err := stampObject(o, live, source{Peer: a.cfg.Peer, File: f.path, Changed: time.Unix(0, f.changed).UTC()}, a.cfg.Key())
	if err != nil || !wins {
		return err
	}
	now, err := applyBody(ctx, client, o, live, body)
	if err != nil {
		return hideValues(err)
	}
	if now.GetResourceVersion() != live.GetResourceVersion() {
		a.cfg.Log.InfoContext(ctx, "applied a manifest", "file", f.path, "object", key)
	}
	return nil
}

// hideValues keeps of an error of the API only reason and fields. Its message may quote a password, and
// all who may read Nodes get to see it.
func hideValues(err error) error {
	status, ok := errors.AsType[*apierrors.StatusError](err)
	if !ok || apierrors.IsNotFound(err) {
		return err
	}
	text := string(apierrors.ReasonForError(err))
	if text == "" {
		text = "refused"
	}
	if details := status.ErrStatus.Details; details != nil {
		for _, cause := range details.Causes {
			if cause.Field != "" {
				text += " " + cause.Field
			}
		}
	}
	return fmt.Errorf("%s (for details, run `skein apply --server-side --force-conflicts --dry-run=server -f FILE`)", text)
}
