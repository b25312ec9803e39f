package cli

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/rotation"
	"skein.dev/skein/api/sleep"
)

// newCA makes the verbs for the mesh's certificate authorities.
func newCA(c Config) *cobra.Command {
	cmd := &cobra.Command{
		Use: "ca", Short: "Show and rotate the certificate authorities (CAs), or all keys after a compromise",
		Long: "The cluster signs all certificates with its own CAs, whose keys every full peer has. " +
			"Peers automatically renew their certificates and the administrator's kubeconfig on their machines.",
	}
	cmd.AddCommand(newCAStatus(c), newCARotate(c))
	return cmd
}

func newCAStatus(c Config) *cobra.Command {
	var out output
	cmd := &cobra.Command{
		Use: "status", Short: "Show the CAs, the certificates of the responding peer, and when they expire", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := out.checkFormat(); err != nil {
				return err
			}
			s, err := c.askRotation(cmd.Context(), "GET", "")
			if err != nil {
				return err
			}
			return c.printAuthorities(out, s)
		},
	}
	out.addFlag(cmd.Flags())
	return cmd
}

func newCARotate(c Config) *cobra.Command {
	var now, finish bool
	var out output
	cmd := &cobra.Command{
		Use: "rotate", Short: "Rotate the CAs and the gossip key", Args: cobra.NoArgs,
		Long: "rotate creates new CAs, which sign all new certificates. The old CAs stay trusted for 90 days, or until --finish, " +
			"so that users have time to get new kubeconfigs. An offline peer catches up when it returns.\n\n" +
			"After a compromise, --now replaces every key and stops trusting the old ones immediately: CAs, the peers' own keys, gossip, " +
			"service account tokens and sealed Secrets. Join tokens are revoked, and a witness is removed. All kubeconfigs become invalid, except those that " +
			"the peers keep on their own machines; pods get new tokens and read them within a minute or two. " +
			"Remove a stolen machine first: `skein remove NAME`.\n\n" +
			"If the command is interrupted, the rotation continues; run it again to see the progress.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := out.checkFormat(); err != nil {
				return err
			}
			if now && finish {
				return hint.Add(errors.New("--now and --finish exclude each other"), "use --now after a compromise; it also finishes a rotation in progress")
			}
			s, err := c.rotateAuthorities(cmd.Context(), now, finish)
			if err != nil || s == nil {
				return err
			}
			return c.printAuthorities(out, s)
		},
	}
	cmd.Flags().BoolVar(&now, "now", false, "after a compromise: replace every key and stop trusting the old ones")
	cmd.Flags().BoolVar(&finish, "finish", false, "finish the rotation in progress: stop trusting the old CAs")
	out.addFlag(cmd.Flags())
	return cmd
}

// rotateAuthorities begins a rotation, or finishes it, and waits until the mesh has followed. The
// status is nil if the kubeconfig in use has become worthless by it.
func (c Config) rotateAuthorities(ctx context.Context, now, finish bool) (*rotation.Status, error) {
	verb, theft, until, done := "POST", "", rotation.Sign, "rotated the CAs"
	switch {
	case finish:
		verb, until, done = "PUT", rotation.Done, "retired the old CAs"
	case now:
		s, err := c.askRotation(ctx, "GET", "")
		if err == nil && s.UnderWay() && !s.Theft { // its new keys may be stolen as well
			s, err = c.rotateAuthorities(ctx, false, true)
		}
		if err != nil || s == nil {
			return nil, err
		}
		theft, until, done = "true", rotation.Done, "replaced all keys"
	}
	if _, err := c.askRotation(ctx, verb, theft); err != nil {
		return nil, err
	}
	s, err := c.waitForRotation(ctx, until)
	if err != nil {
		return nil, err
	}
	say := c.stepPrinter()
	say(done)
	if s != nil && len(s.Away) > 0 {
		say(strings.Join(s.Away, ", ") + ": offline, will catch up on return")
	}
	if until == rotation.Done {
		say("earlier kubeconfigs and join tokens are now invalid: create new ones with `skein kubeconfig` and `skein token create` on a peer")
	} else if s != nil {
		say("earlier kubeconfigs are valid until " + s.Until.Format(time.DateOnly) + ": `skein kubeconfig` creates new ones")
	}
	return s, nil
}

// The waits for a rotation.
const (
	rotationLook = 200 * time.Millisecond
	// rotationWithin bounds the wait for the next step: the mesh goes on without this command.
	rotationWithin = time.Minute
	// worthlessAfter is how long a kubeconfig is refused before it is given up: the peer
	// may be about to write another.
	worthlessAfter = 3 * time.Second
)

// waitForRotation waits until the peers that run have done a step. It returns nil if the
// kubeconfig in use has become worthless over it.
func (c Config) waitForRotation(ctx context.Context, step string) (*rotation.Status, error) {
	const goesOn = "the rotation continues in the background: `skein ca status` shows the progress"
	last, since, good, said := &rotation.Status{}, time.Now(), time.Now(), time.Now()
	for {
		c.target.reloadKubeconfig() // the peer writes its own anew
		s, err := c.askRotation(ctx, "GET", "")
		if err == nil && (s.Step == step || s.Step == rotation.Done) && len(s.Behind) == 0 {
			return s, nil
		}
		if err == nil && s.Step != last.Step {
			last, since = s, time.Now()
		}
		if err == nil && time.Since(said) >= progressEvery {
			c.stepPrinter()(fmt.Sprintf("%s; waiting for %s", s, cmp.Or(strings.Join(s.Behind, ", "), "the next step")))
			said = time.Now()
		}
		if !isWorthless(err) {
			good = time.Now()
		} else if time.Since(good) > worthlessAfter {
			return nil, nil //nolint:nilnil // documented
		}
		if time.Since(since) > rotationWithin {
			if err == nil {
				err = fmt.Errorf("%s, but not all peers have caught up: %s", s, strings.Join(s.Behind, ", "))
			}
			return nil, hint.Add(err, goesOn)
		}
		if err := sleep.For(ctx, rotationLook); err != nil {
			return nil, hint.Add(errors.New("interrupted"), goesOn)
		}
	}
}

// isWorthless reports whether a request failed because the client or the server trusts only the
// old authorities.
func isWorthless(err error) bool {
	_, foreign := errors.AsType[x509.UnknownAuthorityError](err)
	return foreign || apierrors.IsUnauthorized(err)
}

// askRotation sends a request to a peer and returns the state of the authorities then.
func (c Config) askRotation(ctx context.Context, verb, theft string) (*rotation.Status, error) {
	s := &rotation.Status{}
	return s, c.askMesh(ctx, meshRequest{verb: verb, path: rotation.Path, query: map[string]string{"theft": theft}, what: "authorities"}, s)
}

func (c Config) printAuthorities(out output, s *rotation.Status) error {
	return out.writeResult(c.Streams.Out, s, func(w io.Writer) {
		escapeFields(s)
		_, _ = fmt.Fprintln(w, "AUTHORITY\tEXPIRES\tUSE\tID")
		for _, a := range s.Authorities {
			use := "trusted"
			if a.Signs {
				use = "signs"
			}
			_, _ = fmt.Fprintf(w, "%s\t%s\t%s\t%.16s\n", a.Name, a.Expires.Format(time.DateOnly), use, a.ID)
		}
		_, _ = fmt.Fprintf(w, "\nCERTIFICATE OF %s\tEXPIRES\n", strings.ToUpper(s.Answered))
		for _, own := range s.Certificates {
			_, _ = fmt.Fprintf(w, "%s\t%s\n", own.Use, own.Expires.Format(time.RFC3339))
		}
		lines := []string{s.String()}
		if len(s.Behind) > 0 {
			lines = append(lines, "not yet done by "+strings.Join(s.Behind, ", "))
		}
		if len(s.Away) > 0 {
			lines = append(lines, "offline, will catch up on return: "+strings.Join(s.Away, ", "))
		}
		_, _ = fmt.Fprintf(w, "\n%s\n", c.spellCommands(strings.Join(lines, "; ")))
	})
}
