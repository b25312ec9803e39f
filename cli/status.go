package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/client-go/rest"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/status"
)

// statusFlags holds the flags of `skein status`.
type statusFlags struct {
	ownPeerFlags

	form  output
	watch bool
	logs  bool
}

func newStatus(c Config) *cobra.Command {
	var f statusFlags
	cmd := &cobra.Command{
		Use:   "status [PEER]",
		Short: "Show the cluster's health, which peers have problems, and what to do",
		Long: "status shows the cluster's peers, or the details of one. It needs no quorum: if this machine's " +
			"peer does not respond, it asks the other peers, and asks the guard for the reason. It exits with code 1 if something is wrong.",
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return c.showStatus(cmd.Context(), f, strings.Join(args, ""))
		},
	}
	f.addFlag(cmd.Flags())
	f.form.addFlag(cmd.Flags())
	cmd.Flags().BoolVarP(&f.watch, "watch", "w", false, "print the status again whenever it changes")
	cmd.Flags().BoolVar(&f.logs, "logs", false, "add the last errors and warnings from the log of this machine's peer")
	return cmd
}

// showStatus writes the status of the mesh, or of the peer of that name.
func (c Config) showStatus(ctx context.Context, f statusFlags, peer string) error {
	if err := f.form.checkFormat(); err != nil {
		return err
	}
	local, err := f.findLocalPeer()
	if err != nil {
		return err
	}
	if f.logs && f.form.format != "" {
		return hint.Add(errors.New("--logs prints text and cannot be used with --output"), "leave out one of them")
	}
	if f.logs && (local == nil || peer != "" && peer != local.Name) {
		return hint.Add(errors.New("logs: they are on the peer's own machine"), "run `skein status --logs` there, as root")
	}
	cfg, err := c.clientConfig()
	if err != nil {
		return err
	}
	if local != nil && leadsTo(cfg, local) {
		if err := local.checkMember(); err != nil {
			return err
		}
	}
	v := statusView{flags: f, peer: peer, local: local, config: c}
	if f.watch {
		return c.watchStatus(ctx, cfg, v)
	}
	m, err := collectStatus(ctx, cfg, local)
	if err != nil {
		return err
	}
	text, healthy, err := v.renderStatus(m, time.Now())
	if err != nil {
		return err
	}
	if _, err := c.Streams.Out.Write(text); err != nil {
		return err
	}
	if !healthy {
		return exitCode(1) // what is wrong is told
	}
	return nil
}

// watchPause is the interval of `skein status --watch`.
const watchPause = time.Second

// watchStatus shows the status each time that more than ages have changed, until
// ctx ends.
func (c Config) watchStatus(ctx context.Context, cfg *rest.Config, v statusView) error {
	var last []byte
	for {
		m, err := collectStatus(ctx, cfg, v.local)
		if err != nil {
			m = &status.Mesh{Outlook: err.Error()}
		}
		ageless, _, err := v.renderStatus(m, time.Time{})
		if err != nil {
			return err
		}
		if ctx.Err() != nil {
			return nil //nolint:nilerr // the user has ended the watch
		}
		if !bytes.Equal(ageless, last) {
			text, _, err := v.renderStatus(m, time.Now())
			if err != nil {
				return err
			}
			if len(last) > 0 && v.flags.form.format == "" {
				text = append([]byte("\n"+time.Now().Format(time.TimeOnly)+" "), text...)
			}
			if _, err := c.Streams.Out.Write(text); err != nil {
				return err
			}
			last = ageless
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(watchPause):
		}
	}
}

// statusView renders the part of a status that the flags ask for.
type statusView struct {
	flags  statusFlags
	peer   string     // empty: the whole mesh
	local  *localPeer // may be nil
	config Config
}

// renderStatus returns the view of m, and whether all that it shows is well. For text it escapes the fields of m in place.
func (v statusView) renderStatus(m *status.Mesh, now time.Time) (text []byte, healthy bool, err error) {
	var out bytes.Buffer
	healthy = m.Healthy
	var result any = m
	show := func() error { return printMesh(&out, m, now) }
	if v.peer != "" {
		p := findPeer(m, func(p status.Peer) bool { return p.Name == v.peer })
		if p == nil {
			return nil, false, hint.Add(fmt.Errorf("peer %s: the cluster has no such peer", v.peer), "`skein status` lists them")
		}
		healthy, result = len(p.Troubles) == 0, p
		show = func() error { return printPeer(&out, m, *p, now) }
	}
	if v.flags.form.format != "" {
		err := v.flags.form.writeResult(&out, result, nil)
		return out.Bytes(), healthy, err
	}
	escapeFields(m) // workers say themselves which version they run, and how their nodes are
	if err := show(); err != nil {
		return nil, false, err
	}
	if v.flags.logs {
		if err := printLog(&out, v.local); err != nil {
			return nil, false, err
		}
	}
	return []byte(escapeText(v.config.spellCommands(out.String()))), healthy, nil
}
