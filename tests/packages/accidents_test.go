//go:build packages

package packages_test

import (
	"fmt"
	"strings"
	"testing"
)

const database = `{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {selector: {matchLabels: {app: db}},
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 20Mi}}}}],
  template: {metadata: {labels: {app: db}}, spec: {terminationGracePeriodSeconds: 1,
    containers: [{name: db, image: "skein.dev/examples/busybox:1", command: [sleep, infinity], volumeMounts: [{name: data, mountPath: /data}]}]}}}}`

// readIndented returns the lines of a page that begin with a command, up to the next empty one.
func readIndented(t *testing.T, page, command string) string {
	t.Helper()
	return host(t, `sed -n '/^    %s/,/^$/p' docs/%s | grep .`, command, page)
}

// These commands need several machines, and something to have happened to them.
func TestThePagesHelpAfterAccidents(t *testing.T) {
	all := bootMachines(t, 4)
	first, stolen, spare := all[0], all[2], all[3]
	for _, m := range all {
		m.receive("/root", release(t, "HEAD")+"/*.airgap.tar")
		m.run("tar -xf *.tar; sh skein/install.sh")
	}
	const vip, importImages = "198.18.0.100", "skein image import skein/images/hello*.tar skein/images/busybox*.tar"
	join := func(m *machine) {
		m.run(fmt.Sprintf("echo %s | skein join %s --token-file - --detach", first.run("skein token create --quiet"), first.address))
		first.await(isHealthy)
	}
	first.run(strings.ReplaceAll(readIndented(t, "guides/api-address.md", "skein up --detach --vip"), "192.0.2.10", vip))
	spare.await("curl -fk https://" + vip + ":6443/readyz")
	join(all[1])
	join(stolen)
	first.run(importImages + "; skein cordon m1 m2; printf -- '---\\n%s' '" + database + "' | skein apply -f -; skein rollout status --timeout 3m statefulset/db; skein uncordon m1 m2")

	t.Log("a machine with a volume is stolen")
	stolen.cutPower()
	first.await("skein get node m3 | grep NotReady")
	first.run(strings.ReplaceAll(readIndented(t, "operate/keys.md", "skein remove"), "node3", stolen.name))
	first.await("skein describe pod db-0 | grep -F \"didn't match PersistentVolume's node affinity\"")
	first.run(readIndented(t, "guides/storage.md", "skein delete pvc data"))
	first.await("skein exec db-0 -- touch /data/new")

	t.Log("two of three burn")
	join(spare)
	first.await("skein status | grep '3 of 3 voters'")
	all[1].cutPower()
	spare.cutPower()
	first.await("skein status | grep 'nothing can be written'")
	first.run("set +e\n" + readIndented(t, "operate/recovery.md", "skein recover")) // the first only asks
	first.run("skein apply -f skein/examples/hello/; skein snapshot key >backup.key; skein snapshot save monday --key-file backup.key")

	t.Log("and so does the last")
	first.cutPower()
	spare.boot()
	spare.receive("/root", first.root+"/root/monday "+first.root+"/root/backup.key")
	spare.run("skein reset --yes --force\n" + readIndented(t, "operate/backup.md", "skein snapshot restore") + "\n" + importImages)
	spare.await("curl -fm 2 http://$(skein get service hello -o jsonpath={.spec.clusterIP})")
}
