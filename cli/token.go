package cli

import (
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/printers"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/identity"
)

func newToken(c Config) *cobra.Command {
	cmd := &cobra.Command{Use: "token", Short: "Create, list and revoke join tokens"}
	cmd.AddCommand(newTokenCreate(c), newTokenList(c), newTokenRevoke(c))
	return cmd
}

func newTokenCreate(c Config) *cobra.Command {
	ttl, uses, quiet, worker, witness := lifetime(day), 1, false, false, false
	cmd := &cobra.Command{
		Use:   "create",
		Short: "Create a join token and print it",
		Long: "create prints a new token that lets a machine join the cluster. The token is shown only once: " +
			"the cluster stores only its hash. Anyone who has it can become a full peer, with all keys of the cluster: treat it like a root password. " +
			"With --worker the machine becomes a worker, which runs pods and gets no key: for machines that you do not trust with the cluster.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			good := time.Duration(ttl)
			if good < time.Second {
				return hint.Add(fmt.Errorf("ttl %v: a token must be valid for at least a second", good), "every token expires; --ttl 1h is enough to join a machine")
			}
			if uses < 1 {
				return fmt.Errorf("uses %d: a token must admit at least one machine", uses)
			}
			ask := meshRequest{
				verb: "POST", path: identity.TokensPath, what: "make token",
				query: map[string]string{"ttl": good.String(), "uses": strconv.Itoa(uses)},
			}
			one, many := "one machine", "machines"
			if worker {
				ask.query["worker"], one, many = "true", "one worker", "workers"
			}
			if witness {
				ask.query["witness"], one, many = "true", "one witness", "witnesses"
			}
			if !quiet {
				ask.done = fmt.Sprintf("created a join token for %d %s, valid for %s,", uses, many, &ttl)
				if uses == 1 {
					ask.done = fmt.Sprintf("created a join token for %s, valid for %s,", one, &ttl)
				}
			}
			var reply identity.NewTokenReply
			if err := c.askMesh(cmd.Context(), ask, &reply); err != nil {
				return err
			}
			if _, err := fmt.Fprintln(c.Streams.Out, reply.Token); err != nil || quiet {
				return err
			}
			return c.sayHowToJoin(reply, witness)
		},
	}
	cmd.Flags().Var(&ttl, "ttl", "how long the token is valid")
	cmd.Flags().IntVar(&uses, "uses", uses, "how many machines may join with it")
	cmd.Flags().BoolVar(&worker, "worker", false, "machines that join with it become workers: they run pods, and get no key of the cluster")
	cmd.Flags().BoolVar(&witness, "witness", false, "the token is for skein witness: a machine that only votes")
	cmd.MarkFlagsMutuallyExclusive("worker", "witness")
	cmd.Flags().BoolVarP(&quiet, "quiet", "q", false, "print the token and nothing else")
	return cmd
}

// sayHowToJoin prints the command for the next machine. The token is in it only where
// both streams are a terminal: a secret that was sent to a file must not appear in a
// log.
func (c Config) sayHowToJoin(made identity.NewTokenReply, witness bool) error {
	address := made.Address
	if host, port, err := net.SplitHostPort(address); err == nil && port == strconv.Itoa(defaultPort) {
		address = host
	}
	how := "--token-file FILE"
	if printers.IsTerminal(c.Streams.Out) && printers.IsTerminal(c.Streams.ErrOut) {
		how = "--token " + made.Token
	}
	text := "on the next machine, as root:\n  skein join %s %s --detach\n"
	if witness {
		text = "on a third machine:\n  skein witness %s %s\n"
	}
	_, err := fmt.Fprintf(c.Streams.ErrOut, text, address, how)
	return err
}

// tokenRow is one line of `skein token list`, without the secret.
type tokenRow struct {
	ID      string    `json:"id"`
	Expires time.Time `json:"expires"`
	Expired bool      `json:"expired"`
	// Uses is the number of machines that may join with the token, Joined lists those
	// that did.
	Uses   int      `json:"uses"`
	Joined []string `json:"joined"`
	// Worker says that they join as workers.
	Worker bool `json:"worker,omitempty"`
	// Witness says that the token admits a witness.
	Witness bool `json:"witness,omitempty"`
}

func newTokenList(c Config) *cobra.Command {
	var out output
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the join tokens and who has joined with them",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := out.checkFormat(); err != nil {
				return err
			}
			var list identity.TokenList
			if err := c.askMesh(cmd.Context(), meshRequest{verb: "GET", path: identity.TokensPath, what: "list tokens"}, &list); err != nil {
				return err
			}
			rows := tokenRows(list, time.Now())
			return out.writeResult(c.Streams.Out, rows, func(w io.Writer) {
				escapeFields(rows)
				_, _ = fmt.Fprintln(w, "ID\tEXPIRES\tUSES\tJOINED")
				for _, r := range rows {
					expires := r.Expires.Format(time.RFC3339)
					if r.Expired {
						expires += " (expired)"
					}
					uses := fmt.Sprintf("%d/%d", len(r.Joined), r.Uses)
					if r.Worker {
						uses += " workers"
					}
					if r.Witness {
						uses += " witness"
					}
					_, _ = fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", r.ID, expires, uses, strings.Join(r.Joined, ","))
				}
			})
		},
	}
	out.addFlag(cmd.Flags())
	return cmd
}

func tokenRows(list identity.TokenList, now time.Time) []tokenRow {
	rows := []tokenRow{}
	for _, t := range list.Tokens {
		row := tokenRow{ID: t.ID, Expires: t.Expires, Expired: t.Expired(now), Uses: t.Uses, Joined: []string{}, Worker: t.Worker, Witness: t.Witness}
		for _, j := range t.Joined {
			row.Joined = append(row.Joined, string(j.Name))
		}
		rows = append(rows, row)
	}
	return rows
}

func newTokenRevoke(c Config) *cobra.Command {
	return &cobra.Command{
		Use:   "revoke ID",
		Short: "Revoke a join token",
		Long:  "revoke invalidates a token. Machines that have joined with it stay in the cluster and keep their keys.",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			id := args[0]
			if t, err := identity.ParseToken(id); err == nil {
				id = t.ID // the whole token is taken too
			}
			var list identity.TokenList
			return c.askMesh(cmd.Context(), meshRequest{
				verb: "DELETE", path: identity.TokensPath, query: map[string]string{"id": id},
				what: "token " + id, hint: "`skein token list` lists the tokens", done: "revoked join token " + id,
			}, &list)
		},
	}
}
