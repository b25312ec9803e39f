package cli

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"strings"
	"time"

	"github.com/spf13/cobra"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"k8s.io/client-go/util/keyutil"

	"skein.dev/skein/api/clusterset"
	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/status"
)

const usersUsage = "let that cluster request certificates for its users; here they get the roles bound to them and those of all authenticated users"

// newLink makes the verbs that link this mesh to others.
func newLink(c Config) *cobra.Command {
	cmd := &cobra.Command{Use: "link", Short: "Link this cluster to others, to share Services and spread Deployments"}
	cmd.AddCommand(newLinkToken(c), newLinkAdd(c), newLinkList(c), newLinkRemove(c), newLinkResume(c))
	return cmd
}

// postJSON returns a request with v as its body.
func postJSON(path string, v any, what string) meshRequest {
	raw, _ := json.Marshal(v) // ours have no value that JSON cannot have
	return meshRequest{verb: "POST", path: path, body: bytes.NewReader(raw), what: what}
}

func newLinkToken(c Config) *cobra.Command {
	var pods, addresses []string
	ttl, users := lifetime(time.Hour), false
	cmd := &cobra.Command{
		Use: "token NAME --pods RANGE", Short: "Create a token that lets the cluster NAME link to this one", Args: cobra.ExactArgs(1),
		Long: "token prints a token for one link. The cluster that uses it is called NAME from then on, and this cluster routes the --pods ranges to it. " +
			"It can reach the Services that are exported here, and export its own. Create the token in the cluster whose peers the other one can connect to.",
		RunE: func(cmd *cobra.Command, args []string) error {
			invitation, err := parseInvitation(pods, addresses)
			if err != nil {
				return err
			}
			invitation.Name, invitation.TTL, invitation.Users = args[0], time.Duration(ttl), users
			var made clusterset.Token
			if err := c.askMesh(cmd.Context(), postJSON(clusterset.TokenPath, invitation, "make token"), &made); err != nil {
				return err
			}
			if _, err := fmt.Fprintln(c.Streams.Out, made.Token); err != nil {
				return err
			}
			_, err = fmt.Fprintf(c.Streams.ErrOut, "within %s, in the cluster %s, with a name for this one:\n  skein link add NAME --token-file FILE\n", &ttl, args[0])
			return err
		},
	}
	cmd.Flags().StringSliceVar(&pods, "pods", nil, "the other cluster's pod CIDRs (its --cluster-cidr); they must not overlap this cluster's")
	cmd.Flags().StringSliceVar(&addresses, "address", nil, "IP or IP:PORT at which the other cluster reaches a full peer of this one, if the peers are behind NAT")
	cmd.Flags().Var(&ttl, "ttl", "how long the token is valid")
	cmd.Flags().BoolVar(&users, "users", false, usersUsage)
	return cmd
}

func parsePodRanges(pods []string) (ranges []netip.Prefix, _ error) {
	if len(pods) == 0 {
		return nil, hint.Add(errors.New("--pods is needed"), "it is the other cluster's --cluster-cidr, as --pods 10.245.0.0/16")
	}
	for _, text := range pods {
		p, err := netip.ParsePrefix(text)
		if err != nil {
			return nil, fmt.Errorf("pods %q: want a range like 10.245.0.0/16", text)
		}
		ranges = append(ranges, p)
	}
	return ranges, nil
}

func parseInvitation(pods, addresses []string) (i clusterset.Invitation, err error) {
	if i.Pods, err = parsePodRanges(pods); err != nil {
		return i, err
	}
	for _, text := range addresses {
		at, err := netip.ParseAddrPort(text)
		if a, plain := netip.ParseAddr(text); plain == nil {
			at, err = netip.AddrPortFrom(a, defaultPort), nil
		}
		if err != nil {
			return i, fmt.Errorf("address %q: want an IP address, with or without a port", text)
		}
		i.Addresses = append(i.Addresses, at)
	}
	return i, nil
}

func newLinkAdd(c Config) *cobra.Command {
	var token joinToken
	var users bool
	var pods []string
	cmd := &cobra.Command{
		Use: "add NAME --token-file FILE", Short: "Link this cluster to the one that created the token, and call that cluster NAME", Args: cobra.ExactArgs(1),
		Long: "add links two clusters in both directions. With three or more, link each pair: traffic does not pass through a third cluster.",
		RunE: func(cmd *cobra.Command, args []string) error {
			if token.text == "" && token.file == "" {
				return hint.Add(errors.New("a token is needed"), "create one with `skein link token` in the other cluster, and pass its file with --token-file")
			}
			text, err := token.readToken(c.Streams.In)
			if err != nil {
				return err
			}
			addition := clusterset.Addition{Name: args[0], Token: text, Users: users}
			if addition.Pods, err = parsePodRanges(pods); err != nil {
				return err
			}
			var links status.Links
			if err := c.askMesh(cmd.Context(), postJSON(clusterset.Path, addition, "add link"), &links); err != nil {
				return err
			}
			return (&output{}).writeResult(c.Streams.Out, links, func(w io.Writer) { printLinks(w, links, time.Now()) })
		},
	}
	cmd.Flags().StringSliceVar(&pods, "pods", []string{defaultPodRange}, "the other cluster's pod CIDRs (its --cluster-cidr); a token for other ranges is refused")
	cmd.Flags().StringVar(&token.text, "token", "", "the token itself; --token-file keeps it out of the shell's history")
	cmd.Flags().StringVar(&token.file, "token-file", "", "file with the token; - is the standard input")
	cmd.Flags().BoolVar(&users, "users", false, usersUsage)
	return cmd
}

func newLinkList(c Config) *cobra.Command {
	var out output
	cmd := &cobra.Command{
		Use: "list", Short: "List the linked clusters and their state", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := out.checkFormat(); err != nil {
				return err
			}
			var links status.Links
			if err := c.askMesh(cmd.Context(), meshRequest{verb: "GET", path: clusterset.Path, what: "list links"}, &links); err != nil {
				return err
			}
			return out.writeResult(c.Streams.Out, links, func(w io.Writer) { printLinks(w, links, time.Now()) })
		},
	}
	out.addFlag(cmd.Flags())
	return cmd
}

// printLinks writes a table of the links to a tabwriter, whose Flush tells of errors, and their troubles.
func printLinks(w io.Writer, all status.Links, now time.Time) {
	escapeFields(&all)
	_, _ = fmt.Fprintln(w, "LINK\tSTATE\tSINCE\tMACHINES\tPODS\tTHROUGH")
	for _, l := range all.Links {
		machines := "-"
		if l.Machines > 0 {
			machines = fmt.Sprintf("%d/%d", l.Alive, l.Machines)
		}
		var pods []string
		for _, p := range l.Pods {
			pods = append(pods, p.String())
		}
		_, _ = fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n", l.Name, l.State, formatAge(l.Since, now), machines, strings.Join(pods, ","), orDash(strings.Join(l.Gateways, ",")))
	}
	if all.Name != "" {
		_, _ = fmt.Fprintf(w, "this cluster is %s\n", all.Name)
	}
	for _, l := range all.Links {
		if t := l.Trouble; t != nil {
			_, _ = fmt.Fprintf(w, "\n%s: %s\n  > %s\n", l.Name, t.Message, t.Remedy)
		}
	}
}

func newLinkRemove(c Config) *cobra.Command {
	return &cobra.Command{
		Use: "remove NAME", Short: "Remove the link to a cluster, or revoke its token", Args: cobra.ExactArgs(1),
		Long: "remove closes this cluster's end of a link immediately; run it in the other cluster too. The copies of that cluster's Deployments stay " +
			"and take over its share, because they may be the only ones left. The certificates of its users and their role bindings stay too.",
		RunE: func(cmd *cobra.Command, args []string) error {
			r := meshRequest{
				verb: "DELETE", path: clusterset.Path, query: map[string]string{"name": args[0]},
				what: "remove link", hint: "`skein link list` lists the links", done: "removed the link " + args[0],
			}
			if err := c.askMesh(cmd.Context(), r, &status.Links{}); err != nil {
				return err
			}
			_, err := fmt.Fprintf(c.Streams.ErrOut, "its Deployments, if any, keep running here:\n  skein get deployments -A -l %s=%s\n", clusterset.OriginLabel, args[0])
			return err
		},
	}
}

func newLinkResume(c Config) *cobra.Command {
	return &cobra.Command{
		Use: "resume", Short: "Resume the links of a cluster that was restored from a backup", Args: cobra.NoArgs,
		Long: "resume makes a restored cluster take the place of the original. Make sure that the original is gone: linked clusters cannot tell the two apart. " +
			"Copies of Deployments that are not in the backup are deleted there.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.askMesh(cmd.Context(), meshRequest{verb: "POST", path: clusterset.ResumePath, what: "resume links", done: "resumed the links"}, &status.Links{})
		},
	}
}

// addLinkedContexts adds a context for each linked cluster, and one of this cluster's name. The key is made here.
// A cluster that gives no certificate is left out, with a warning.
func (c Config) addLinkedContexts(ctx context.Context, to *clientcmdapi.Config, mesh *status.Mesh, user userAccess) error {
	if mesh.Name == "" {
		return hint.Add(errors.New("kubeconfig: this cluster has no links"), "create a link with `skein link token`")
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return fmt.Errorf("make key: %w", err)
	}
	private, unwritten := keyutil.MarshalPrivateKeyToPEM(key)
	public, err := x509.MarshalPKIXPublicKey(key.Public())
	if err := cmp.Or(unwritten, err); err != nil {
		return fmt.Errorf("encode key: %w", err)
	}
	nameContext := func(cluster string) string {
		if to.Contexts[cluster] != nil { // a peer has the name
			return "link:" + cluster
		}
		return cluster
	}
	to.Contexts[nameContext(mesh.Name)] = to.Contexts[to.CurrentContext].DeepCopy()
	for _, l := range mesh.Links {
		var access clusterset.UserAccess
		request := clusterset.UserRequest{Link: l.Name, User: user.name, PublicKey: public, TTL: time.Duration(user.ttl)}
		if err := c.askMesh(ctx, postJSON(clusterset.UserPath, request, "certificate of "+l.Name), &access); err != nil {
			_, _ = fmt.Fprintf(c.Streams.ErrOut, "warning: no context for %s: %s\n", l.Name, escapeField(err.Error()))
			continue
		}
		name := nameContext(l.Name)
		to.Clusters[name] = &clientcmdapi.Cluster{Server: "https://" + access.Address.String(), CertificateAuthorityData: access.CA, TLSServerName: "kubernetes"}
		to.AuthInfos["link:"+l.Name] = &clientcmdapi.AuthInfo{ClientCertificateData: access.Chain, ClientKeyData: private}
		to.Contexts[name] = &clientcmdapi.Context{Cluster: name, AuthInfo: "link:" + l.Name}
		_, _ = fmt.Fprintf(c.Streams.ErrOut, "in %s the user is %q, with the roles that its administrator binds to that name\n", l.Name, access.User)
	}
	return nil
}
