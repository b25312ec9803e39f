//go:build linux && !clientonly

package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"skein.dev/skein/daemon"
)

func newPromote(c Config) *cobra.Command {
	return newClassChange(c, false, &cobra.Command{
		Use:   "promote --token-file FILE",
		Short: "Turn this worker into a full peer; its pods keep running",
		Long: "promote gives a worker the cluster's state and all its keys. It keeps its name, its Node and its pods. " +
			"It needs a token for full peers, from `skein token create` on one of them.",
	}, "%s is a full peer now: it has the cluster's state and all its keys")
}

func newDemote(c Config) *cobra.Command {
	return newClassChange(c, true, &cobra.Command{
		Use:   "demote --token-file FILE",
		Short: "Turn this full peer into a worker; its pods keep running",
		Long: "demote hands over the peer's roles in the cluster, and deletes the cluster's state and keys from this machine. " +
			"It keeps its name, its Node and its pods. It needs a worker token, from `skein token create --worker`.",
	}, "%s is a worker now: the cluster's state and keys are deleted here. Any earlier copy of them stays usable until `skein ca rotate --now`")
}

// newClassChange completes the command that makes a worker a full peer, or the other way round.
func newClassChange(c Config, worker bool, cmd *cobra.Command, done string) *cobra.Command {
	var at ownPeerFlags
	var given joinToken
	cmd.Args = cobra.NoArgs
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		cfg, err := at.loadPeer()
		if err != nil {
			return err
		}
		token, err := given.readToken(c.Streams.In)
		if err != nil {
			return err
		}
		if err := c.changeClass(cmd.Context(), cfg, token, worker); err != nil {
			return err
		}
		c.stepPrinter()(fmt.Sprintf(done, cfg.Name))
		return nil
	}
	at.addFlag(cmd.Flags())
	given.addFlags(cmd.Flags())
	return cmd
}

// changeClass stops the peer, has it become the other kind, and starts it: as what it was if that
// has failed.
func (c Config) changeClass(ctx context.Context, cfg daemon.Config, token string, worker bool) error {
	ctx, stop := untilHangup(ctx)
	defer stop()
	say := c.stepPrinter()
	change, err := daemon.BeginClassChange(ctx, cfg, token, worker, say)
	if err != nil {
		return err
	}
	say(fmt.Sprintf("%s stops for a moment; its containers keep running", cfg.Name))
	if err = c.stopPeer(ctx, cfg, false); err == nil {
		err = change.Run(ctx, time.Now())
	}
	if err = errors.Join(err, change.Close()); err != nil {
		err = fmt.Errorf("%s is unchanged: %w", cfg.Name, err)
	}
	return errors.Join(err, c.startAgain(context.WithoutCancel(ctx), cfg.DataDir))
}

// startAgain does what `skein start --detach` does.
func (c Config) startAgain(ctx context.Context, dataDir string) error {
	start := newStart(c)
	start.SetContext(ctx)
	if err := start.ParseFlags([]string{"--detach", "--data-dir", dataDir}); err != nil {
		return fmt.Errorf("start the peer: %w", err)
	}
	return start.RunE(start, nil)
}
