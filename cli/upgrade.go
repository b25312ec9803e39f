//go:build linux && !clientonly

package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/status"
	"skein.dev/skein/internal/timeflag"
	"skein.dev/skein/upgrade"
)

// upgradeFlags holds the flags of `skein upgrade`.
type upgradeFlags struct {
	files               []string
	back, force, dryRun bool
	within, soak        time.Duration
	form                output
}

func newUpgrade(c Config) *cobra.Command {
	var f upgradeFlags
	cmd := &cobra.Command{
		Use:   "upgrade",
		Short: "Upgrade all peers to another version of skein, one at a time",
		Long: "upgrade sends a binary to all peers and restarts them one at a time, the store's leader last. Containers keep running. " +
			"Before changing anything it checks that the binary runs on each machine and can read the cluster's data. A peer that is " +
			"unhealthy with the new binary rolls back automatically, and the upgrade stops there. Run it again to continue with the remaining peers.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := f.form.checkFormat(); err != nil {
				return err
			}
			if f.back && len(f.files) > 0 {
				return hint.Add(errors.New("--back and --binary: the previous binary is already on the machines"), "leave out one of them")
			}
			return c.upgradeMesh(cmd.Context(), f)
		},
	}
	fs := cmd.Flags()
	fs.StringArrayVar(&f.files, "binary", nil, "the new binary; repeat for each platform if the machines differ (default: this binary)")
	fs.BoolVar(&f.back, "back", false, "roll each peer back to its previous binary")
	fs.BoolVar(&f.dryRun, "dry-run", false, "only check, and print what would be done")
	fs.BoolVar(&f.force, "force", false, "continue even if peers have problems, and skip those that do not respond")
	fs.DurationVar(&f.within, "timeout", time.Minute, "how long a peer may take to become healthy before it rolls back")
	fs.DurationVar(&f.soak, "soak", 10*time.Second, "how long the cluster must stay healthy after each peer")
	timeflag.AllowDays(fs)
	f.form.addFlag(fs)
	return cmd
}

func (c Config) upgradeMesh(ctx context.Context, f upgradeFlags) error {
	s := upgrade.Survey{Back: f.back, Force: f.force}
	var err error
	if !f.back {
		if s.Offers, err = readOffers(ctx, f.files); err != nil {
			return err
		}
	}
	mesh := &meshPrograms{config: c}
	if s.Mesh, err = mesh.Status(ctx); err != nil {
		return err
	}
	s.States, s.Silence = map[string]*upgrade.State{}, map[string]string{}
	for _, p := range s.Mesh.Peers {
		if p.Worker { // at its port another peer answers
			s.Silence[p.Name] = "it is a worker, which does not accept binaries from other peers"
			continue
		}
		st, err := mesh.State(ctx, p.Name)
		if err != nil {
			s.Silence[p.Name] = err.Error()
			continue
		}
		s.States[p.Name] = st
	}
	plan := s.MakePlan()
	if len(plan.Refusals) > 0 {
		return explainRefusals(plan.Refusals)
	}
	results := listUnchanged(s, plan)
	say := c.stepPrinter()
	for _, name := range plan.Absent {
		say(fmt.Sprintf("%s is left out: %s. Install the binary there manually, then run `skein stop && skein start --detach`", name, escapeField(s.Silence[name])))
	}
	if len(plan.Steps) == 0 {
		say("nothing to do: the peers run " + strings.Join(listVersions(results), " and "))
		return c.writeUpgrade(f.form, results)
	}
	if f.dryRun {
		for _, step := range plan.Steps {
			results = append(results, upgrade.Result{Peer: step.Peer, From: step.From.Running.Version, To: step.To.Version, Outcome: upgrade.Pending})
		}
		return c.writeUpgrade(f.form, results)
	}
	roll := &upgrade.Roll{Mesh: mesh, Within: f.within, Soak: f.soak, Accepted: s.Mesh, Say: say}
	done, err := roll.Run(ctx, plan)
	results = append(results, done...)
	if werr := c.writeUpgrade(f.form, results); werr != nil {
		return errors.Join(err, werr)
	}
	if err != nil && len(hint.Of(err)) == 0 && done[0].Outcome == upgrade.Upgraded {
		return hint.Add(err, "`skein upgrade --back` rolls back the upgraded peers; repeating the same command continues with the others")
	}
	return err
}

// readOffers inspects the programs that the user names, or this one.
func readOffers(ctx context.Context, files []string) ([]upgrade.Offer, error) {
	if len(files) == 0 {
		self, err := os.Executable()
		if err != nil {
			return nil, fmt.Errorf("find the skein binary: %w", err)
		}
		files = []string{self}
	}
	var out []upgrade.Offer
	for _, path := range files {
		path, err := filepath.Abs(path)
		if err != nil {
			return nil, fmt.Errorf("find binary: %w", err)
		}
		b, err := upgrade.InspectBuild(ctx, path)
		if err != nil {
			return nil, fmt.Errorf("--binary: %w", err)
		}
		for _, other := range out {
			if other.Platform == b.Platform {
				return nil, fmt.Errorf("--binary: %s and %s are both for %s", other.File, path, b.Platform)
			}
		}
		out = append(out, upgrade.Offer{Build: *b, File: path})
	}
	return out, nil
}

// explainRefusals returns an error with all reasons for which nothing was changed.
func explainRefusals(all []upgrade.Refusal) error {
	var errs []error
	for _, r := range all {
		err := errors.New(r.Reason)
		if r.Peer != "" {
			err = fmt.Errorf("%s: %w", r.Peer, err)
		}
		if r.Remedy != "" {
			about := ""
			if len(all) > 1 && r.Peer != "" {
				about = r.Peer + ": "
			}
			err = hint.Add(err, about+r.Remedy)
		}
		errs = append(errs, err)
	}
	return fmt.Errorf("no peer was changed: %w", errors.Join(errs...))
}

func listUnchanged(s upgrade.Survey, plan upgrade.Plan) []upgrade.Result {
	var out []upgrade.Result
	for _, name := range plan.Unchanged {
		v := s.States[name].Running.Version
		out = append(out, upgrade.Result{Peer: name, From: v, To: v, Outcome: upgrade.Unchanged})
	}
	for _, name := range plan.Absent {
		out = append(out, upgrade.Result{Peer: name, Outcome: upgrade.Absent})
	}
	return out
}

func listVersions(results []upgrade.Result) []string {
	var out []string
	for _, r := range results {
		if r.From != "" && !slices.Contains(out, r.From) {
			out = append(out, r.From)
		}
	}
	return out
}

func (c Config) writeUpgrade(form output, results []upgrade.Result) error {
	return form.writeResult(c.Streams.Out, results, func(w io.Writer) {
		escapeFields(results)
		_, _ = fmt.Fprintln(w, "PEER\tFROM\tTO\tOUTCOME\tTOOK")
		for _, r := range results {
			took := "-"
			if r.Seconds > 0 {
				took = fmt.Sprintf("%.1f s", r.Seconds)
			}
			_, _ = fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", r.Peer, orDash(r.From), orDash(r.To), r.Outcome, took)
		}
	})
}

// meshPrograms reaches the programs of all peers through the API. It implements upgrade.Mesh.
type meshPrograms struct{ config Config }

var _ upgrade.Mesh = (*meshPrograms)(nil)

// Status implements upgrade.Mesh.
func (m *meshPrograms) Status(ctx context.Context) (*status.Mesh, error) {
	cfg, err := m.config.clientConfig()
	if err != nil {
		return nil, err
	}
	local, err := (&ownPeerFlags{}).findLocalPeer()
	if err != nil {
		local = nil // the other peers can be upgraded though this one's files are damaged
	}
	return collectStatus(ctx, cfg, local)
}

// State implements upgrade.Mesh.
func (m *meshPrograms) State(ctx context.Context, peer string) (*upgrade.State, error) {
	ctx, cancel := context.WithTimeout(ctx, stateWithin)
	defer cancel()
	var st upgrade.State
	err := m.config.askMesh(ctx, meshRequest{verb: "GET", path: upgrade.Path, query: map[string]string{"peer": peer}, what: "ask for its binary"}, &st)
	return &st, err
}

// stateWithin bounds one question for a peer's program. The first time it reads the whole file.
const stateWithin = 30 * time.Second

// Send implements upgrade.Mesh.
func (m *meshPrograms) Send(ctx context.Context, peer string, o upgrade.Offer) (*upgrade.Build, error) {
	r := meshRequest{verb: "PUT", path: upgrade.Path, query: map[string]string{"peer": peer, "sha256": o.SHA256}, what: "send the binary"}
	if o.File == "" {
		r.query["previous"] = "true"
	} else {
		f, err := os.Open(o.File)
		if err != nil {
			return nil, fmt.Errorf("read binary: %w", err)
		}
		defer func() { _ = f.Close() }() // only read
		r.body = f
	}
	var b upgrade.Build
	err := m.config.askMesh(ctx, r, &b)
	return &b, err
}

// Try implements upgrade.Mesh.
func (m *meshPrograms) Try(ctx context.Context, peer, sum string, within time.Duration) error {
	return m.config.askMesh(ctx, meshRequest{
		verb: "POST", path: upgrade.Path, query: map[string]string{"peer": peer, "sha256": sum, "within": within.String()}, what: "restart it with the binary",
	}, new(any))
}
