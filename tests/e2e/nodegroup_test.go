package e2e_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// labProvider has one machine, the w1 of a lab that is a cloud. The peer that runs it is in namespaces of its own,
// and reaches the lab through those of the test. As in a cloud, a machine that is listed comes up though the call
// is cut off: a new mesh moves its controllers just then.
const labProvider = `#!/bin/sh
set -e
there() { setsid -fw nsenter --target %[1]d --mount --net -- %[2]s lab --lab-dir %[3]s exec w1 -- %[2]s "$@"; }
case $1 in
list) cat %[3]s/machines ;;
create) echo "$3" >%[3]s/machines; there join "$SKEIN_JOIN_ADDRESS" --token-file - --config %[3]s/w1.yaml --name "$3" --detach >%[3]s/join.log 2>&1 ;;
delete) there reset --yes --data-dir %[3]s/w1; : >%[3]s/machines ;;
esac
`

func TestANodeGroupGetsAMachineForAPodAndGivesItBack(t *testing.T) {
	useOwnLab(t, "--cloud", "--peers", "3")
	for _, row := range []struct{ name, settings, role string }{{"worker", "{}", "worker"}, {"full", "fullPeers: true", "control-plane"}} {
		t.Run(row.name, func(t *testing.T) {
			skein(t, "lab", "up", "--workers", "1")
			t.Cleanup(func() { removeLabMachine(t) })
			skein(t, "lab", "exec", "w1", "--", lab.bin, "leave", "--data-dir", ofLab(t, "w1").Dir) // a machine that is in no mesh
			files := map[string]string{filepath.Join(lab.dir, "machines"): ""}
			for _, p := range peers {
				program := filepath.Join(ofLab(t, p).Dir, "providers", "lab")
				files[program], files[program+".yaml"] = fmt.Sprintf(labProvider, os.Getpid(), lab.bin, lab.dir), row.settings
			}
			files[filepath.Join(lab.dir, "group.yaml")] = `{apiVersion: mesh.skein.dev/v1alpha1, kind: NodeGroup, metadata: {name: spare},
  spec: {provider: lab, maxSize: 1, template: {labels: {sort: spare}, allocatable: {cpu: "1", memory: 1Gi}}, scaleDown: {unneededTime: 5s}}}`
			for path, text := range files {
				if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
					t.Fatal(err)
				}
			}
			kubectl(t, "apply", "-f", filepath.Join(lab.dir, "group.yaml"))
			t.Cleanup(func() {
				t.Log(kubectl(t, "describe", "nodegroup", "spare"))
				kubectl(t, "delete", "nodegroup/spare", "pod/picky", "--ignore-not-found", "--wait=false")
			})
			kubectl(t, "run", "picky", "--image=skein.dev/examples/hello:v1", "--image-pull-policy=IfNotPresent", `--overrides={"spec":{"nodeSelector":{"sort":"spare"}}}`)
			kubectlShows(t, "the pod runs on a new machine", "Running spare-", "get", "pod", "picky", "-o", "jsonpath={.status.phase} {.spec.nodeName}")
			kubectlShows(t, "of the provider's class", row.role, "get", "nodes", "-l", "sort=spare")
			kubectlShows(t, "which the cloud knows", "lab://w1", "get", "nodes", "-l", "sort=spare", "-o", "jsonpath={..providerID}")
			kubectlShows(t, "which it keeps", "picky has no controller", "get", "nodegroup", "spare", "-o", "jsonpath={.status.machines[0].message}")
			kubectl(t, "annotate", "pod", "picky", "cluster-autoscaler.kubernetes.io/safe-to-evict=true")
			kubectlShows(t, "also if it may be evicted", "would fit on no other node", "get", "nodegroup", "spare", "-o", "jsonpath={.status.machines[0].message}")
			kubectl(t, "delete", "pod", "picky")
			kubectlShows(t, "the machine is gone", "[]", "get", "nodegroup", "spare", "-o", "jsonpath=[{.status.machines}]")
			if left := kubectl(t, "get", "nodes,peers", "-o", "name"); strings.Contains(left, "spare") {
				t.Errorf("left in the mesh: %s", left)
			}
			healthy(t)
		})
	}
}

// removeLabMachine takes w1 out of the lab, whatever the provider has left of it.
func removeLabMachine(t *testing.T) {
	t.Helper()
	dir := filepath.Join(lab.dir, "w1")
	if _, err := os.Stat(filepath.Join(dir, "peer.json")); err != nil {
		_ = os.MkdirAll(dir, 0o700)
		_ = os.WriteFile(filepath.Join(dir, "gone.json"), []byte("{}"), 0o600) // the lab does not know of `skein reset`
	}
	skein(t, "lab", "leave", "w1")
}
