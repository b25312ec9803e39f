package cgroup

import (
	"maps"
	"slices"
	"strings"
	"testing"
)

func TestTheMountedHierarchies(t *testing.T) {
	for _, c := range []struct {
		rule, mountinfo string
		want            []string
		unified         bool
	}{
		{
			rule:      "cgroup v2",
			mountinfo: "30 23 0:26 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw,nsdelegate", want: []string{"/sys/fs/cgroup"}, unified: true,
		},
		{
			rule: "v1 has one for each controller, and v2 beside them is not unified",
			mountinfo: "31 30 0:27 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n" +
				"33 30 0:29 / /sys/fs/cgroup/cpu,cpuacct rw shared:9 - cgroup cgroup rw,cpu,cpuacct\n" +
				"34 30 0:30 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory",
			want: []string{"/sys/fs/cgroup/unified", "/sys/fs/cgroup/cpu,cpuacct", "/sys/fs/cgroup/memory"},
		},
		{
			rule: "a VPN client's v1 mount does not make a v2 machine a v1 machine",
			mountinfo: "30 23 0:26 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n" +
				"90 30 0:50 / /sys/fs/cgroup/net_cls rw - cgroup net_cls rw,net_cls",
			want: []string{"/sys/fs/cgroup"}, unified: true,
		},
		{
			rule: "what is mounted over another hides it",
			mountinfo: "31 30 0:27 / /sys/fs/cgroup rw - cgroup cgroup rw,cpu\n" +
				"32 30 0:28 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw",
			want: []string{"/sys/fs/cgroup"}, unified: true,
		},
		{rule: "other file systems and cut lines", mountinfo: "1 2 0:1 / / rw - ext4 /dev/sda rw\n31 30 - cgroup\nnonsense", unified: true},
	} {
		tree := &Tree{root: "/", hierarchies: parseMounts([]byte(c.mountinfo))}
		var got []string
		for _, h := range tree.hierarchies {
			got = append(got, h.dir)
		}
		if !slices.Equal(got, c.want) || tree.Unified() != c.unified {
			t.Errorf("%s: got %v, unified %v; want %v, %v", c.rule, got, tree.Unified(), c.want, c.unified)
		}
	}
}

func TestLimitsGoIntoTheFilesOfTheirController(t *testing.T) {
	all := Limits{CPUShares: 1024, CPUQuota: 50000, CPUPeriod: 100000, MemoryBytes: 1 << 20, Pids: 10}
	rare := Limits{Swap: ForbidSwap, HugePages: map[string]uint64{"2MB": 4 << 20, "1GB": 0}}
	for _, c := range []struct {
		rule    string
		h       hierarchy
		limits  Limits
		unified bool
		want    string
	}{
		{"v2", hierarchy{unified: true}, all, true, "cpu.max=50000 100000 cpu.weight=39 memory.max=1048576 pids.max=10"},
		{"v2 without a quota", hierarchy{unified: true}, Limits{CPUPeriod: 100000}, true, "cpu.max=max 100000"},
		{"v2 beside v1 has no controllers", hierarchy{unified: true}, all, false, ""},
		{"v1's cpu", hierarchy{controllers: []string{"cpu", "cpuacct"}}, all, false, "cpu.cfs_period_us=100000 cpu.cfs_quota_us=50000 cpu.shares=1024"},
		{"v1's memory", hierarchy{controllers: []string{"memory"}}, all, false, "memory.limit_in_bytes=1048576"},
		{"v1's pids", hierarchy{controllers: []string{"pids"}}, all, false, "pids.max=10"},
		{"v2's swap and huge pages", hierarchy{unified: true}, rare, true, "hugetlb.1GB.max=0 hugetlb.2MB.max=4194304 memory.swap.max=0"},
		{"v1's huge pages", hierarchy{controllers: []string{"hugetlb"}}, rare, false, "hugetlb.1GB.limit_in_bytes=0 hugetlb.2MB.limit_in_bytes=4194304"},
		{"v1's swap", hierarchy{controllers: []string{"memory"}}, rare, false, "memory.swappiness=0"},
		{"v2's disk", hierarchy{unified: true}, Limits{IOWeight: 800}, true, "io.bfq.weight=800 io.weight=800"},
		{"v1's disk", hierarchy{controllers: []string{"blkio"}}, Limits{IOWeight: 800}, false, "blkio.bfq.weight=800"},
		{"no limits", hierarchy{controllers: []string{"cpu", "memory", "pids"}}, Limits{}, false, ""},
	} {
		files := c.h.limitFiles(c.limits, c.unified)
		var got []string
		for _, name := range slices.Sorted(maps.Keys(files)) {
			got = append(got, name+"="+files[name])
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %v, want %s", c.rule, got, c.want)
		}
	}
}

func TestOnlyCgroupsBelowTheRootAreTouched(t *testing.T) {
	for _, c := range []struct {
		root, path string
		want       bool
	}{
		{"/peer", "/peer/kubepods", true},
		{"/peer", "peer/kubepods/podx", true},
		{"/peer", "/peer", false},
		{"/peer", "/peers/kubepods", false},
		{"/peer", "/peer/../other", false},
		{"/", "/kubepods", true},
		{"/", "/", false},
	} {
		tree := &Tree{root: c.root}
		if got := tree.isBelowRoot(c.path); got != c.want {
			t.Errorf("%s below %s: got %v, want %v", c.path, c.root, got, c.want)
		}
		if c.want {
			continue
		}
		if err := tree.Remove(c.path); err == nil {
			t.Errorf("%s was removed from outside of %s", c.path, c.root)
		}
	}
}
