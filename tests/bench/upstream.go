package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"k8s.io/client-go/util/keyutil"
)

// upstream is etcd, kube-apiserver, kube-controller-manager and kube-scheduler on loopback, as kubeadm has them but for
// TLS to etcd, leader election and the limits of their clients.
type upstream struct {
	programs, dir string
	running       []*exec.Cmd
}

// withUpstream starts the programs of a folder, runs f and ends them.
func withUpstream(ctx context.Context, programs string, f func(context.Context, cluster) error) (err error) {
	u := &upstream{programs: programs}
	if u.dir, err = os.MkdirTemp("", "skein-versus-"); err != nil {
		return fmt.Errorf("make directory: %w", err)
	}
	defer func() {
		for _, cmd := range u.running {
			_, _ = cmd.Process.Kill(), cmd.Wait() // it may have ended already
		}
		if err == nil { // else its logs are wanted
			err = os.RemoveAll(u.dir)
		}
	}()
	if err := u.startAll(ctx); err != nil {
		return fmt.Errorf("start upstream in %s: %w", u.dir, err)
	}
	return f(ctx, u)
}

func (u *upstream) startAll(ctx context.Context) error {
	ports, err := findFreePorts(ctx, 3)
	if err != nil {
		return err
	}
	etcd, raft, file := "http://127.0.0.1:"+ports[0], "http://127.0.0.1:"+ports[1], func(name string) string { return filepath.Join(u.dir, name) }
	if err := u.writeCredentials("https://127.0.0.1:" + ports[2]); err != nil {
		return err
	}
	err = errors.Join(
		u.startProgram(ctx, "etcd", "--data-dir", file("etcd"), "--listen-client-urls", etcd, "--advertise-client-urls", etcd, "--listen-peer-urls", raft,
			"--initial-advertise-peer-urls", raft, "--initial-cluster", "default="+raft),
		u.startProgram(ctx, "kube-apiserver", "--etcd-servers", etcd, "--bind-address=127.0.0.1", "--secure-port", ports[2], "--cert-dir", u.dir,
			"--advertise-address=192.0.2.1", "--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.96.0.0/16", "--authorization-mode=Node,RBAC",
			"--token-auth-file", file("tokens"), "--service-account-issuer=https://kubernetes.default.svc",
			"--service-account-key-file", file("accounts.key"), "--service-account-signing-key-file", file("accounts.key")))
	if err != nil {
		return err
	}
	ready, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := retryUntilDone(ready, func() error { return u.checkReady(ready) }); err != nil {
		return err
	}
	client := []string{"--kubeconfig", file("kubeconfig"), "--leader-elect=false", "--secure-port=0"}
	unlimited := "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\nleaderElection: {leaderElect: false}\n" +
		"clientConnection: {qps: 100000, burst: 100000, kubeconfig: " + file("kubeconfig") + "}"
	return errors.Join(os.WriteFile(file("scheduler.yaml"), []byte(unlimited), 0o600),
		u.startProgram(ctx, "kube-scheduler", "--config", file("scheduler.yaml"), "--secure-port=0"),
		// The nodes have no kubelets. The controller of TTLs, which Skein lacks, would write to each while the scheduler is timed.
		u.startProgram(ctx, "kube-controller-manager", append(client, "--controllers=*,-node-lifecycle-controller,-ttl-controller", "--root-ca-file", file("apiserver.crt"))...))
}

func findFreePorts(ctx context.Context, count int) (ports []string, _ error) {
	for range count {
		l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:0")
		if err != nil {
			return nil, fmt.Errorf("find a free port: %w", err)
		}
		defer func() { _ = l.Close() }() // when all are found: they differ
		ports = append(ports, strings.TrimPrefix(l.Addr().String(), "127.0.0.1:"))
	}
	return ports, nil
}

func (u *upstream) writeCredentials(server string) error {
	key, err := keyutil.MakeEllipticPrivateKeyPEM()
	token := rand.Text()
	return errors.Join(err,
		os.WriteFile(filepath.Join(u.dir, "accounts.key"), key, 0o600),
		os.WriteFile(filepath.Join(u.dir, "tokens"), []byte(token+",admin,admin,system:masters\n"), 0o600),
		clientcmd.WriteToFile(clientcmdapi.Config{
			Clusters:  map[string]*clientcmdapi.Cluster{"": {Server: server, CertificateAuthority: filepath.Join(u.dir, "apiserver.crt"), TLSServerName: "kubernetes"}},
			AuthInfos: map[string]*clientcmdapi.AuthInfo{"": {Token: token}},
			Contexts:  map[string]*clientcmdapi.Context{"upstream": {}}, CurrentContext: "upstream",
		}, filepath.Join(u.dir, "kubeconfig")))
}

func (u *upstream) startProgram(ctx context.Context, name string, args ...string) error {
	log, err := os.Create(filepath.Join(u.dir, name+".log"))
	if err != nil {
		return fmt.Errorf("start %s: %w", name, err)
	}
	cmd := exec.CommandContext(ctx, filepath.Join(u.programs, name), args...)
	cmd.Stdout, cmd.Stderr = log, log
	if err = cmd.Start(); err == nil {
		u.running = append(u.running, cmd)
	}
	return errors.Join(err, log.Close())
}

func (u *upstream) checkReady(ctx context.Context) error {
	c, err := loadOptions{kubeconfig: filepath.Join(u.dir, "kubeconfig")}.newClient()
	if err != nil {
		return err
	}
	return c.RESTClient().Get().AbsPath("/readyz").Do(ctx).Error()
}

func (u *upstream) applyLoad(ctx context.Context, args ...string) (loadResult, error) {
	return runLoadBy(func(argv ...string) *exec.Cmd {
		return exec.CommandContext(ctx, argv[0], append(argv[1:], "-kubeconfig", filepath.Join(u.dir, "kubeconfig"))...)
	}, args)
}

func (u *upstream) readUsage(context.Context) (usage, error) {
	var pids []int
	for _, cmd := range u.running {
		pids = append(pids, cmd.Process.Pid)
	}
	return sumUsage(pids)
}
