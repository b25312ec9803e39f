package cli

import (
	"context"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	certutil "k8s.io/client-go/util/cert"
	"k8s.io/client-go/util/certificate/csr"
	"k8s.io/client-go/util/keyutil"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/api/setting"
	"skein.dev/skein/identity"
)

// The bounds of a user's certificate: what the signer gives.
const (
	leastUserLife = 10 * time.Minute
	mostUserLife  = 365 * day
)

// signWithin bounds the wait for a certificate, which the holder of the role
// controllers signs.
const signWithin = 30 * time.Second

// userAccess describes the user of a new kubeconfig.
type userAccess struct {
	name   string
	groups []string
	ttl    lifetime
	linked bool     // the kubeconfig has linked clusters too
	at     endpoint // of its current context; zero: a peer, or the virtual address
}

func newKubeconfig(c Config) *cobra.Command {
	user := userAccess{ttl: lifetime(90 * day)}
	cmd := &cobra.Command{
		Use:   "kubeconfig",
		Short: "Print a kubeconfig for use on other machines, with all peers in it",
		Long: "kubeconfig prints a kubeconfig that works wherever the peers are reachable. It has a context for each peer: " +
			"if one is down, use another (--context NAME). If the API has a virtual IP (skein setting list), the current context is vip.\n\n" +
			"With --endpoint the current context points to that DNS name or address, such as a load balancer or a router. The setting tls-san adds it to the API's certificate.\n\n" +
			"With --user the kubeconfig is for that user, with a newly generated key. The user has no permissions until roles are bound to " +
			"the name or to a group, as in the examples. Certificates cannot be revoked: to end access, delete the bindings.\n\n" +
			"With --linked it also has a context for each linked cluster, named after that cluster. There the user is link:THIS-CLUSTER:USER, with the roles that its administrator binds to that name.\n\n" +
			"Without --user it copies the current credentials. On a peer these are the administrator's, which grant full access.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if user.name == "" && (cmd.Flags().Changed("group") || cmd.Flags().Changed("ttl")) {
				return hint.Add(errors.New("--group and --ttl are for a new user"), "name the user with --user")
			}
			if life := time.Duration(user.ttl); life < leastUserLife || life > mostUserLife {
				return fmt.Errorf("ttl %s: a user's certificate must be valid for 10m to 365d", &user.ttl)
			}
			cfg, err := c.clientConfig()
			if err != nil {
				return err
			}
			if user.name == "" {
				return c.printOwnKubeconfig(cmd.Context(), cfg, user)
			}
			return c.printUserKubeconfig(cmd.Context(), cfg, user)
		},
	}
	cmd.Flags().StringVar(&user.name, "user", "", "user to issue a certificate for; bind roles to this name")
	cmd.Flags().StringSliceVar(&user.groups, "group", nil, "groups the user is in")
	cmd.Flags().BoolVar(&user.linked, "linked", false, "add a context for each linked cluster; their links must have been made with --users")
	cmd.Flags().Var(&user.at, "endpoint", "DNS name or address at which clients reach the API, with a port if it differs from the peers'")
	cmd.Flags().Var(&user.ttl, "ttl", "how long the user's certificate is valid")
	return cmd
}

// printOwnKubeconfig prints a kubeconfig with the credentials that this command uses.
func (c Config) printOwnKubeconfig(ctx context.Context, cfg *rest.Config, user userAccess) error {
	own := rest.CopyConfig(cfg)
	if err := rest.LoadTLSFiles(own); err != nil {
		return fmt.Errorf("kubeconfig: %w", err)
	}
	if len(own.CertData) == 0 || len(own.KeyData) == 0 {
		return hint.Add(errors.New("kubeconfig: the credentials in use are not a client certificate that could be copied"), "--user creates one")
	}
	user.name = "admin"
	return c.printKubeconfig(ctx, cfg, user, identity.Pair{Chain: own.CertData, Key: own.KeyData})
}

// printUserKubeconfig has the mesh sign a certificate for the user. The key is made
// here and is written only to stdout.
func (c Config) printUserKubeconfig(ctx context.Context, cfg *rest.Config, user userAccess) error {
	client, err := kubernetes.NewForConfig(c.addWaits(cfg, "ask for a certificate"))
	if err != nil {
		return fmt.Errorf("make client: %w", err)
	}
	pair, err := requestCertificate(ctx, client, user)
	if err != nil {
		return fmt.Errorf("certificate for %s: %w", user.name, c.target.explainError(err))
	}
	if err := c.printKubeconfig(ctx, cfg, user, pair); err != nil {
		return err
	}
	_, err = fmt.Fprintf(c.Streams.ErrOut, "created a certificate for the user %s, valid for %s, in %s\n"+
		"the user has no permissions until you bind a role, for example:\n  skein create clusterrolebinding %s-view --clusterrole=view --user=%s\n",
		user.name, &user.ttl, nameCluster(cfg), user.name, user.name)
	return err
}

// requestCertificate requests a client certificate through the
// CertificateSigningRequest API, so that RBAC decides which user may do this, and for
// which others.
func requestCertificate(ctx context.Context, client kubernetes.Interface, user userAccess) (pair identity.Pair, err error) {
	if pair.Key, err = keyutil.MakeEllipticPrivateKeyPEM(); err != nil {
		return pair, err
	}
	key, err := keyutil.ParsePrivateKeyPEM(pair.Key)
	if err != nil {
		return pair, err
	}
	request, err := certutil.MakeCSR(key, &pkix.Name{CommonName: user.name, Organization: user.groups}, nil, nil)
	if err != nil {
		return pair, err
	}
	requests := client.CertificatesV1().CertificateSigningRequests()
	made, err := requests.Create(ctx, &certificatesv1.CertificateSigningRequest{
		ObjectMeta: metav1.ObjectMeta{GenerateName: "skein-kubeconfig-"},
		Spec: certificatesv1.CertificateSigningRequestSpec{
			Request: request, SignerName: certificatesv1.KubeAPIServerClientSignerName,
			ExpirationSeconds: csr.DurationToExpirationSeconds(time.Duration(user.ttl)),
			Usages:            []certificatesv1.KeyUsage{certificatesv1.UsageDigitalSignature, certificatesv1.UsageClientAuth},
		},
	}, metav1.CreateOptions{})
	if err != nil {
		return pair, err
	}
	made.Status.Conditions = append(made.Status.Conditions, certificatesv1.CertificateSigningRequestCondition{
		Type: certificatesv1.CertificateApproved, Status: corev1.ConditionTrue,
		Reason: "SkeinKubeconfig", Message: "approved by the user who asked for it with skein kubeconfig",
	})
	if made, err = requests.UpdateApproval(ctx, made.Name, made, metav1.UpdateOptions{}); err != nil {
		return pair, err
	}
	ctx, cancel := context.WithTimeout(ctx, signWithin)
	defer cancel()
	if pair.Chain, err = csr.WaitForCertificate(ctx, client, made.Name, made.UID); err != nil {
		return pair, hint.Add(fmt.Errorf("%s was not signed: %w", made.Name, err), "`skein status` shows whether the controllers have a leader")
	}
	return pair, nil
}

// printKubeconfig prints a kubeconfig with a context for each peer. The current context
// is that of the virtual address, or else of a peer that answers now.
func (c Config) printKubeconfig(ctx context.Context, cfg *rest.Config, user userAccess, client identity.Pair) error {
	known := rest.CopyConfig(cfg)
	if err := rest.LoadTLSFiles(known); err != nil {
		return fmt.Errorf("kubeconfig: %w", err)
	}
	out := identity.Kubeconfig{CA: known.CAData, User: user.name, Client: client}
	var peers v1alpha1.PeerList
	if err := c.askMesh(ctx, meshRequest{verb: "GET", path: "/apis/" + v1alpha1.SchemeGroupVersion.String() + "/peers", what: "list peers"}, &peers); err != nil {
		return err
	}
	mesh, err := fetchStatus(ctx, cfg, statusTimeout)
	if err != nil {
		return err
	}
	for _, p := range peers.Items {
		if p.Spec.Leaving || len(p.Spec.Addresses) == 0 {
			continue
		}
		out.Endpoints = append(out.Endpoints, identity.Endpoint{
			Name: p.Name, Server: "https://" + net.JoinHostPort(p.Spec.Addresses[0], strconv.Itoa(int(p.Spec.Port))),
		})
		if p.Name == mesh.Answered {
			out.Current = p.Name
		}
	}
	if vip := mesh.VIP; vip != nil {
		out.Endpoints = append(out.Endpoints, identity.Endpoint{Name: setting.VIP, Server: "https://" + vip.Address})
		if vip.Peer != "" {
			out.Current = setting.VIP
		}
	}
	if user.at.host != "" {
		c.addEndpoint(ctx, &out, user.at)
	}
	full, err := out.Config()
	if err != nil {
		return err
	}
	if user.linked {
		if err := c.addLinkedContexts(ctx, full, mesh, user); err != nil {
			return err
		}
	}
	text, err := clientcmd.Write(*full)
	if err != nil {
		return fmt.Errorf("encode kubeconfig: %w", err)
	}
	_, err = c.Streams.Out.Write(text)
	return err
}
