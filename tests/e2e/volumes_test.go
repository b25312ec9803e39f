package e2e_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

// database is what charts of databases are made of: an ordinary user, a claim
// without a class, and a log that says what was found on the disk.
const database = `apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext: {runAsUser: 999, runAsNonRoot: true, fsGroup: 999}
      containers:
      - name: db
        image: skein.dev/examples/busybox:1
        command: [sh, -c, "ls -A /data; echo started >> /data/log && exec sleep 100000"]
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}
`

// apply creates what the manifest says until the test ends.
func apply(t *testing.T, manifest string) {
	t.Helper()
	run := func(verb string) error {
		cmd := command("kubectl", verb, "-f", "-")
		cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(manifest), nil, nil
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", verb, err, out)
		}
		return nil
	}
	if err := run("apply"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := run("delete"); err != nil {
			t.Error(err)
		}
	})
}

func TestADatabaseFindsItsDataAfterItsMachineWasOff(t *testing.T) {
	healthy(t)
	t.Cleanup(func() {
		kubectl(t, "delete", "pvc", "data-db-0", "--ignore-not-found")
		eventually(t, "the volume says until when it is kept", time.Minute, func() error {
			if all := kubectl(t, "get", "pv", "-o", "yaml"); !strings.Contains(all, "local.skein.dev/delete-after") {
				return errors.New(all)
			}
			return nil
		})
		kubectl(t, "delete", "pv", "--all", "--wait=false")
		eventually(t, "the volume is deleted", time.Minute, func() error {
			if left := kubectl(t, "get", "pv", "-o", "name"); left != "" {
				return errors.New(left)
			}
			return nil
		})
	})
	apply(t, database)
	kubectl(t, "rollout", "status", "statefulset/db", "--timeout=2m")
	if first := kubectl(t, "logs", "db-0"); strings.TrimSpace(first) != "" {
		t.Errorf("a new volume is not empty: %s", first)
	}
	node := strings.TrimSpace(kubectl(t, "get", "pod", "db-0", "-o", "jsonpath={.spec.nodeName}"))

	figures := kubectl(t, "get", "--raw", "/api/v1/nodes/"+node+"/proxy/metrics")
	if !strings.Contains(figures, `kubelet_volume_stats_used_bytes{namespace="default",persistentvolumeclaim="data-db-0"}`) {
		t.Error("the node does not say how full the volume is")
	}

	links := skein(t, "lab", "exec", node, "--", "sh", "-c", "cat /var/log/containers/db-0_default_db-*.log; ls /var/lib/kubelet/plugins_registry")
	if !strings.Contains(links, "local.skein.dev-reg.sock") {
		t.Errorf("agents do not find the kubelet's directory: %s", links)
	}

	skein(t, "lab", "kill", node)
	skein(t, "lab", "start", node)
	healthy(t)
	eventually(t, "the database runs again with its data", time.Minute, func() error {
		out, err := trySkein("kubectl", "exec", "db-0", "--", "cat", "/data/log")
		if err == nil && strings.Count(out, "started") != 2 {
			err = fmt.Errorf("it has %q", out)
		}
		return err
	})
}
