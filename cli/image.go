package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"skein.dev/skein/api/hint"
)

func newImage(c Config) *cobra.Command {
	cmd := &cobra.Command{Use: "image", Short: "Import images into the cluster, and manage this machine's images"}
	cmd.AddCommand(newImageImport(c), newImageList(c), newImagePull(c), newImageRemove(c))
	return cmd
}

// importer loads the images of a tar file and returns their names.
type importer = func(context.Context, io.Reader) ([]string, error)

func newImageImport(c Config) *cobra.Command {
	var at ownPeerFlags
	var here bool
	cmd := &cobra.Command{
		Use:   "import FILE...",
		Short: "Import images from tar files on all machines of the cluster",
		Long: "import loads images from tar files (OCI layouts or the output of `docker save`; - reads standard input) " +
			"on every node of the cluster, so that pods find them wherever they run. A node that is offline, or joins later, " +
			"gets them from the others when one of its pods needs them.",
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			load := c.importOnMesh
			if here || cmd.Flags().Changed("data-dir") {
				local, err := at.findImporter(cmd.Context())
				if err != nil {
					return err
				}
				load = c.addProgress(local)
			}
			return c.importFiles(cmd.Context(), args, load)
		},
	}
	at.addFlag(cmd.Flags())
	cmd.Flags().BoolVar(&here, "here", false, "load the images only on this machine, without using the API; implied by --data-dir")
	return cmd
}

// addProgress returns load with lines of progress, and an end when it stalls.
func (c Config) addProgress(load importer) importer {
	return func(ctx context.Context, images io.Reader) (names []string, _ error) {
		err := c.showProgress(ctx, "import images", func(ctx context.Context, moved io.Writer) (err error) {
			names, err = load(ctx, io.TeeReader(images, moved))
			return err
		})
		return names, err
	}
}

// importFiles loads each file and prints the names of its images.
func (c Config) importFiles(ctx context.Context, files []string, load importer) error {
	for _, path := range files {
		names, err := c.importFile(ctx, path, load)
		for _, name := range names {
			_, _ = fmt.Fprintln(c.Streams.Out, name)
			if strings.HasSuffix(name, ":latest") {
				_, _ = fmt.Fprintln(c.Streams.ErrOut, "hint: with the tag latest, pods still pull from a registry unless they set imagePullPolicy: IfNotPresent; use another tag")
			}
		}
		if err != nil {
			return err
		}
		if len(names) == 0 {
			c.stepPrinter()("warning: " + path + " has no named image, so no pod can refer to it: save it by NAME:TAG, not by its ID")
		}
	}
	return nil
}

func (c Config) importFile(ctx context.Context, path string, load importer) ([]string, error) {
	in, origin := c.Streams.In, "the standard input"
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return nil, fmt.Errorf("import images: %w", err)
		}
		defer func() { _ = f.Close() }() // only read
		if info, err := f.Stat(); err == nil && info.IsDir() {
			return nil, hint.Add(fmt.Errorf("read images from %s: it is a directory", path), "for an OCI layout: `tar -C DIRECTORY -c . | skein image import -`")
		}
		in, origin = f, path
	}
	plain, err := unpackArchive(in)
	if err != nil {
		return nil, fmt.Errorf("read images from %s: %w", origin, err)
	}
	archive := &archiveReader{r: plain}
	names, err := load(ctx, archive)
	if damage := archive.damage.Load(); err != nil && damage != nil {
		err = fmt.Errorf("read images from %s: it is truncated or corrupt: %w", origin, *damage)
	}
	return names, err
}
