package config

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestUnusedFilesAreReportedUntilTheyAreFixed(t *testing.T) {
	c := DefaultConfig()
	c.DataDir, c.StateDir, c.ManifestsDir = t.TempDir(), "/run/none", ""
	write := func(name, text string) {
		path := filepath.Join(c.DataDir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	const kubelet = "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n"
	const policy = "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules:\n- level: None\n"
	mend := func() {
		write("kubelet.yaml", kubelet)
		write("resolv.conf", "\ufeffnameserver fe80::1%eth0 # the router\r\n")
		write("drop-ins/a.conf", kubelet+"resolvConf: "+filepath.Join(c.DataDir, "resolv.conf"))
		write("drop-ins/b.conf", kubelet)
		_ = os.Remove(filepath.Join(c.DataDir, "drop-ins/c.yaml"))
		write("audit.yaml", policy)
		write("headers", "A: b\r\n")
		write("registry/a.example/hosts.toml", `server = "http://127.0.0.1:9"`)
		write("kubelet/config.json", "\ufeff{}")
	}
	mend()
	c.KubeletConfig, c.API.Audit.PolicyFile = filepath.Join(c.DataDir, "kubelet.yaml"), filepath.Join(c.DataDir, "audit.yaml")
	c.KubeletConfigDir = filepath.Join(c.DataDir, "drop-ins")
	c.Logs.Forward.URL, c.Logs.Forward.HeadersFile = "http://127.0.0.1:9", filepath.Join(c.DataDir, "headers")
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		var watch sync.WaitGroup
		defer watch.Wait()
		defer cancel()
		var reported atomic.Pointer[error]
		watch.Go(func() { _ = WatchFiles(ctx, c, nil, func(err error) { reported.Store(&err) }) })
		look := func() (message string) {
			time.Sleep(filesPeriod)
			synctest.Wait()
			if err := reported.Load(); err != nil && *err != nil {
				message = (*err).Error()
			}
			return strings.TrimPrefix(message, adviseResolvConf("/etc/resolv.conf")) // the host's is as it is
		}
		if got := look(); got != "" {
			t.Errorf("good files: got %q", got)
		}
		write("kubelet.yaml", kubelet+"maxPods: hunter2\n---\nmaxPods: 5\n")
		write("audit.yaml", policy+"  resource: []\n")
		write("registry/a.example/hosts.toml", "[host.http://a]")
		write("kubelet/config.json", "hunter2")
		got := look()
		for _, want := range []string{"drop-ins is refused", "kubelet.yaml: line 5: only the first", `"rules[0].resource"`, "hosts.toml: line 1", "config.json: "} {
			if !strings.Contains(got, want) || strings.Contains(got, "hunter2") {
				t.Errorf("got %q, want %q and no value", got, want)
			}
		}
		mend()
		write("resolv.conf", "search home.example\n# nameserver 10.0.0.1\nnameserver router\n")
		write("drop-ins/b.conf", kubelet+"---\nmaxPods: 5\n")
		write("drop-ins/c.yaml", kubelet)
		got = look()
		for _, want := range []string{c.DataDir + "/resolv.conf has no line", "b.conf: line 4: only the first", "c.yaml is not read"} {
			if !strings.Contains(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		mend()
		if got := look(); got != "" {
			t.Errorf("mended files: got %q", got)
		}
	})
}
