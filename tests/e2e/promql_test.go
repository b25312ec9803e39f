package e2e_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/kubernetes"
)

// askPromQL returns how many series a query has, and its warnings.
func askPromQL(t *testing.T, c *kubernetes.Clientset, expr string) (series int, warnings string, err error) {
	t.Helper()
	var reply struct {
		Data     struct{ Result []any }
		Warnings []string
	}
	body, err := c.CoreV1().RESTClient().Get().AbsPath("/api/v1/query").Param("query", expr).DoRaw(t.Context())
	if err == nil {
		err = json.Unmarshal(body, &reply)
	}
	return len(reply.Data.Result), strings.Join(reply.Warnings, "; "), err
}

func waitForSeries(t *testing.T, c *kubernetes.Clientset, want int, expr string) {
	t.Helper()
	eventually(t, expr, 3*time.Minute, func() error {
		got, warnings, err := askPromQL(t, c, expr)
		if err == nil && got != want {
			return fmt.Errorf("%d series, want %d; %s", got, want, warnings)
		}
		return err
	})
}

func TestPromQLIsAnsweredForAllPeersToWhoMaySeeTheirPods(t *testing.T) {
	healthy(t)
	c := client(t, "p1")
	waitForSeries(t, c, len(peers), `node_memory_working_set_bytes > 0`)
	kubectl(t, "create", "rolebinding", "e2e-promql", "--clusterrole", "view", "--user", "tenant")
	t.Cleanup(func() { kubectl(t, "delete", "rolebinding", "e2e-promql") })
	for path, isAllowed := range map[string]bool{"/prometheus/namespaces/default": true, "/prometheus/namespaces/kube-system": false, "/prometheus": false, "": false} {
		eventually(t, "the tenant's rights at "+path, 10*time.Second, func() error {
			_, err := c.CoreV1().RESTClient().Get().AbsPath(path+"/api/v1/labels").SetHeader("Impersonate-User", "tenant").DoRaw(t.Context())
			if isAllowed && err == nil || !isAllowed && apierrors.IsForbidden(err) {
				return nil
			}
			return fmt.Errorf("got %v", err) //nolint:errorlint // it may be nil
		})
	}
}

const spinner = `apiVersion: v1
kind: Pod
metadata: {name: spinner, annotations: {prometheus.io/scrape: "true", prometheus.io/port: "8080"}}
spec:
  nodeName: p3
  terminationGracePeriodSeconds: 1
  containers:
  - name: spinner
    image: skein.dev/examples/busybox:1
    command: [sh, -c, "mkdir /www; echo 'geese 7' > /www/metrics; httpd -p 8080 -h /www; while true; do :; done"]
    resources: {limits: {cpu: 20m}}
`

func TestTheCurvesOfAKilledPeersPodsAreFoundThroughAnother(t *testing.T) {
	skipUnlessNightly(t)
	healthy(t)
	file := filepath.Join(t.TempDir(), "pod.yaml")
	if err := os.WriteFile(file, []byte(spinner), 0o600); err != nil {
		t.Fatal(err)
	}
	kubectl(t, "apply", "-f", file)
	t.Cleanup(func() { kubectl(t, "delete", "-f", file, "--ignore-not-found") })
	const cpu = `container_cpu_usage_seconds_total{pod="spinner", container="spinner", node="p3"}`
	c := client(t, "p1")
	waitForSeries(t, c, 1, `count_over_time(`+cpu+`[10m]) >= 4`) // two of them more than a minute ago
	killed := time.Now().Unix()
	skein(t, "lab", "kill", "p3")
	isDown := true
	t.Cleanup(func() {
		if isDown {
			restart(t, "p3")
		}
	})
	check := func() {
		t.Helper()
		waitForSeries(t, c, 1, fmt.Sprintf(`rate(%s[10m] @ %d) > 0`, cpu, killed))
		waitForSeries(t, c, 1, fmt.Sprintf(`timestamp(%s @ %d) > %[2]d - 60`, cpu, killed))
		waitForSeries(t, c, 1, fmt.Sprintf(`geese{pod="spinner"} @ %d == 7`, killed))
	}
	check()
	if _, warnings, _ := askPromQL(t, c, "up"); !strings.Contains(warnings, "p3") {
		t.Errorf("the warnings do not name p3: %q", warnings)
	}
	restart(t, "p3") // without what it had in memory
	isDown = false
	check()
}
