package gateway

import (
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"k8s.io/client-go/util/cert"
)

var (
	skein  = flag.String("skein", "", "the skein program")
	images = flag.String("images", "", "tar of the tests' images")
	crds   = flag.String("crds", "", "folder with the definitions of the Gateway API")
	peers  = flag.Int("peers", 3, "peers of the lab")
	keep   = flag.String("keep", "", "folder of a lab that stays, and with which the next run goes on")
)

// labVariable names the lab's folder to the process that runs the tests.
const labVariable = "SKEIN_TEST_LAB"

// front is the address of the Gateway in testdata/backend.yaml.
const front = "198.18.0.249"

// TestMain makes a lab, and starts itself again in the namespace of its switch: a machine outside of the
// cluster, from which no route leads off this one.
func TestMain(m *testing.M) {
	flag.Parse()
	if os.Getenv(labVariable) != "" {
		os.Exit(m.Run())
	}
	if err := runOutside(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func runOutside() (err error) {
	if *skein == "" || os.Geteuid() != 0 {
		return errors.New("needs root, and what -skein, -images and -crds name: `make gateway` builds it")
	}
	dir := *keep
	if dir == "" {
		if dir, err = os.MkdirTemp("", "sk-"); err != nil { // sockets need a short path
			return err
		}
		defer func() { _, down := runLab("down"); err = errors.Join(err, down, os.RemoveAll(dir)) }()
	}
	if err := os.Setenv(labVariable, dir); err != nil {
		return err
	}
	for _, args := range [][]string{{"up", "--peers", strconv.Itoa(*peers)}, {"import", *images}} {
		if _, err := runLab(args...); err != nil {
			return err
		}
	}
	config, err := runLab("exec", "p1", "--", "skein", "kubeconfig")
	if err != nil {
		return err
	}
	kubeconfig := filepath.Join(dir, "outside.kubeconfig")
	if err := os.WriteFile(kubeconfig, []byte(config), 0o600); err != nil {
		return err
	}
	cmd := exec.Command("nsenter", append([]string{"--net=" + filepath.Join(dir, "ns", "fabric")}, os.Args...)...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), "KUBECONFIG="+kubeconfig), os.Stdout, os.Stderr
	return cmd.Run()
}

func runLab(args ...string) (string, error) {
	return runProgram(*skein, append([]string{"lab", "--lab-dir", os.Getenv(labVariable)}, args...)...)
}

func runProgram(name string, args ...string) (string, error) {
	cmd := exec.Command(name, args...)
	var errs strings.Builder
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s %s: %w: %s", filepath.Base(name), strings.Join(args, " "), err, errs.String())
	}
	return string(out), err
}

func kubectl(tb testing.TB, args ...string) string {
	tb.Helper()
	out, err := runProgram(*skein, append([]string{"kubectl"}, args...)...)
	if err != nil {
		tb.Fatal(err)
	}
	return out
}

var installed, deployed sync.Once

// installAPI does what a user does who wants Gateways with addresses of their own.
func installAPI(tb testing.TB) {
	tb.Helper()
	installed.Do(func() {
		kubectl(tb, "apply", "--server-side", "-f", *crds, "-f", "testdata/pool.yaml")
		kubectl(tb, "wait", "--for=condition=Established", "crd", "--all")
		kubectl(tb, "wait", "--for=create", "gatewayclass/skein")
		kubectl(tb, "wait", "--for=condition=Accepted", "gatewayclass/skein")
	})
}

// deployBackend brings up testdata/backend.yaml, and returns the files of its certificate and key.
func deployBackend(tb testing.TB) (certFile, keyFile string) {
	tb.Helper()
	installAPI(tb)
	certFile, keyFile = filepath.Join(os.Getenv(labVariable), "front.crt"), filepath.Join(os.Getenv(labVariable), "front.key")
	deployed.Do(func() {
		chain, key, err := cert.GenerateSelfSignedCertKey("front.example", []net.IP{net.ParseIP(front)}, nil)
		if err := errors.Join(err, os.WriteFile(certFile, chain, 0o600), os.WriteFile(keyFile, key, 0o600)); err != nil {
			tb.Fatal(err)
		}
		kubectl(tb, "delete", "secret", "front", "--ignore-not-found")
		kubectl(tb, "create", "secret", "tls", "front", "--cert", certFile, "--key", keyFile)
		kubectl(tb, "apply", "-f", "testdata/backend.yaml")
		kubectl(tb, "wait", "--for=condition=Ready", "pod/backend")
		kubectl(tb, "wait", "--for=condition=Programmed", "gateway/front")
		if _, err := runProgram("curl", "--fail", "--silent", "--show-error", "--retry", "20", "--retry-delay", "1", "--retry-all-errors", "http://"+front); err != nil {
			tb.Fatal(err)
		}
	})
	return certFile, keyFile
}
