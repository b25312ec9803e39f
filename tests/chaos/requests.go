package main

import (
	"bufio"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// workload is a Service of three replicas, and on each peer a pod that asks it again and
// again. Each writes down into a folder of the machine, which all peers of a lab share, when
// it asked and whether there was an answer.
const workload = `
apiVersion: v1
kind: Service
metadata: { name: chaos }
spec: { selector: { app: chaos }, ports: [{ port: 80, targetPort: 8080 }] }
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: chaos }
spec:
  replicas: 3
  selector: { matchLabels: { app: chaos } }
  template:
    metadata: { labels: { app: chaos } }
    spec:
      terminationGracePeriodSeconds: 2
      containers:
        - { name: c, image: "skein.dev/examples/hello:v1", imagePullPolicy: IfNotPresent, readinessProbe: { httpGet: { path: /healthz, port: 8080 }, periodSeconds: 1 } }
---
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: asks }
spec:
  selector: { matchLabels: { app: asks } }
  template:
    metadata: { labels: { app: asks } }
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: c
          image: skein.dev/examples/busybox:1
          imagePullPolicy: IfNotPresent
          env: [{ name: NODE, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }]
          command: [sh, -c, "while :; do at=$(date +%%s); timeout 2 wget -qO- http://chaos.default.svc.cluster.local >/dev/null 2>&1 && echo $at yes >>/requests/$NODE || echo $at no >>/requests/$NODE; sleep 0.3; done"]
          volumeMounts: [{ name: requests, mountPath: /requests }]
      volumes: [{ name: requests, hostPath: { path: %q, type: Directory } }]
`

// answers counts requests.
type answers struct{ yes, no int }

// countRequests counts the requests that the pods on the named peers made from one time to
// another, to the second.
func countRequests(dir string, peers []string, from, to time.Time) (answers, error) {
	var sum answers
	for _, name := range peers {
		f, err := os.Open(filepath.Join(dir, name))
		if os.IsNotExist(err) {
			continue // its pod has not asked yet
		}
		if err != nil {
			return sum, fmt.Errorf("count requests: %w", err)
		}
		lines := bufio.NewScanner(f)
		for lines.Scan() {
			at, answer, _ := strings.Cut(lines.Text(), " ")
			second, err := strconv.ParseInt(at, 10, 64)
			switch {
			case err != nil || second < from.Unix() || second >= to.Unix():
			case answer == "yes":
				sum.yes++
			default:
				sum.no++
			}
		}
		if err := f.Close(); err != nil {
			return sum, fmt.Errorf("count requests: %w", err)
		}
	}
	return sum, nil
}
