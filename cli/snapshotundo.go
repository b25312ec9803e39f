package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/backup/undo"
	"skein.dev/skein/internal/timeflag"
)

// undoFlags holds the flags of `skein snapshot undo`.
type undoFlags struct {
	key         snapshotKey
	out         output
	to, from    string
	yes, dryRun bool
}

func newSnapshotUndo(c Config) *cobra.Command {
	var f undoFlags
	cmd := &cobra.Command{
		Use:   "undo KIND/NAME",
		Short: "Restore an earlier version of an object, or of a namespace and its contents",
		Long: "undo restores an earlier version of an object, through the API and with your permissions. --to takes it from the " +
			"cluster's history, which covers the last five minutes; --from takes it from a backup; with neither, undo reverts the " +
			"last change or the deletion. It shows what it will do and asks for confirmation. In a " +
			"namespace it restores everything that was deleted or changed, and keeps what was created since. Objects owned by a controller, such as " +
			"a Deployment's pods, are recreated by that controller.",
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := f.out.checkFormat(); err != nil {
				return err
			}
			if f.to != "" && f.from != "" {
				return errors.New("want --to TIME or --from BACKUP, not both")
			}
			return escapeError(c.undoChanges(cmd.Context(), &f, args[0]))
		},
	}
	fs := cmd.Flags()
	fs.StringVar(&f.to, "to", "", "restore the version from this long ago, such as 3m, or from a time, such as 2026-02-03T04:05:06Z")
	fs.StringVar(&f.from, "from", "", "restore the version in this backup")
	fs.BoolVarP(&f.yes, "yes", "y", false, "do not ask for confirmation")
	fs.BoolVar(&f.dryRun, "dry-run", false, "only check whether the API server would accept the changes")
	f.key.addReadFlags(fs)
	f.out.addFlag(fs)
	return cmd
}

// undoTarget is the object that the user has named.
type undoTarget struct {
	*undo.Undoer

	kind            schema.GroupVersionKind
	resource        schema.GroupResource
	namespace, name string // of a namespace only the name
	whole           bool   // it is a namespace, with all that is in it
	unreadable      error  // joins one for each object of the namespace that the backup does not give up
}

func (c Config) undoChanges(ctx context.Context, f *undoFlags, argument string) error {
	t, err := c.findUndoTarget(argument)
	if err != nil {
		return err
	}
	var old []*unstructured.Unstructured
	if f.from != "" {
		old, err = c.readFromBackup(ctx, f, t)
	} else {
		old, err = c.readFromHistory(ctx, f.to, t)
	}
	if err != nil {
		return err
	}
	steps, err := t.Plan(ctx, old, t.whole)
	if err != nil {
		return err
	}
	todo := countSteps(steps)
	if f.out.format == "" {
		printSteps(c.Streams.Out, steps)
	}
	var unreadable []error
	if joined, ok := t.unreadable.(interface{ Unwrap() []error }); ok {
		unreadable = joined.Unwrap()
	}
	for _, err := range unreadable {
		printEscaped(c.Streams.ErrOut, "left out: %v", err)
	}
	if todo > 0 && !f.yes && !f.dryRun {
		if err := c.confirmChange(fmt.Sprintf("Do this to %d objects?", todo)); err != nil {
			return err
		}
	}
	failed := len(unreadable) + c.carryOut(ctx, t.Undoer, steps, f)
	if f.out.format != "" {
		if err := writeEscaped(c.Streams.Out, &f.out, steps, nil); err != nil {
			return err
		}
	}
	if failed > 0 {
		return fmt.Errorf("%d of %d objects were not restored", failed, len(steps)+len(unreadable))
	}
	return nil
}

// findUndoTarget reads KIND/NAME.
func (c Config) findUndoTarget(argument string) (*undoTarget, error) {
	word, name, ok := strings.Cut(argument, "/")
	if !ok || word == "" || name == "" {
		return nil, fmt.Errorf("%q: want KIND/NAME, such as deployment/web or namespace/shop", argument)
	}
	cfg, err := c.clientConfig()
	if err != nil {
		return nil, err
	}
	cfg = c.addWaits(cfg, "undo")
	cfg.QPS, cfg.WarningHandler = -1, rest.NoWarnings{} // it asks for all kinds, deprecated ones too
	client, err := dynamic.NewForConfig(cfg)
	if err != nil {
		return nil, fmt.Errorf("make client: %w", err)
	}
	mapper, err := c.target.flags.ToRESTMapper()
	if err != nil {
		return nil, fmt.Errorf("discover API resources: %w", err)
	}
	t := &undoTarget{Undoer: &undo.Undoer{Client: client, Mapper: mapper}, name: name}
	kind, group, _ := strings.Cut(word, ".")
	r, err := mapper.ResourceFor(schema.GroupVersionResource{Group: group, Resource: kind})
	if err != nil {
		return nil, hint.Add(fmt.Errorf("%s: %w", argument, err), "`skein api-resources` lists the kinds; for a custom resource, restore its definition first: undo crd/NAME")
	}
	if t.kind, err = mapper.KindFor(r); err != nil {
		return nil, fmt.Errorf("%s: %w", argument, err)
	}
	m, err := mapper.RESTMapping(t.kind.GroupKind(), t.kind.Version)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", argument, err)
	}
	t.resource = r.GroupResource()
	t.whole = t.resource == schema.GroupResource{Resource: "namespaces"}
	if m.Scope.Name() == meta.RESTScopeNameNamespace {
		if t.namespace, _, err = c.target.flags.ToRawKubeConfigLoader().Namespace(); err != nil {
			return nil, fmt.Errorf("kubeconfig: %w", err)
		}
	}
	return t, nil
}

// askRevision returns the revision of a past time: a duration before now, or a time.
func (c Config) askRevision(ctx context.Context, when string) (string, error) {
	query := map[string]string{}
	if ago, err := timeflag.ParseDuration(when); err == nil { // by the mesh's clock, not by this machine's
		query["ago"] = ago.String()
	} else if at, err := timeflag.ParseTime(when, time.Now()); err == nil {
		query["at"] = at.Format(time.RFC3339Nano)
	} else {
		return "", fmt.Errorf("--to: %w, or a duration such as 3m", err)
	}
	var then undo.PastRevision
	err := c.askMesh(ctx, meshRequest{
		verb: "GET", path: undo.PastRevisionPath, query: query,
		what: "--to " + when, hint: "the history covers at most five minutes: try a shorter time, such as --to 1m, or use a backup: --from BACKUP --key-file KEY",
	}, &then)
	return then.ResourceVersion, err
}

// findLastChange returns the revision before the last change of the target.
func (c Config) findLastChange(ctx context.Context, t *undoTarget) (string, error) {
	oldest, err := c.askRevision(ctx, "0s")
	if err != nil {
		return "", err
	}
	// The mesh may be younger than five minutes, or have forgotten sooner. The search stays some
	// seconds short of them: the oldest revision must still be there when it is read.
	for known, unknown := time.Duration(0), 295*time.Second; unknown-known > 100*time.Millisecond; {
		ago := (known + unknown) / 2
		if revision, err := c.askRevision(ctx, ago.String()); err == nil && revision != "0" { // to a list, 0 means any
			oldest, known = revision, ago
		} else {
			unknown = ago
		}
	}
	return t.FindLastChange(ctx, t.kind, t.namespace, t.name, oldest)
}

// readFromHistory returns the object, or the namespace and all in it, as the mesh still knows
// them: at a time, or without one before the last change.
func (c Config) readFromHistory(ctx context.Context, when string, t *undoTarget) ([]*unstructured.Unstructured, error) {
	var revision string
	var err error
	if when == "" {
		revision, err = c.findLastChange(ctx, t)
	} else {
		revision, err = c.askRevision(ctx, when)
	}
	if err != nil {
		return nil, err
	}
	one, err := t.Find(ctx, t.kind, t.namespace, t.name, revision)
	if err != nil || !t.whole {
		return []*unstructured.Unstructured{one}, err
	}
	resources, err := c.listNamespacedResources()
	if err != nil {
		return nil, err
	}
	all, forbidden, err := t.FindAll(ctx, resources, t.name, revision)
	if len(forbidden) > 0 {
		_, _ = fmt.Fprintf(c.Streams.ErrOut, "left out, because you may not list them: %s\n", strings.Join(forbidden, ", "))
	}
	return append(all, one), err
}

// listNamespacedResources returns what can be in a namespace, and be created by a user.
func (c Config) listNamespacedResources() ([]schema.GroupVersionResource, error) {
	client, err := c.target.flags.ToDiscoveryClient()
	if err != nil {
		return nil, fmt.Errorf("discover API resources: %w", err)
	}
	groups, err := client.ServerPreferredResources()
	if err != nil && !discovery.IsGroupDiscoveryFailedError(err) { // an API server of others is away
		return nil, fmt.Errorf("discover API resources: %w", err)
	}
	var out []schema.GroupVersionResource
	for _, g := range groups {
		gv, err := schema.ParseGroupVersion(g.GroupVersion)
		if err != nil {
			return nil, fmt.Errorf("discover API resources: %w", err)
		}
		for _, r := range g.APIResources {
			if r.Namespaced && r.Name != "events" && slices.Contains(r.Verbs, "list") && slices.Contains(r.Verbs, "create") {
				out = append(out, gv.WithResource(r.Name))
			}
		}
	}
	return out, nil
}

// confirmChange asks a question on the standard error, and fails unless the answer is yes.
func (c Config) confirmChange(question string) error {
	_, _ = fmt.Fprint(c.Streams.ErrOut, question+" [y/N] ")
	answer, err := bufio.NewReader(c.Streams.In).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("read the answer: %w", err)
	}
	if a := strings.ToLower(strings.TrimSpace(answer)); a != "y" && a != "yes" {
		return hint.Add(errors.New("nothing was changed"), "--yes does it without asking")
	}
	return nil
}

func countSteps(steps []*undo.Step) (n int) {
	for _, s := range steps {
		if s.Action == undo.Create || s.Action == undo.Change {
			n++
		}
	}
	return n
}

// carryOut does the steps and tells of each; it returns how many have failed.
func (c Config) carryOut(ctx context.Context, u *undo.Undoer, steps []*undo.Step, f *undoFlags) (failed int) {
	missing := map[string]bool{} // namespaces that a dry run does not make
	for _, s := range steps {
		if s.Kind == "Namespace" && s.Action == undo.Create && f.dryRun {
			missing[s.Name] = true
		}
		if s.Action == undo.Skip || s.Action == undo.Nothing || missing[s.Namespace] {
			continue
		}
		told := slices.Clone(s.Notes)
		err := u.Do(ctx, s, f.dryRun)
		if err != nil {
			s.Error = err.Error()
			failed++
			c.printError(escapeError(err))
			continue
		}
		done := map[undo.Action]string{undo.Create: "created", undo.Change: "changed back", undo.Nothing: "is as it was"}[s.Action]
		if f.dryRun {
			done = "would be " + done
		}
		printEscaped(c.Streams.ErrOut, "%s %s", s, done)
		printNotes(c.Streams.ErrOut, slices.DeleteFunc(slices.Clone(s.Notes), func(note string) bool { return slices.Contains(told, note) }))
	}
	return failed
}
