package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"filippo.io/age"
	"github.com/docker/go-units"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"skein.dev/skein/api/atomicfile"
	"skein.dev/skein/api/hint"
	"skein.dev/skein/backup"
	"skein.dev/skein/internal/backupfile"
	"skein.dev/skein/internal/userfile"
)

func newSnapshot(c Config) *cobra.Command {
	cmd := &cobra.Command{Use: "snapshot", Short: "Back up the cluster, and restore it or single objects"}
	cmd.AddCommand(newSnapshotKey(c), newSnapshotSave(c), newSnapshotSchedule(c), newSnapshotList(c), newSnapshotShow(c),
		newSnapshotDiff(c), newSnapshotUndo(c), onMachine(newSnapshotRestore(c)))
	return cmd
}

// snapshotKey holds the flags that say with which key a backup is sealed and opened.
type snapshotKey struct{ file, recipient, endpoint string }

func (k *snapshotKey) addFlag(fs *pflag.FlagSet) {
	fs.StringVar(&k.file, "key-file", "", "file with the key from 'skein snapshot key'")
}

// addReadFlags adds the flags of commands that read backups.
func (k *snapshotKey) addReadFlags(fs *pflag.FlagSet) {
	k.addFlag(fs)
	addEndpointFlag(fs, &k.endpoint)
}

func addEndpointFlag(fs *pflag.FlagSet, endpoint *string) {
	fs.StringVar(endpoint, "endpoint", "", "URL of the S3 service for s3://BUCKET/PREFIX, if it is not Amazon's")
}

// readIdentities returns the keys in the file, which open what was sealed for them.
func (k *snapshotKey) readIdentities() ([]age.Identity, error) {
	if k.file == "" {
		return nil, hint.Add(errors.New("--key-file: a backup can only be opened with the key that it was encrypted for"), "use the key that `skein snapshot key` created")
	}
	text, err := userfile.Read(k.file)
	if err != nil {
		return nil, fmt.Errorf("read key: %w", err)
	}
	var trimmed strings.Builder // mails and password managers indent and pad
	for line := range strings.Lines(string(text)) {
		trimmed.WriteString(strings.Trim(line, " \t\r\n\u00a0\"'") + "\n")
	}
	ids, err := age.ParseIdentities(strings.NewReader(trimmed.String()))
	if err != nil {
		return nil, hint.Add(fmt.Errorf("read key from %s: %w", k.file, err), "the file needs the line AGE-SECRET-KEY-1... that `skein snapshot key` printed; a new key cannot open earlier backups")
	}
	return ids, nil
}

// findRecipient returns for whom a backup is to be sealed.
func (k *snapshotKey) findRecipient() (age.Recipient, error) {
	if k.recipient != "" {
		r, err := age.ParseX25519Recipient(k.recipient)
		if err != nil {
			return nil, hint.Add(fmt.Errorf("--recipient: %w", err), "use the value that starts with age1 on the line `# public key:` of the key file")
		}
		return r, nil
	}
	if k.file == "" {
		return nil, hint.Add(errors.New("a backup contains all keys of the cluster and must be encrypted: specify a key with --recipient or --key-file"),
			"`(umask 077; skein snapshot key > backup.key)` creates one; store it separately from the backups")
	}
	ids, err := k.readIdentities()
	if err != nil {
		return nil, err
	}
	for _, id := range ids {
		if x, ok := id.(*age.X25519Identity); ok {
			return x.Recipient(), nil
		}
	}
	return nil, fmt.Errorf("%s contains no key from `skein snapshot key`", k.file)
}

func newSnapshotKey(c Config) *cobra.Command {
	return &cobra.Command{
		Use:   "key",
		Short: "Create a backup key and print it",
		Long: "key creates a key for encrypting and decrypting backups, and prints it with its public key. " +
			"The public key is enough to make backups. They cannot be restored without the private key: store it separately.",
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			id, err := age.GenerateX25519Identity()
			if err != nil {
				return fmt.Errorf("make key: %w", err)
			}
			_, err = fmt.Fprintf(c.Streams.Out, "# public key: %s\n%s\n", id.Recipient(), id)
			return err
		},
	}
}

func newSnapshotSave(c Config) *cobra.Command {
	var key snapshotKey
	cmd := &cobra.Command{
		Use:   "save FILE",
		Short: "Write a backup of the cluster as it is now",
		Long: "save writes all objects and keys of the cluster to an encrypted file; - is standard output. The cluster " +
			"keeps working meanwhile. Volume data and images are not included. It overwrites an older backup, but no other file.",
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			to, err := key.findRecipient()
			if err != nil {
				return err
			}
			if (backup.Target{Location: args[0]}).Shared() {
				return hint.Add(fmt.Errorf("%s: save writes only files", args[0]), "`skein snapshot schedule --to s3://BUCKET/PREFIX` makes backups in a bucket, the first at once")
			}
			if err := checkReplaceable(args[0], &key); err != nil {
				return hint.Add(err, "name a new file, or - for the standard output")
			}
			cfg, err := c.clientConfig()
			if err != nil {
				return err
			}
			return c.writeFile(args[0], func(w io.Writer) error {
				return c.showProgress(cmd.Context(), "fetch the backup", func(ctx context.Context, moved io.Writer) error {
					return backup.Seal(w, to, func(w io.Writer) error { return backupfile.Fetch(ctx, cfg, io.MultiWriter(w, moved)) })
				})
			})
		},
	}
	key.addFlag(cmd.Flags())
	cmd.Flags().StringVar(&key.recipient, "recipient", "", "public key to encrypt the backup for, instead of --key-file")
	return cmd
}

// writeFile has write write a file that is there whole or not at all; path may be - for the
// standard output.
func (c Config) writeFile(path string, write func(io.Writer) error) error {
	if path == "-" {
		return write(c.Streams.Out)
	}
	if err := atomicfile.WriteSyncedFrom(path, 0o600, write); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	c.stepPrinter()("wrote " + path)
	return nil
}

// openBackup opens the backup at path: a file, - for the standard input, or an object as
// s3://BUCKET/PREFIX/NAME. What it returns reads the state that follows the head, and fails
// at its end if the backup was changed or cut off.
func (c Config) openBackup(ctx context.Context, path string, key *snapshotKey) (*backupfile.Head, io.Reader, error) {
	ids, err := key.readIdentities()
	if err != nil {
		return nil, nil, err
	}
	in, err := c.readSealed(ctx, path, key.endpoint)
	if err != nil {
		return nil, nil, fmt.Errorf("read the backup: %w", err)
	}
	unsealed, err := backup.Unseal(in, ids...)
	if errors.Is(err, backup.ErrOtherKey) {
		return nil, nil, fmt.Errorf("%s was encrypted for a different key than the one in %s", path, key.file)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("open the backup %s: %w", path, err)
	}
	return backupfile.Read(unsealed)
}

// readSealed returns a reader of the backup at path, which ends with the process: it reads once.
func (c Config) readSealed(ctx context.Context, path, endpoint string) (io.Reader, error) {
	t := backup.Target{Location: path, Endpoint: endpoint}
	if path == "-" {
		return c.Streams.In, nil
	}
	if !t.Shared() {
		return os.Open(path)
	}
	end := strings.LastIndexByte(path, '/')
	t.Location = path[:end]
	if err := t.FindStore(); err != nil {
		return nil, err
	}
	place, err := t.Open()
	if err != nil {
		return nil, err
	}
	var sealed bytes.Buffer // it is smaller than the state, which its readers hold in memory
	err = c.showProgress(ctx, "fetch "+path, func(ctx context.Context, moved io.Writer) error {
		r, err := place.Open(ctx, path[end+1:])
		if err != nil {
			return err
		}
		defer r.Close()
		_, err = sealed.ReadFrom(io.TeeReader(r, moved))
		return err
	})
	return &sealed, err
}

// snapshotInfo describes a backup, for `skein snapshot show`; its JSON form is a promise.
type snapshotInfo struct {
	Cluster string    `json:"cluster"`
	Created time.Time `json:"created"`
	Version string    `json:"version"`
	Peers   []string  `json:"peers"`
	// Bytes is the size of the state.
	Bytes int64 `json:"bytes"`
}

func newSnapshotShow(c Config) *cobra.Command {
	var key snapshotKey
	var out output
	cmd := &cobra.Command{
		Use:   "show FILE",
		Short: "Show what a backup contains, and verify it",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := out.checkFormat(); err != nil {
				return err
			}
			b, state, err := c.openBackup(cmd.Context(), args[0], &key)
			if err != nil {
				return err
			}
			info := snapshotInfo{Cluster: b.Keys.Cluster.ID, Created: b.Created, Version: b.Version, Peers: b.Peers}
			if info.Bytes, err = io.Copy(io.Discard, state); err != nil {
				return fmt.Errorf("the backup %s is damaged: %w", args[0], err)
			}
			return writeEscaped(c.Streams.Out, &out, info, func(w io.Writer) {
				_, _ = fmt.Fprintf(w, "CLUSTER\tCREATED\tVERSION\tPEERS\tSIZE\t\n%.8s\t%s\t%s\t%s\t%s\t\n",
					escapeControls(info.Cluster), info.Created.Format(time.RFC3339), escapeControls(info.Version),
					escapeControls(strings.Join(info.Peers, ",")), units.HumanSize(float64(info.Bytes)))
			})
		},
	}
	key.addReadFlags(cmd.Flags())
	out.addFlag(cmd.Flags())
	return cmd
}
