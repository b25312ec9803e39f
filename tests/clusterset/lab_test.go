// Package clusterset links two labs, east and west, and does to them what users and accidents do.
//
// Its invariant: every test starts from two healthy, linked meshes and leaves them so.
package clusterset

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"sigs.k8s.io/mcs-api/conformance"
)

var (
	program = flag.String("skein", "", "the skein program")
	build   = flag.String("build", "", "folder with images/ and clusterset/images.tar; the suite's report goes there")
	family  = flag.String("ip-family", "ipv4", "that of both labs: ipv4, ipv6 or dual")
	keep    = flag.String("keep", "", "folder of two labs that stay, and with which the next run goes on")
)

// mesh is one of the labs.
type mesh struct {
	name, dir string
	machines  []string
}

var (
	east = &mesh{name: "east", machines: []string{"p1", "p2", "p3"}}
	west = &mesh{name: "west", machines: []string{"p1", "w1"}}
)

func TestMain(m *testing.M) {
	flag.Parse()
	code, err := runInLabs(m)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

func runInLabs(m *testing.M) (code int, err error) {
	if *program == "" || os.Geteuid() != 0 {
		return 0, errors.New("needs root, and what -skein and -build name: `make clusterset` builds it")
	}
	dir := *keep
	if dir == "" {
		if dir, err = os.MkdirTemp("", "sk-"); err != nil { // sockets need a short path
			return 0, err
		}
		defer func() {
			for _, m := range []*mesh{east, west} {
				_, down := m.try("lab", "down")
				err = errors.Join(err, down)
			}
			err = errors.Join(err, os.RemoveAll(dir))
		}()
	}
	east.dir, west.dir = filepath.Join(dir, "east"), filepath.Join(dir, "west")
	if err := errors.Join(makeLabs(), writeContexts(filepath.Join(dir, "both.yaml")), os.Chdir(filepath.Join(*build, "clusterset"))); err != nil {
		return 0, err
	}
	return m.Run(), nil
}

func makeLabs() error {
	for m, flags := range map[*mesh][]string{east: {"--peers=3"}, west: {"--peers=1", "--workers=1", "--number=1"}} {
		if _, err := m.try(append([]string{"lab", "up", "--ip-family", *family, "--images", filepath.Join(*build, "images")}, flags...)...); err != nil {
			return err
		}
		if _, err := m.try("lab", "import", filepath.Join(*build, "clusterset", "images.tar")); err != nil {
			return err
		}
	}
	if _, err := east.try("lab", "connect", west.dir); err != nil {
		return err
	}
	if links, err := east.try("link", "list"); err != nil || strings.Contains(links, "west") {
		return errors.Join(err, waitForKinds())
	}
	return errors.Join(linkLabs(), waitForKinds())
}

// listPodRanges returns those of the lab with that number.
func listPodRanges(number int) string {
	v4, v6 := fmt.Sprintf("10.%d.0.0/16", 244+number), fmt.Sprintf("fd00:10:%d::/56", 244+number)
	return map[string]string{"ipv4": v4, "ipv6": v6, "dual": v4 + "," + v6}[*family]
}

func linkLabs() error {
	token, err := east.try("link", "token", "west", "--pods", listPodRanges(1), "--users")
	if err == nil {
		_, err = west.feed(token, "link", "add", "east", "--token-file", "-", "--pods", listPodRanges(0))
	}
	return err
}

func waitForKinds() (err error) {
	for _, m := range []*mesh{east, west} {
		for _, until := range []string{"create", "condition=Established"} {
			for _, kind := range []string{"serviceexports", "serviceimports"} {
				_, failed := m.try("wait", "--for="+until, "crd/"+kind+".multicluster.x-k8s.io")
				err = errors.Join(err, failed)
			}
		}
	}
	return err
}

// writeContexts gives the suite a kubeconfig with both labs.
func writeContexts(path string) error {
	both := clientcmdapi.NewConfig()
	for _, m := range []*mesh{east, west} {
		own, err := clientcmd.LoadFromFile(m.findKubeconfig())
		if err != nil {
			return err
		}
		both.Clusters[m.name], both.AuthInfos[m.name] = own.Clusters["lab"], own.AuthInfos["lab"]
		both.Contexts[m.name] = &clientcmdapi.Context{Cluster: m.name, AuthInfo: m.name}
	}
	return errors.Join(clientcmd.WriteToFile(*both, path), flag.Set("kubeconfig", path), flag.Set("contexts", "east,west"), flag.Set("project", "Skein"))
}

// TestConformance runs all of the suite, its optional tests too.
func TestConformance(t *testing.T) { conformance.TestConformance(t) }

func (m *mesh) findKubeconfig() string { return filepath.Join(m.dir, "kubeconfig.yaml") }

// feed runs skein against the mesh with this input, and returns its output.
func (m *mesh) feed(input string, args ...string) (string, error) {
	if args[0] == "lab" {
		args = append([]string{"lab", "--lab-dir", m.dir}, args[1:]...)
	}
	cmd := exec.Command(*program, args...)
	var errs strings.Builder
	cmd.Env, cmd.Stdin, cmd.Stderr = append(os.Environ(), "KUBECONFIG="+m.findKubeconfig()), strings.NewReader(input), &errs
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: skein %s: %w: %s", m.name, strings.Join(args, " "), err, errs.String())
	}
	return strings.TrimSpace(string(out)), err
}

func (m *mesh) try(args ...string) (string, error) { return m.feed("", args...) }

func (m *mesh) run(t *testing.T, args ...string) string {
	t.Helper()
	out, err := m.try(args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func (m *mesh) apply(t *testing.T, namespace, manifest string) {
	t.Helper()
	if _, err := m.feed(manifest, "apply", "-n", namespace, "-f", "-"); err != nil {
		t.Fatal(err)
	}
}

// expect waits until the command prints something that has want in it.
func (m *mesh) expect(t *testing.T, want string, args ...string) {
	t.Helper()
	eventually(t, func() error {
		out, err := m.try(args...)
		if err == nil && !strings.Contains(out, want) {
			err = fmt.Errorf("%s: skein %s has no %q:\n%s", m.name, strings.Join(args, " "), want, out)
		}
		return err
	})
}

func eventually(t *testing.T, check func() error) {
	t.Helper()
	for begin := time.Now(); ; time.Sleep(250 * time.Millisecond) {
		err := check()
		if err == nil {
			return
		}
		if time.Since(begin) > 90*time.Second {
			t.Fatal(err)
		}
	}
}
