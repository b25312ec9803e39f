package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// load is a fault that takes nothing away and hits all peers. The cluster is to go on through it.
type load struct {
	name string
	// begin returns once the load is there, with what ends it. That fails if the load has not had its effect.
	begin func(ctx context.Context, r *run) (end func() error, err error)
	// goal is the 99th percentile of a write's time.
	goal time.Duration
}

func listLoads() []load {
	return []load{
		{"all pods burn CPU", runOnAllPeers(16, "while :; do :; done"), time.Second},
		{"all pods sync", runOnAllPeers(8, "while :; do dd if=/dev/zero of=/scratch/$i bs=64k count=4 conv=fsync 2>/dev/null; done"), time.Second},
		// Each tail keeps what it reads until the kernel kills it; the file takes the page cache.
		{"memory pressure", runOnAllPeers(2, "while :; do dd if=/dev/zero of=/scratch/$i bs=1M count=100 2>/dev/null; tail /dev/zero; done"), time.Second},
		{"a log flood", runOnAllPeers(2, "yes a line of a program that logs every turn of its loop at the level debug"), time.Second},
		{"a controller in a hot loop", runHotLoop, time.Second},
		{"every sync takes 250 ms", func(_ context.Context, r *run) (func() error, error) {
			r.syncs.delay.Store(int64(250 * time.Millisecond))
			return func() error { r.syncs.delay.Store(0); return nil }, nil
		}, 2 * time.Second},
	}
}

// loadManifest has a pod on every peer run a script so many times at once. It requests less memory than it takes, and
// has the lowest priority: so it is the first to be evicted.
const loadManifest = `
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: { name: load }
value: -10
---
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: load }
spec:
  selector: { matchLabels: { app: load } }
  template:
    metadata: { labels: { app: load } }
    spec:
      terminationGracePeriodSeconds: 1
      priorityClassName: load
      containers:
        - name: c
          image: skein.dev/examples/busybox:1
          imagePullPolicy: IfNotPresent
          command: [sh, -c, "for i in $$(seq %d); do (sleep 3; %s) & done; wait"]
          volumeMounts: [{ name: scratch, mountPath: /scratch }]
      volumes: [{ name: scratch, emptyDir: {} }]
`

func runOnAllPeers(times int, script string) func(context.Context, *run) (func() error, error) {
	return func(ctx context.Context, r *run) (func() error, error) {
		_, err := r.mesh.runSkein(ctx, fmt.Appendf(nil, loadManifest, times, script), "kubectl", "apply", "-f", "-")
		if err == nil {
			_, err = r.mesh.runSkein(ctx, nil, "kubectl", "rollout", "status", "daemonset/load", "--timeout=180s")
		}
		return func() error {
			_, err := r.mesh.runSkein(ctx, nil, "kubectl", "delete", "daemonset/load", "--cascade=foreground", "--timeout=180s")
			return err
		}, err
	}
}

// hotWorkers is how many requests the controller has under way at each peer.
const hotWorkers = 100

// runHotLoop plays a tenant's controller whose workers list all pods and write an object, without a pause.
func runHotLoop(ctx context.Context, r *run) (func() error, error) {
	const rights = `{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: hot},
  roleRef: {kind: ClusterRole, name: edit}, subjects: [{kind: User, name: hot}]}`
	if _, err := r.mesh.runSkein(ctx, []byte("---\n"+rights), "kubectl", "apply", "-f", "-"); err != nil {
		return nil, err
	}
	clients, err := r.mesh.makeClients(ctx, "hot")
	if err != nil {
		return nil, err
	}
	var over atomic.Bool
	var workers sync.WaitGroup
	var written atomic.Int64
	for i := range hotWorkers * len(clients) {
		api := clients[i%len(clients)].CoreV1()
		object := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("hot-", i)}}
		workers.Go(func() {
			_, _ = api.ConfigMaps(namespace).Create(ctx, object, metav1.CreateOptions{}) // it may be there
			for !over.Load() {
				api.RESTClient().Get().Namespace(namespace).Resource("pods").Do(ctx)
				object.Data = map[string]string{"at": time.Now().String()}
				if _, err := api.ConfigMaps(namespace).Update(ctx, object, metav1.UpdateOptions{}); err == nil {
					written.Add(1)
				}
			}
		})
	}
	return func() error {
		over.Store(true)
		if workers.Wait(); written.Load() == 0 {
			return errors.New("the controller has written nothing")
		}
		return nil
	}, nil
}

// The memory of a peer under load, and that of its pods.
const (
	peerMemory = 1536 << 20
	podsMemory = 512 << 20
)

// makeSmallPeers starts the peers as machines of peerMemory, so that pods can use it up. It puts a file into dir.
func (m *mesh) makeSmallPeers(ctx context.Context, dir string) error {
	var machine unix.Sysinfo_t
	if err := unix.Sysinfo(&machine); err != nil {
		return fmt.Errorf("read the size of memory: %w", err)
	}
	const settings = "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\nsystemReserved: {memory: '%d'}\n"
	file := filepath.Join(dir, "kubelet.yaml")
	if err := os.WriteFile(file, fmt.Appendf(nil, settings, int64(machine.Totalram)*int64(machine.Unit)-podsMemory), 0o600); err != nil {
		return fmt.Errorf("write the kubelets' settings: %w", err)
	}
	m.settings = "kubelet-config=" + file
	if err := m.startPeers(ctx); err != nil {
		return err
	}
	cgroups, err := m.listCgroups(ctx)
	for _, cgroup := range cgroups {
		file := filepath.Join("/sys/fs/cgroup/memory", cgroup, "memory.limit_in_bytes")
		if _, missing := os.Stat(file); missing != nil { // cgroup v2
			file = filepath.Join("/sys/fs/cgroup", cgroup, "memory.max")
		}
		err = errors.Join(err, os.WriteFile(file, fmt.Append(nil, peerMemory), 0))
	}
	return err
}

// selectLoads returns the loads with these names, separated by commas; all if there is none.
func selectLoads(names string) ([]load, error) {
	if names == "" {
		return listLoads(), nil
	}
	var out []load
	for name := range strings.SplitSeq(names, ",") {
		before := len(out)
		for _, l := range listLoads() {
			if l.name == name {
				out = append(out, l)
			}
		}
		if len(out) == before {
			return nil, fmt.Errorf("load %q: tests/chaos/load.go has none of that name", name)
		}
	}
	return out, nil
}
