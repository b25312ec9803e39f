package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/api/sleep"
)

// databaseManifest is a StatefulSet of one pod, and the CSI driver with which its volume follows
// it to any peer. The pod says on its volume ten times a second who it is. The arguments are the
// shared folder and the pod's annotations.
const databaseManifest = `
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: { name: shareddisk.skein.dev }
spec: { attachRequired: true }
---
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: shareddisk }
spec:
  selector: { matchLabels: { app: shareddisk } }
  template:
    metadata: { labels: { app: shareddisk } }
    spec:
      terminationGracePeriodSeconds: 1
      tolerations: [{ operator: Exists }]
      containers:
        - name: c
          image: skein.dev/examples/busybox:1
          imagePullPolicy: IfNotPresent
          env: [{ name: NODE, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }]
          command: [/shared/shareddisk, $(NODE), /shared, /var/lib/kubelet/plugins_registry/shareddisk.sock]
          securityContext: { privileged: true }
          volumeMounts:
            - { name: shared, mountPath: /shared }
            - { name: kubelet, mountPath: /var/lib/kubelet, mountPropagation: Bidirectional }
      volumes:
        - { name: shared, hostPath: { path: %q, type: Directory } }
        - { name: kubelet, hostPath: { path: /var/lib/kubelet, type: Directory } }
---
apiVersion: v1
kind: PersistentVolume
metadata: { name: database }
spec:
  storageClassName: shareddisk
  capacity: { storage: 1Gi }
  accessModes: [ReadWriteOnce]
  csi: { driver: shareddisk.skein.dev, volumeHandle: database }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: database }
spec:
  selector: { matchLabels: { app: database } }
  template:
    metadata: { labels: { app: database }, annotations: { %s } }
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: c
          image: skein.dev/examples/busybox:1
          imagePullPolicy: IfNotPresent
          env:
            - { name: NODE, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.uid } } }
          command: [sh, -c, "while read at _ </proc/uptime && echo $at $POD $NODE >>/disk/beats; do sleep 0.1; done"]
          volumeMounts: [{ name: disk, mountPath: /disk }]
  volumeClaimTemplates:
    - metadata: { name: disk }
      spec: { storageClassName: shareddisk, accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Gi } } }
`

// database follows what the pods of the StatefulSet write.
type database struct {
	dir  string // the shared folder
	read int64  // bytes of the file that are counted
	beats
}

// beats sums up the lines that pods of the database have written.
type beats struct {
	pods   map[string]bool // all that have written
	newest string          // the pod that began last
	node   string          // of that pod
	at     float64         // of its last line, in seconds since the machine's start
	// pause is the longest time between two lines, in seconds, and late the number of lines that
	// a pod wrote after its successor had begun; both since they were last taken.
	pause float64
	late  int
}

// addLine counts one line: the time, the pod's UID and its node.
func (b *beats) addLine(line string) error {
	f := strings.Fields(line)
	if len(f) != 3 {
		return fmt.Errorf("beat %q: want time, pod and node", line)
	}
	at, err := strconv.ParseFloat(f[0], 64)
	if err != nil {
		return fmt.Errorf("beat %q: %w", line, err)
	}
	if b.pods[f[1]] && f[1] != b.newest {
		b.late++
		return nil
	}
	if b.pods == nil {
		b.pods, b.at = map[string]bool{}, at
	}
	b.pods[f[1]], b.pause = true, max(b.pause, at-b.at)
	b.newest, b.node, b.at = f[1], f[2], at
	return nil
}

// takeFigures returns the longest pause and the late lines since the last call.
func (b *beats) takeFigures() (pause float64, late int) {
	pause, late = b.pause, b.late
	b.pause, b.late = 0, 0
	return pause, late
}

// prepareFiles makes the volume and builds its driver, and returns the manifest.
func (d *database) prepareFiles(ctx context.Context, fenced bool) ([]byte, error) {
	if err := os.MkdirAll(filepath.Dir(d.beatsPath()), 0o755); err != nil {
		return nil, fmt.Errorf("make volume: %w", err)
	}
	if err := os.WriteFile(d.beatsPath(), nil, 0o600); err != nil {
		return nil, fmt.Errorf("make volume: %w", err)
	}
	build := exec.CommandContext(ctx, "go", "build", "-trimpath", "-o", d.dir, "skein.dev/skein/tests/chaos/shareddisk")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("build the CSI driver: %w: %s", err, out)
	}
	annotations := "" // the mesh is to find out by itself that it must not run twice
	if !fenced {
		annotations = "mesh.skein.dev/when-lost: run"
	}
	return fmt.Appendf(nil, databaseManifest, d.dir, annotations), nil
}

func (d *database) beatsPath() string { return filepath.Join(d.dir, "database", "beats") }

// readBeats counts the whole lines that are new.
func (d *database) readBeats() error {
	f, err := os.Open(d.beatsPath())
	if err != nil {
		return fmt.Errorf("read beats: %w", err)
	}
	defer f.Close()
	if _, err := f.Seek(d.read, io.SeekStart); err != nil {
		return fmt.Errorf("read beats: %w", err)
	}
	for lines := bufio.NewReader(f); ; {
		line, err := lines.ReadString('\n')
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("read beats: %w", err)
		}
		d.read += int64(len(line))
		if err := d.addLine(line); err != nil {
			return err
		}
	}
}

// waitWriting waits until the newest pod of the database writes.
func (d *database) waitWriting(ctx context.Context) error {
	if err := d.readBeats(); err != nil {
		return err
	}
	for before := d.at; d.at == before; {
		if sleep.For(ctx, 200*time.Millisecond) != nil {
			return fmt.Errorf("the database does not write; it last did on %q", d.node)
		}
		if err := d.readBeats(); err != nil {
			return err
		}
	}
	return nil
}

// attachVolumes plays the driver's external-attacher until ctx ends: it grants every attachment.
// There is one for each peer, so that those which can write go on.
func (m *mesh) attachVolumes(ctx context.Context, peer int) {
	for sleep.For(ctx, 500*time.Millisecond) == nil {
		ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
		attachments := m.clientOf(peer).StorageV1().VolumeAttachments()
		if all, err := attachments.List(ctx, metav1.ListOptions{ResourceVersion: "0"}); err == nil {
			for _, a := range all.Items {
				if !a.Status.Attached {
					a.Status.Attached = true
					_, _ = attachments.UpdateStatus(ctx, &a, metav1.UpdateOptions{}) // another peer's was faster, or the next round is
				}
			}
		}
		cancel()
	}
}

// declareOff plays an operator who says that a machine is off, or takes that back.
func (m *mesh) declareOff(ctx context.Context, name string, off bool) error {
	patch := `{"spec":{"taints":null}}` // the node's other taints come back by themselves
	if off {
		patch = fmt.Sprintf(`{"spec":{"taints":[{"key":%q,"effect":"NoExecute"}]}}`, corev1.TaintNodeOutOfService)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for peer := 0; ; peer = (peer + 1) % len(m.names) {
		if m.names[peer] == name {
			continue
		}
		_, err := m.clientOf(peer).CoreV1().Nodes().Patch(ctx, name, types.MergePatchType, []byte(patch), metav1.PatchOptions{})
		if err == nil {
			return nil
		}
		if sleep.For(ctx, 300*time.Millisecond) != nil {
			return fmt.Errorf("taint node %s: %w", name, err)
		}
	}
}
