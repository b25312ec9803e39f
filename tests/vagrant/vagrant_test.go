//go:build linux && vagrant

package vagrant_test

import (
	"fmt"
	"testing"
)

// The steps build on each other. After a failure the guests' disks stay in the sandbox's directory.
func TestVagrantfile(t *testing.T) {
	for _, step := range []struct {
		name string
		run  func(shell)
	}{
		{"nothing is created without a binary", refuseWithoutBinary},
		{"three machines join by token", bringUpThree},
		{"the example answers by its name across machines", deployExample},
		{"the application outlives the first machine", destroyFirst},
		{"halt and up bring all back", haltAndResume},
		{"a fourth machine joins", addFourth},
		{"destroy leaves nothing", destroyAll},
	} {
		if !t.Run(step.name, func(t *testing.T) { step.run(shell{t}) }) {
			_, _ = shell{t}.try("set +e; vagrant status; skein status; skein get pods -A -o wide; skein get events -A", t.Output())
			return
		}
	}
}

func refuseWithoutBinary(s shell) {
	s.run(`cp -r "$REPO"/{Vagrantfile,provision,examples} .
		mkdir -p bin build ../bin; cp -r "$REPO/build/images" build; cp "$REPO/bin/skein" ../bin
		ln -sf "$REPO/build/emulated.box" build/debian.box`)
	s.refuses("vagrant up", "set SKEIN_RELEASE")
	s.run(`[ -z "$(virsh list --all --name)" ]`)
}

func bringUpThree(s shell) {
	s.run("cp ../bin/skein bin; skein --version; vagrant up")
	s.await(`vagrant ssh skein1 -c "sudo skein get nodes"`)
	s.await(`vagrant ssh skein2 --no-tty -c "sudo skein kubeconfig" >"$KUBECONFIG"; skein config use-context skein2`)
	awaitHealthy(s, 3)
	s.run("skein token list")
}

func deployExample(s shell) {
	s.run("skein apply -f examples/hello/deployment.yaml -f examples/hello/service.yaml")
	startClient(s, "skein2")
	awaitReplicas(s)
	s.run(`[ $(skein get pods -l app=hello -o jsonpath='{range .items[*]}{.spec.nodeName}{"\n"}{end}' | sort -u | wc -l) = 3 ]`)
	awaitAnswers(s, "skein2")
}

func destroyFirst(s shell) {
	s.run("rm bin/skein; vagrant destroy --force skein1")
	s.await("skein get node skein1 | grep NotReady")
	s.await("skein annotate --overwrite service hello written-without=skein1")
	awaitAnswers(s, "skein2")
	s.run("skein status || true")
}

func haltAndResume(s shell) {
	// The binary comes from a release from now on. What is in bin/ is for another architecture.
	s.run("vagrant halt; vagrant up skein2")
	s.run(`mkdir -p build/release; cp ../bin/skein build/release/skein-amd64
		{ head -c 18 ../bin/skein; printf '\xb7\0'; } >bin/skein
		vagrant up`)
	awaitHealthy(s, 3)
	s.run("skein get service hello -o yaml | grep 'written-without: skein1'")
	awaitReplicas(s)
	awaitAnswers(s, "skein2")
}

func addFourth(s shell) {
	s.run("mv build/release ../release; SKEIN_PEERS=4 SKEIN_RELEASE=../release/skein-amd64 vagrant up skein4")
	awaitHealthy(s, 4)
	startClient(s, "skein4")
	awaitAnswers(s, "skein4")
}

func destroyAll(s shell) {
	s.run(`rm bin/skein; vagrant destroy --force; [ -z "$(virsh list --all --name)" ]`)
}

func awaitHealthy(s shell, machines int) {
	s.await(fmt.Sprintf("skein status; [ $(skein get nodes | grep -cw Ready) = %d ]", machines))
}

func awaitReplicas(s shell) {
	s.await("skein get pods -o wide; skein get deployment hello | grep -w 3/3")
}

// startClient runs the example's client on a machine.
func startClient(s shell, machine string) {
	s.run(fmt.Sprintf(`sed 's/^  name: client/&-%[1]s/; s/^spec:/&\n  nodeName: %[1]s/' examples/hello/client.yaml | skein apply -f -`, machine))
}

// awaitAnswers waits until a series of requests to the Service's name has no failure and reaches every pod
// that is Ready, of which one at least is on another machine than the client.
func awaitAnswers(s shell, machine string) {
	s.await(fmt.Sprintf(`skein exec client-%[1]s -- sh -ec 'for i in $(seq 15); do timeout 60 wget -qO- http://hello.default.svc.cluster.local; done' >answers
		sort answers | uniq -c
		skein get pods -l app=hello --no-headers -o 'custom-columns=:metadata.name,:spec.nodeName,:status.conditions[?(@.type=="Ready")].status' | grep -w True | tee ready
		grep -qvw %[1]s ready
		while read -r pod _; do grep -q $pod answers; done <ready`, machine))
}
