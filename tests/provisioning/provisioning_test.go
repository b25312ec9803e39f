//go:build linux && vm

package provisioning_test

import (
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"skein.dev/skein/tests/vm"
)

// holdLock is more user data. Like apt at a first boot, it holds dpkg's lock until install.sh has met it.
const holdLock = `bootcmd:
- |
  python3 -c '
  import fcntl, time
  lock = open("/var/lib/dpkg/lock-frontend", "w")
  fcntl.lockf(lock, fcntl.LOCK_EX)
  while "install: waiting" not in open("/var/log/cloud-init-output.log").read():
      time.sleep(5)
  ' >/dev/null 2>&1 &
`

func TestAnsibleAndCloudInit(t *testing.T) {
	release, network := findRelease(t), vm.NewNetwork(t)
	server, listener := &http.Server{Handler: http.FileServer(http.Dir(release))}, network.Listen(t, 8000)
	go func() { _ = server.Serve(listener) }()
	defer server.Close()
	ansible := playbook{t: t, network: network, release: release}

	t.Log("the playbook creates a cluster, and changes nothing the second time")
	first := boot(t, network, "")
	ansible.run(first)
	awaitHealthy(first, 1)
	ansible.runUnchanged(first)

	t.Log("a machine joins by the recipe, although dpkg is locked")
	token, err := first.Try("skein token create --quiet --ttl 3h")
	if err != nil {
		t.Fatalf("%v: %s", err, token)
	}
	second := boot(t, network, readRecipe(t, release, first.Address, token)+holdLock)
	second.Run(`tail -n 20 /var/log/cloud-init-output.log; cloud-init status --wait
		grep -q 'install: waiting' /var/log/cloud-init-output.log; [ ! -e /run/skein.token ]; try systemctl is-active skein`)
	awaitHealthy(first, 2)

	t.Log("the recipe fails, and keeps the token, if it cannot install")
	_ = server.Close()
	second.Run("touch /run/skein.token; not sh /var/lib/cloud/instance/scripts/runcmd; rm /run/skein.token")

	t.Log("the playbook joins a machine, even one that the inventory lists first")
	second.Run("skein leave")
	awaitHealthy(first, 1)
	ansible.run(second, first)
	awaitHealthy(first, 2)
	ansible.runUnchanged(second, first)
}

// findRelease returns the directory $RELEASE, or that of a release of the last commit.
func findRelease(t *testing.T) string {
	t.Helper()
	return vm.Shell(t, `dir=${RELEASE:-build/packages/$(git rev-parse HEAD)}
		[ -n "$RELEASE" ] || [ -e $dir/SHA256SUMS ] || { rm -rf $dir; provision/release.sh $dir HEAD amd64; }
		realpath -e "$dir"`)
}

func boot(t *testing.T, n *vm.Network, userData string) *vm.Machine {
	t.Helper()
	m := n.Boot(t, vm.Spec{SharedClock: true, UserData: userData})
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := m.Try("set +e; skein status --logs; tail -n 30 /var/log/cloud-init-output.log")
			t.Logf("%s:\n%s", m.Name, out)
		}
	})
	return m
}

func awaitHealthy(m *vm.Machine, machines int) {
	m.Run(fmt.Sprintf(`try skein status >/dev/null || try skein status; skein get nodes | tee nodes; [ $(grep -cw Ready nodes) = %d ]`, machines))
}

// readRecipe returns the user data of docs/provisioning.md, with its placeholders filled in.
func readRecipe(t *testing.T, release, peer, token string) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/provisioning.md")
	if err != nil {
		t.Fatal(err)
	}
	recipe := regexp.MustCompile("(?s)```yaml\n(#cloud-config\n.*?)```").FindSubmatch(page)
	if recipe == nil {
		t.Fatal("docs/provisioning.md has no cloud-init recipe")
	}
	script, err := os.ReadFile(filepath.Join(release, "install.sh"))
	if err != nil {
		t.Fatal(err)
	}
	return strings.NewReplacer(
		"JOIN-TOKEN", token, "INSTALL-SH-IN-BASE64", base64.StdEncoding.EncodeToString(script),
		"RELEASE-URL", "http://"+vm.Gateway+":8000", "PEER-ADDRESS", peer,
	).Replace(string(recipe[1]))
}

// playbook runs provision/ansible/skein.yaml on guests.
type playbook struct {
	t       *testing.T
	network *vm.Network
	release string
}

// run returns Ansible's output, and fails the test if the play fails.
func (p playbook) run(hosts ...*vm.Machine) string {
	p.t.Helper()
	dir, inventory := p.t.TempDir(), "[skein]\n"
	for _, m := range hosts {
		inventory += fmt.Sprintf("%s ansible_host=%s ansible_python_interpreter=python3 ansible_ssh_args=%q\n",
			m.Name, m.Address, describeSSHOptions(m))
	}
	if err := os.WriteFile(filepath.Join(dir, "inventory.ini"), []byte(inventory), 0o644); err != nil {
		p.t.Fatal(err)
	}
	var out strings.Builder
	cmd := p.network.Command(p.t.Context(), "ansible-playbook", "--user", "root", "--timeout", "300",
		"-i", filepath.Join(dir, "inventory.ini"), "-e", "skein_release="+p.release, "../../provision/ansible/skein.yaml")
	cmd.Env = append(os.Environ(), "HOME="+dir, "ANSIBLE_HOME="+dir, "ANSIBLE_PIPELINING=1", "LC_ALL=C.UTF-8")
	cmd.Stdout = io.MultiWriter(&out, p.t.Output())
	cmd.Stderr = cmd.Stdout
	if err := cmd.Run(); err != nil {
		p.t.Fatalf("ansible-playbook: %v", err)
	}
	return out.String()
}

func (p playbook) runUnchanged(hosts ...*vm.Machine) {
	p.t.Helper()
	if got := strings.Count(p.run(hosts...), " changed=0 "); got != len(hosts) {
		p.t.Fatalf("got %d hosts without a change, want %d", got, len(hosts))
	}
}

// describeSSHOptions returns the guest's options for ssh in the form that scp and sftp understand too.
func describeSSHOptions(m *vm.Machine) string {
	return strings.NewReplacer("-S ", "-o ControlPath=", "-l ", "-o User=").Replace(strings.Join(m.SSH()[1:], " "))
}
