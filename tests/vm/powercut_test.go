//go:build linux && vm

package vm_test

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"skein.dev/skein/tests/vm"
)

const (
	registryHost = vm.Gateway + ":5000"
	// volumePod has a claim of its own, and is ready once its name is on the volume.
	volumePod = `{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: NAME}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: NAME}, spec: {volumes: [{name: data, persistentVolumeClaim: {claimName: NAME}}],
  containers: [{name: c, image: "skein.dev/examples/busybox:1", command: [sleep, infinity], volumeMounts: [{name: data, mountPath: /data}]}]}}`
	// writeSteadily creates ConfigMaps through the API, and prints a check for each that is acknowledged.
	writeSteadily = `skein proxy --port 8001 >/dev/null 2>&1 &
		for i in $(seq 100000); do
			curl -fsm 30 -o /dev/null -H 'Content-Type: application/json' -d '{"metadata":{"name":"'$round-$i'"}}' \
				http://127.0.0.1:8001/api/v1/namespaces/default/configmaps && echo "check: grep -qx configmap/$round-$i written"
			sleep $pause
		done`
	// allPodsRun holds when every pod has a container that was started in this boot and answers.
	allPodsRun = "for pod in $(skein get pods -o name); do try skein exec $pod -- true; done"
)

// powerCut is something that a peer does when it loses its power.
type powerCut struct {
	name string
	// work prints "check: COMMAND" for what has been acknowledged, and "cut" when it is time.
	work string
	// afterwards is what a user would do again after the boot.
	afterwards string
}

func listPowerCuts() []powerCut {
	whole := func(pod, image string) string {
		return fmt.Sprintf("skein run %[1]s --image %[2]s; ok() { skein logs %[1]s | grep '/data: OK'; }; try ok; skein delete pod %[1]s --now", pod, image)
	}
	return []powerCut{
		{
			name:       "import",
			work:       `skein image import /one.tar; echo "check: skein image list | grep one:1"; skein image import /two.tar & sleep .5; echo cut`,
			afterwards: whole("one", "one:1") + "; skein image import /two.tar; " + whole("two", "two:1"),
		},
		{
			name: "pull",
			work: `skein image pull ` + registryHost + `/three:1; echo "check: skein image list | grep three:1"
				skein image pull ` + registryHost + `/four:1 & sleep .5; echo cut`,
			afterwards: whole("three", registryHost+"/three:1") + "; " + whole("four", registryHost+"/four:1"),
		},
		{
			name: "volume",
			work: `sed s/NAME/first/g /volume.yaml | skein apply -f -; skein wait --for=condition=Ready pod/first --timeout 5m
				skein exec first -- sh -c 'echo committed >/data/row; sync /data/row /data'; echo "check: try skein exec first -- grep committed /data/row"
				before=$(ls /var/lib/skein/volumes); sed s/NAME/second/g /volume.yaml | skein apply -f -
				while [ "$before" = "$(ls /var/lib/skein/volumes)" ]; do sleep .05; done; echo cut`,
			afterwards: "try skein exec second -- touch /data/row",
		},
		{
			name: "rotation",
			work: `skein create secret generic password --from-literal key=value; echo "check: skein get secret password -o yaml | grep dmFsdWU="
				touch /run/before; skein ca rotate &
				until [ -n "$(find /var/lib/skein/keys -type f -newer /run/before)" ]; do sleep .02; done; echo cut`,
			afterwards: "skein ca status; try skein ca rotate --now; skein get secret password -o yaml | grep dmFsdWU=",
		},
		{
			name: "upgrade",
			work: `before=$(stat -c %i /usr/local/bin/skein); /skein-new upgrade &
				while [ "$before" = "$(stat -c %i /usr/local/bin/skein)" ]; do sleep .05; done; echo cut`,
			afterwards: `try /skein-new upgrade --soak 1s; [ "$(skein --version)" = "$(/skein-new --version)" ]`,
		},
		{name: "writes", work: `pause=0 round=fast; (` + writeSteadily + `) & sleep 10; echo cut`},
	}
}

// QEMU and its disk's cache are killed in the middle of each kind of work that changes the disk, while a
// client writes. After the boot all that was acknowledged is there, and all pods run. CUT=NAME runs one of them.
func TestVMPowerCuts(t *testing.T) {
	m := bootServer(t, vm.Spec{VolatileCache: true, Files: vm.Files{
		"/one.tar": saveImage(t, "one:1", newSelfCheckingImage(t)), "/two.tar": saveImage(t, "two:1", newSelfCheckingImage(t)),
		"/volume.yaml": {Text: volumePod}, "/skein-new": {From: copyWithAnotherVersion(t)},
	}})
	serve(t, m.network, 5000, newRegistry(t, "three", "four"))

	t.Log("the disk loses what was written to it and not flushed")
	m.Run(`fill() { yes $1 | dd of=/block bs=4k count=1 iflag=fullblock status=none ${2:-}; }
		fill old; sync; fsfreeze --freeze /; fsfreeze --unfreeze /; fill new 'conv=notrunc oflag=direct'; dd if=/block iflag=direct bs=4k status=none | grep -m 1 new`)
	m.CutPower()
	m.PowerOn()
	m.Run("grep -m 1 old /block")

	m.Run("skein up --detach; skein image import /images/busybox.tar; skein apply -f /hello/client.yaml; " + allowPlainHTTP(registryHost) + "; sync /var/lib/skein/registry/*/*")
	cuts := slices.DeleteFunc(listPowerCuts(), func(c powerCut) bool { return c.name != cmp.Or(os.Getenv("CUT"), c.name) })
	if len(cuts) == 0 {
		t.Fatalf("CUT=%s names no power cut", os.Getenv("CUT"))
	}
	for _, c := range cuts {
		t.Logf("the power is cut during: %s", c.name)
		checks := m.workUntilCut(fmt.Sprintf("(pause=1 round=%s; %s) & sleep 3; %s; wait", c.name, writeSteadily, c.work))
		m.PowerOn()
		m.Run(isHealthy + "skein get configmaps -o name >written")
		if out, err := m.Try(strings.Join(checks, "\n")); err != nil || len(checks) == 0 {
			t.Fatalf("%s: of %d acknowledged things one is lost: %v\n%s\n%s", c.name, len(checks), err, out, strings.Join(checks, "\n"))
		}
		t.Logf("%s: all %d acknowledged things are there", c.name, len(checks))
		m.Run(c.afterwards + "\n" + allPodsRun)
	}
}

// workUntilCut runs a script, cuts the power when that says "cut", and returns the checks that it has printed.
func (m *server) workUntilCut(script string) (checks []string) {
	m.t.Helper()
	cmd := m.Command(m.t.Context(), "exec 2>&1; trap 'echo failed' ERR; "+script)
	out, err := cmd.StdoutPipe()
	must(m.t, err)
	must(m.t, cmd.Start())
	cut := false
	for lines := bufio.NewScanner(out); lines.Scan(); {
		switch check, found := strings.CutPrefix(lines.Text(), "check: "); {
		case found:
			checks = append(checks, check)
		case check == "cut":
			m.CutPower()
			cut = true
		case check == "failed" && !cut:
			m.t.Fatal("the work has failed")
		default:
			m.t.Log(check)
		}
	}
	if err := cmd.Wait(); !cut {
		m.t.Fatalf("the work has ended before the power was cut: %v", err)
	}
	return checks
}

// copyWithAnotherVersion returns a copy of the binary under test that differs in the last letter of its version.
func copyWithAnotherVersion(t *testing.T) string {
	t.Helper()
	version := strings.Fields(vm.Shell(t, `"$1" --version`, findBinary()))[1]
	path := vm.Shell(t, `cp "$1" "$2/skein"; echo "$2/skein"`, findBinary(), t.TempDir())
	changed := bytes.ReplaceAll(readFile(t, path), []byte(version), []byte(version[:len(version)-1]+"z"))
	must(t, os.WriteFile(path, changed, 0o755))
	return path
}
