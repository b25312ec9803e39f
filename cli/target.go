package cli

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"

	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	kubectlutil "k8s.io/kubectl/pkg/cmd/util"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/identity"
)

// target finds the cluster that commands speak to: the one that --kubeconfig
// or $KUBECONFIG names, or else this machine's own mesh, whatever
// ~/.kube/config says. Only where there is none, or the user may not read its
// kubeconfig, kubectl's verbs go on as kubectl does.
type target struct {
	flags         *genericclioptions.ConfigFlags
	envKubeconfig string // what the user has in $KUBECONFIG
	// peer is the kubeconfig of this machine's peer; empty if it holds none.
	peerKubeconfig string
	// hidden is why it is not known where that is: the user may not read the
	// peer's settings.
	peerUnreadable error
	spellCommands  func(string) string // makes commands in a text work
	usesPeer       bool                // peer is what client-go reads, without the user's wish
	reached        atomic.Bool         // a server has answered a command of kubectl's
	warnings       io.Writer
}

// findTarget looks for this machine's peer. With homeFirst ~/.kube/config comes
// before it, as users of kubectl expect.
func findTarget(flags *genericclioptions.ConfigFlags, homeFirst bool) *target {
	t := &target{flags: flags, envKubeconfig: os.Getenv(clientcmd.RecommendedConfigPathEnvVar)}
	t.peerKubeconfig, t.peerUnreadable = findPeerKubeconfig()
	if t.envKubeconfig != "" || t.peerKubeconfig == "" || checkReadable(t.peerKubeconfig) != nil {
		return t
	}
	if home, err := os.UserHomeDir(); err == nil && homeFirst && fileExists(filepath.Join(home, ".kube", "config")) {
		return t
	}
	// By the environment, for kubectl's plugins go by it too.
	t.usesPeer = os.Setenv(clientcmd.RecommendedConfigPathEnvVar, t.peerKubeconfig) == nil
	return t
}

func fileExists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func checkReadable(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return f.Close()
}

// kubeconfigFiles returns the kubeconfigs that the mesh's verbs use.
func (t *target) kubeconfigFiles() []string {
	switch {
	case *t.flags.KubeConfig != "":
		return []string{*t.flags.KubeConfig}
	case t.envKubeconfig != "":
		return filepath.SplitList(t.envKubeconfig)
	case t.peerKubeconfig != "":
		return []string{t.peerKubeconfig}
	}
	return nil
}

// isPeer says that commands speak to this machine's own peer.
func (t *target) isPeer() bool {
	return *t.flags.APIServer == "" && (t.usesPeer || t.envKubeconfig != "") && slices.Equal(t.kubeconfigFiles(), []string{t.peerKubeconfig})
}

// restConfig returns how the mesh's verbs reach the cluster.
func (t *target) restConfig() (*rest.Config, error) {
	if err := t.checkFiles(); err != nil {
		return nil, err
	}
	cfg, err := t.flags.ToRawKubeConfigLoader().ClientConfig()
	if err != nil {
		return nil, fmt.Errorf("kubeconfig: %w", err)
	}
	if t.isNowhere(cfg) {
		return nil, t.sayNowhere()
	}
	return cfg, nil
}

// checkFiles fails if the user may not read the kubeconfig by which the command
// would go: client-go would go on without, and reach another cluster.
func (t *target) checkFiles() error {
	if t.peerUnreadable != nil && len(t.kubeconfigFiles()) == 0 && *t.flags.APIServer == "" {
		return hint.Add(fmt.Errorf("only root may manage this machine's peer: %w", t.peerUnreadable), "run it with sudo, or name a cluster: export KUBECONFIG=FILE")
	}
	for _, path := range t.kubeconfigFiles() {
		if err := checkReadable(path); errors.Is(err, fs.ErrPermission) {
			return hint.Add(fmt.Errorf("kubeconfig: %w", err), "run it with sudo, or copy the file and name the copy: export KUBECONFIG=COPY")
		}
	}
	return nil
}

// isNowhere reports whether no cluster is configured: client-go then makes one up.
func (t *target) isNowhere(cfg *rest.Config) bool {
	return cfg.Host == "http://localhost:8080" && *t.flags.APIServer == "" && os.Getenv("KUBERNETES_MASTER") == ""
}

// sayNowhere returns the error for a machine without a configured cluster, with the hint
// that fits it.
func (t *target) sayNowhere() error {
	if err := t.checkFiles(); err != nil {
		return err
	}
	err := errors.New("no cluster is configured here")
	switch {
	case *t.flags.KubeConfig != "":
		return hint.Add(err, "--kubeconfig names "+*t.flags.KubeConfig+", which has none")
	case t.envKubeconfig != "":
		return hint.Add(err, "KUBECONFIG names "+t.envKubeconfig+", which has none")
	}
	return hint.Add(err, suggestCluster())
}

// explainError returns a better reason for a request that failed with err, if the
// machine's own peer gives one; else err.
func (t *target) explainError(err error) error {
	if !t.isPeer() || !errors.Is(err, syscall.ECONNREFUSED) {
		return err
	}
	if err := checkOwnMembership(); err != nil {
		return err
	}
	return hint.Add(errors.New("this machine's peer is not running"), "`skein start` starts it")
}

// explainErrors ends a command of kubectl's that reaches no server at all with our own
// error, in place of five lines of its log.
func (t *target) explainErrors(cfg *rest.Config) *rest.Config {
	nowhere := t.isNowhere(cfg)
	cfg.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			if nowhere {
				t.endKubectl(t.sayNowhere())
			}
			resp, err := next.RoundTrip(r)
			if err == nil && resp.StatusCode == http.StatusServiceUnavailable {
				resp = t.readReplica(next, r, resp)
			}
			if err == nil {
				t.reached.Store(true)
			} else if told := t.explainError(err); told != err && !t.reached.Load() { //nolint:errorlint // is it the same one?
				t.endKubectl(told)
			}
			return resp, err
		})
	})
	return cfg
}

// readReplica returns the response to a request for one pod as the peer that was asked last
// knew it, if no quorum can say how it is now: logs and exec begin with that question, and
// the pod's own machine answers the rest. For all other requests it returns refusal.
func (t *target) readReplica(next http.RoundTripper, r *http.Request, refusal *http.Response) *http.Response {
	isPod, _ := path.Match("/api/v1/namespaces/*/pods/*", r.URL.Path) // the pattern is right
	if r.Method != http.MethodGet || !isPod || r.URL.Query().Has("resourceVersion") {
		return refusal
	}
	again := r.Clone(r.Context())
	query := again.URL.Query()
	query.Set("resourceVersion", "0")
	again.URL.RawQuery = query.Encode()
	resp, err := next.RoundTrip(again)
	if err != nil {
		return refusal
	}
	if resp.StatusCode != http.StatusOK {
		_ = resp.Body.Close() // the first refusal says more
		return refusal
	}
	_ = refusal.Body.Close() // its reason is below
	_, _ = fmt.Fprintln(t.warnings, "warning: there is no quorum: this is the pod as the peer last knew it; `skein status` says who is missing")
	return resp
}

type roundTripper func(*http.Request) (*http.Response, error)

// RoundTrip implements http.RoundTripper.
func (r roundTripper) RoundTrip(req *http.Request) (*http.Response, error) { return r(req) }

// endKubectl ends the program as kubectl's commands do.
func (t *target) endKubectl(err error) {
	lines := append([]string{err.Error()}, hint.Of(err)...)
	kubectlutil.CheckErr(errors.New(t.spellCommands(strings.Join(lines, "\nhint: ")))) // prints and exits
}

// reloadKubeconfig has the next restConfig read the files again.
func (t *target) reloadKubeconfig() {
	old, again := t.flags, genericclioptions.NewConfigFlags(true)
	again.KubeConfig, again.Context, again.ClusterName, again.AuthInfoName = old.KubeConfig, old.Context, old.ClusterName, old.AuthInfoName
	again.APIServer, again.TLSServerName, again.Insecure, again.CAFile = old.APIServer, old.TLSServerName, old.Insecure, old.CAFile
	again.CertFile, again.KeyFile, again.BearerToken = old.CertFile, old.KeyFile, old.BearerToken
	again.Impersonate, again.ImpersonateUID, again.ImpersonateGroup = old.Impersonate, old.ImpersonateUID, old.ImpersonateGroup
	t.flags = again
}

// clientConfig returns how this command reaches its cluster. Its errors are for the user.
func (c Config) clientConfig() (*rest.Config, error) { return c.target.restConfig() }

// nameCluster tells people which cluster cfg leads to: by the first part of
// its ID, as `skein status` does, if it is a mesh.
func nameCluster(cfg *rest.Config) string {
	if id := clusterID(cfg); id != "" {
		return fmt.Sprintf("cluster %s (%s)", id, cfg.Host)
	}
	return "the cluster at " + cfg.Host
}

func clusterID(cfg *rest.Config) string {
	known := rest.CopyConfig(cfg)
	if err := rest.LoadTLSFiles(known); err != nil {
		return "" // the request has told or will tell
	}
	return identity.ClusterID(known.CAData)
}
