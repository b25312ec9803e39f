package e2e_test

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	podresources "k8s.io/kubelet/pkg/apis/podresources/v1"
)

// accelerators are those of testdata/accelerators.yaml.
type accelerators struct {
	*testing.T
	shared string
}

// deviceUser is a pod that computes.
type deviceUser struct{ device, container string }

func deployAccelerators(t *testing.T, node string) accelerators {
	t.Helper()
	a := accelerators{t, t.TempDir()}
	build := exec.Command("go", "build", "-trimpath", "-o", a.shared, "./accelerator")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the plugins: %v: %s", err, out)
	}
	template, err := os.ReadFile("testdata/accelerators.yaml")
	if err != nil {
		t.Fatal(err)
	}
	manifest := filepath.Join(a.shared, "manifest.yaml")
	if err := os.WriteFile(manifest, []byte(strings.NewReplacer("NODE", node, "SHARED", a.shared).Replace(string(template))), 0o600); err != nil {
		t.Fatal(err)
	}
	kubectl(t, "apply", "-f", manifest)
	t.Cleanup(func() {
		a.kubectl("delete", "deployments", "--all", "--cascade=foreground", "--timeout=2m") // while the driver is there
		kubectl(t, "delete", "-f", manifest, "--ignore-not-found", "--timeout=2m")
	})
	return a
}

func (a accelerators) kubectl(args ...string) string {
	a.Helper()
	return kubectl(a.T, append([]string{"-n", "accelerators"}, args...)...)
}

// waitForUsers returns the pods by name once four of them compute, none of them in a container of
// the old ones. It fails the test if a device was given twice, or a pod has failed.
func (a accelerators) waitForUsers(what string, old ...deviceUser) map[string]deviceUser {
	a.Helper()
	users, c := map[string]deviceUser{}, client(a.T, "p1").CoreV1().Pods("accelerators")
	eventually(a.T, what, 3*time.Minute, func() error {
		if twice, err := os.ReadFile(filepath.Join(a.shared, "twice")); err == nil {
			a.Fatalf("%s: a device was given twice: %s", what, twice)
		}
		list, err := c.List(a.Context(), metav1.ListOptions{LabelSelector: "uses"})
		if err != nil {
			return err
		}
		clear(users)
		for _, p := range list.Items {
			if p.Status.Phase == corev1.PodFailed && p.DeletionTimestamp == nil {
				a.Fatalf("%s: %s has failed: %s", what, p.Name, p.Status.Message)
			}
			st := p.Status.ContainerStatuses
			if len(st) == 0 || st[0].State.Running == nil || slices.ContainsFunc(old, func(u deviceUser) bool { return u.container == st[0].ContainerID }) {
				return fmt.Errorf("%s: %+v", p.Name, p.Status)
			}
			log, err := c.GetLogs(p.Name, &corev1.PodLogOptions{}).DoRaw(a.Context())
			if err != nil {
				return err
			}
			users[p.Name] = deviceUser{strings.TrimSpace(string(log)), st[0].ContainerID}
		}
		var devices []string
		for _, u := range users {
			devices = append(devices, u.device)
		}
		if slices.Sort(devices); !slices.Equal(devices, []string{"claimed-0", "claimed-1", "counted-0", "counted-1"}) {
			return fmt.Errorf("the pods have %v", users)
		}
		return nil
	})
	return users
}

// replaceUsers deletes the pods that have the devices number 1, with the flags of kubectl. The
// others must go on: a kubelet that has forgotten them would give away the devices number 0.
func (a accelerators) replaceUsers(what string, before map[string]deviceUser, flags ...string) map[string]deviceUser {
	a.Helper()
	var old []deviceUser
	args := append([]string{"delete", "pod", "--wait=false"}, flags...)
	for name, u := range before {
		if strings.HasSuffix(u.device, "-1") {
			args, old = append(args, name), append(old, u)
		}
	}
	a.kubectl(args...)
	after := a.waitForUsers(what, old...)
	for name, u := range before {
		if strings.HasSuffix(u.device, "-0") && after[name] != u {
			a.Errorf("%s: %s had %v and has %v", what, name, u, after[name])
		}
	}
	return after
}

// listPodResources returns the device of each pod that has one, as the node tells its agents.
func (a accelerators) listPodResources(node string) map[string]string {
	a.Helper()
	socket := filepath.Join(lab.dir, node, "kubelet", "pod-resources", "kubelet.sock")
	conn, err := grpc.NewClient("unix:"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		a.Fatal(err)
	}
	defer conn.Close()
	list, err := podresources.NewPodResourcesListerClient(conn).List(a.Context(), &podresources.ListPodResourcesRequest{})
	if err != nil {
		a.Fatal(err)
	}
	out := map[string]string{}
	for _, p := range list.PodResources {
		for _, d := range p.Containers[0].Devices {
			out[p.Name] = d.DeviceIds[0]
		}
		for _, d := range p.Containers[0].DynamicResources {
			out[p.Name] = d.ClaimResources[0].DeviceName
		}
	}
	return out
}

// It runs on a worker, whose kubelet has the fewest rights.
func TestNoDeviceIsGivenTwiceWhateverRestarts(t *testing.T) {
	if os.Getenv("NIGHTLY") == "" {
		t.Skip("it takes a minute: `make nightly` runs it")
	}
	healthy(t)
	addWorker(t)
	a := deployAccelerators(t, "w1")
	users := a.waitForUsers("the first pods")
	if got := a.listPodResources("w1"); !maps.EqualFunc(got, users, func(device string, u deviceUser) bool { return device == u.device }) {
		t.Errorf("pod-resources says %v, the pods %v", got, users)
	}
	users = a.replaceUsers("after deletions by force", users, "--force", "--grace-period=0")

	skein(t, "lab", "kill", "w1", "--daemon-only")
	users = a.replaceUsers("after the daemon was killed", users)

	a.kubectl("delete", "pod", "-l", "app=plugins", "--wait=false")
	users = a.replaceUsers("after the plugins were replaced", users)

	skein(t, "lab", "kill", "w1")
	skein(t, "lab", "start", "w1")
	after := a.waitForUsers("after the machine has restarted", slices.Collect(maps.Values(users))...)
	if !maps.EqualFunc(users, after, func(x, y deviceUser) bool { return x.device == y.device }) {
		t.Errorf("before the machine's restart the pods had %v, after it %v", users, after)
	}

	a.kubectl("delete", "deployments", "--all", "--cascade=foreground", "--timeout=2m")
	if left := skein(t, "lab", "exec", "w1", "--", "ls", "/var/run/cdi"); left != "" {
		t.Errorf("the pods have gone, and claims are still prepared: %s", left)
	}
}
