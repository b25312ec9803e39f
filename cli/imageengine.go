//go:build linux && !clientonly

package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/docker/go-units"
	"github.com/spf13/cobra"
	"google.golang.org/grpc/grpclog"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/daemon"
	"skein.dev/skein/engine"
)

// openEngine opens the container engine of the peer that this machine is.
func (p *ownPeerFlags) openEngine(ctx context.Context) (*engine.Engine, error) {
	cfg, err := p.loadPeer()
	if err != nil {
		return nil, err
	}
	e, err := daemon.ContainerEngine(cfg)
	if err != nil {
		return nil, err
	}
	silenceGRPC()
	ctx, cancel := context.WithTimeout(ctx, engineWithin)
	defer cancel()
	if err = e.Probe(ctx); err == nil {
		return e, nil
	}
	if e.Embedded() {
		return nil, hint.Add(fmt.Errorf("the container engine of %s is not running: %w", cfg.Name, err), "`skein start --detach` starts it")
	}
	return nil, hint.Add(fmt.Errorf("the container engine at %s does not answer: %w", cfg.RuntimeEndpoint, err), "start it")
}

// silenceGRPC keeps gRPC from writing its own lines: its errors say the same.
func silenceGRPC() {
	grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, io.Discard))
}

// engineWithin bounds the first question to the container engine.
const engineWithin = 5 * time.Second

func newImageList(c Config) *cobra.Command {
	var at ownPeerFlags
	var out output
	cmd := &cobra.Command{
		Use: "list", Aliases: []string{"ls"},
		Short: "List the images on this machine",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := out.checkFormat(); err != nil {
				return err
			}
			e, err := at.openEngine(cmd.Context())
			if err != nil {
				return err
			}
			var images []engine.Image
			if err := c.showWait(cmd.Context(), "list images", func(ctx context.Context) (err error) {
				images, err = e.List(ctx)
				return err
			}); err != nil {
				return err
			}
			return out.writeResult(c.Streams.Out, images, func(w io.Writer) { writeImages(w, images) })
		},
	}
	at.addFlag(cmd.Flags())
	out.addFlag(cmd.Flags())
	return cmd
}

func writeImages(w io.Writer, images []engine.Image) {
	_, _ = fmt.Fprintln(w, "NAME\tID\tSIZE")
	for _, i := range images {
		id := strings.TrimPrefix(i.ID, "sha256:")
		names := strings.Join(i.Names, ",")
		if names == "" {
			names = "<none>"
		}
		_, _ = fmt.Fprintf(w, "%s\t%s\t%s\n", escapeField(names), id[:min(12, len(id))], units.HumanSize(float64(i.Size)))
	}
}

func newImagePull(c Config) *cobra.Command {
	var at ownPeerFlags
	cmd := &cobra.Command{
		Use:   "pull IMAGE...",
		Short: "Pull images from their registries to this machine",
		Args:  cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			e, err := at.openEngine(cmd.Context())
			if err != nil {
				return err
			}
			for _, name := range args {
				_, _ = fmt.Fprintf(c.Streams.ErrOut, "pulling %s\n", name)
				id, err := c.pullImage(cmd.Context(), e, name)
				if err != nil {
					return hintPull(err)
				}
				_, _ = fmt.Fprintln(c.Streams.Out, id)
			}
			return nil
		},
	}
	at.addFlag(cmd.Flags())
	return cmd
}

// pullImage returns the image's ID.
func (c Config) pullImage(ctx context.Context, e *engine.Engine, name string) (id string, _ error) {
	var m meter
	if !e.Embedded() {
		m.grace = time.Hour // it may not tell how far it is
	}
	err := c.followMeter(ctx, "pull "+name, &m, func(ctx context.Context) (err error) {
		id, err = e.Pull(ctx, name, func(p engine.Progress) {
			if m.bytes.Swap(p.Have) != p.Have {
				_, _ = fmt.Fprintf(c.Streams.ErrOut, "  %s of %s\n", units.HumanSize(float64(p.Have)), units.HumanSize(float64(p.Total)))
			}
		})
		return err
	})
	return id, err
}

func hintPull(err error) error {
	if errors.Is(err, engine.ErrNotServed) {
		return hint.Add(err, "check the name and tag; private images are pulled only for pods with imagePullSecrets")
	}
	return hint.Add(err, "if this machine cannot reach the registry, run `docker save IMAGE | skein image import -` on one that can")
}

func newImageRemove(c Config) *cobra.Command {
	var at ownPeerFlags
	cmd := &cobra.Command{
		Use: "rm IMAGE...", Aliases: []string{"remove", "delete"},
		Short: "Remove images from this machine, by name or ID",
		Args:  cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			e, err := at.openEngine(cmd.Context())
			if err != nil {
				return err
			}
			for _, name := range args {
				var removed engine.Image
				err := c.showWait(cmd.Context(), "remove "+name, func(ctx context.Context) (err error) {
					removed, err = e.Remove(ctx, name)
					return err
				})
				switch {
				case errors.Is(err, engine.ErrNoImage):
					return hint.Add(err, "`skein image list` shows those that this machine has, with their full names")
				case errors.Is(err, engine.ErrImageInUse):
					return hint.Add(err, "it can be removed once no container on this machine uses it")
				case err != nil:
					return err
				}
				_, _ = fmt.Fprintln(c.Streams.Out, strings.Join(append(removed.Names, removed.ID), "\n"))
			}
			return nil
		},
	}
	at.addFlag(cmd.Flags())
	return cmd
}

// findImporter returns the function that loads images on this machine alone.
func (p *ownPeerFlags) findImporter(ctx context.Context) (importer, error) {
	e, err := p.openEngine(ctx)
	if err != nil {
		return nil, err
	}
	return e.Import, nil
}
