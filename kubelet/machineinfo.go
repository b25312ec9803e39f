package kubelet

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/topology"
)

// machineInfo holds the machine's size and identity, which do not change while
// the daemon runs.
type machineInfo struct {
	cpus   int64
	memory int64
	disk   int64
	tasks  int64 // the kernel's maximum of processes and threads
	swap   int64
	info   corev1.NodeSystemInfo

	hugePages map[corev1.ResourceName]int64 // bytes of each size, which memory includes
}

// readMachineInfo reads the machine's size and identity. Fields that cannot be
// read stay empty.
func readMachineInfo(root string) machineInfo {
	m := machineInfo{cpus: int64(runtime.NumCPU()), memory: readMemTotal(), disk: diskSize(root), tasks: readMaxPIDs()}
	m.info = corev1.NodeSystemInfo{
		MachineID: readLine("/etc/machine-id"), SystemUUID: readLine("/sys/class/dmi/id/product_uuid"),
		BootID:  readLine("/proc/sys/kernel/random/boot_id"),
		OSImage: readOSImage(), OperatingSystem: runtime.GOOS, Architecture: runtime.GOARCH,
	}
	if m.info.SystemUUID == "" {
		m.info.SystemUUID = m.info.MachineID
	}
	m.hugePages = topology.ReadHugePages(os.DirFS("/sys"))
	var sys unix.Sysinfo_t
	if unix.Sysinfo(&sys) == nil && sys.Totalswap > 0 {
		m.swap = int64(sys.Totalswap) * int64(sys.Unit)
		m.info.Swap = &corev1.NodeSwapStatus{Capacity: new(m.swap)}
	}
	var u unix.Utsname
	if err := unix.Uname(&u); err == nil {
		m.info.KernelVersion = unix.ByteSliceToString(u.Release[:])
	}
	return m
}

// readLine returns the content of a small file without surrounding white space,
// or "".
func readLine(path string) string {
	b, err := os.ReadFile(path)
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(b))
}

// readMaxPIDs returns the kernel's maximum number of processes and threads,
// or 0 if it cannot be read.
func readMaxPIDs() int64 {
	least := int64(0)
	for _, file := range []string{"pid_max", "threads-max"} {
		if n, err := strconv.ParseInt(readLine("/proc/sys/kernel/"+file), 10, 64); err == nil && (least == 0 || n < least) {
			least = n
		}
	}
	return least
}

// readOSImage returns the name of the distribution.
func readOSImage() string {
	b, err := os.ReadFile("/etc/os-release")
	if err != nil {
		return runtime.GOOS
	}
	for sc := bufio.NewScanner(bytes.NewReader(b)); sc.Scan(); {
		if v, ok := strings.CutPrefix(sc.Text(), "PRETTY_NAME="); ok {
			return strings.Trim(v, `"'`)
		}
	}
	return runtime.GOOS
}

// readMemTotal returns the machine's memory in bytes.
func readMemTotal() int64 {
	b, err := os.ReadFile("/proc/meminfo")
	if err != nil {
		return 0
	}
	for sc := bufio.NewScanner(bytes.NewReader(b)); sc.Scan(); {
		if f := strings.Fields(sc.Text()); len(f) >= 2 && f[0] == "MemTotal:" {
			kib, err := strconv.ParseInt(f[1], 10, 64)
			if err == nil {
				return kib << 10
			}
		}
	}
	return 0
}

// diskSize returns the size of root's file system; root need not exist yet.
func diskSize(root string) int64 {
	for dir := root; ; dir = filepath.Dir(dir) {
		var st syscall.Statfs_t
		if err := syscall.Statfs(dir, &st); err == nil {
			return int64(st.Blocks) * st.Bsize
		}
		if dir == "/" || dir == "." {
			return 0
		}
	}
}

// listCapacity returns what the machine has of each resource.
func (m machineInfo) listCapacity() corev1.ResourceList {
	out := corev1.ResourceList{
		corev1.ResourceCPU:              *resource.NewQuantity(m.cpus, resource.DecimalSI),
		corev1.ResourceMemory:           newBytes(m.memory),
		corev1.ResourceEphemeralStorage: newBytes(m.disk),
	}
	for name, bytes := range m.hugePages {
		out[name] = newBytes(bytes)
	}
	return out
}

// nodeCapacity returns the Node's capacity.
func (n *nodeSyncer) nodeCapacity() corev1.ResourceList {
	out := n.machine.listCapacity()
	out[corev1.ResourcePods] = *resource.NewQuantity(n.cfg.maxPods(n.machine.cpus), resource.DecimalSI)
	return out
}

// nodeAllocatable returns the capacity without the reserved resources: what all
// pods together may request.
func (n *nodeSyncer) nodeAllocatable() corev1.ResourceList {
	return subtractReserved(n.nodeCapacity(), n.reserved.sumAll())
}

// nodeAPIPort returns the port of the node API, 0 if it is not served.
func (c *Config) nodeAPIPort() int32 {
	_, port, err := net.SplitHostPort(c.Listen)
	if err != nil {
		return 0
	}
	n, err := strconv.ParseInt(port, 10, 32)
	if err != nil {
		return 0
	}
	return int32(n)
}

// listImages returns so many of the node's images, the largest first; all if most is -1.
func listImages(ctx context.Context, c *cri.Client, most int) ([]corev1.ContainerImage, error) {
	r, err := c.Images.ListImages(ctx, &runtimeapi.ListImagesRequest{})
	if err != nil {
		return nil, fmt.Errorf("list images: %w", err)
	}
	out := make([]corev1.ContainerImage, 0, len(r.Images))
	for _, i := range r.Images {
		names := append(slices.Clone(i.RepoDigests), i.RepoTags...)
		if len(names) > 0 {
			slices.Sort(names)
			out = append(out, corev1.ContainerImage{Names: names, SizeBytes: int64(i.Size)})
		}
	}
	slices.SortFunc(out, func(a, b corev1.ContainerImage) int {
		return cmp.Or(cmp.Compare(b.SizeBytes, a.SizeBytes), slices.Compare(a.Names, b.Names))
	})
	if most >= 0 {
		out = out[:min(len(out), most)]
	}
	return out, nil
}
