package scrape

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/prometheus/procfs"
	"github.com/prometheus/procfs/blockdevice"
)

func (s *Scraper) listOwnSources() []Source {
	return []Source{
		{Job: "node-exporter", Read: s.writeMachine},
		{Job: "kube-state-metrics", Read: s.writeState, MaxSeries: 10_000},
	}
}

// exposition writes samples in Prometheus's text format.
type exposition struct {
	w     io.Writer
	line  []byte
	typed map[string]bool
	err   error
}

// addSample writes a sample; pairs are the names and values of its labels.
func (e *exposition) addSample(name string, value float64, pairs ...string) {
	e.line = e.line[:0]
	if e.typed == nil {
		e.typed = map[string]bool{}
	}
	if !e.typed[name] {
		kind := " gauge\n"
		if strings.HasSuffix(name, "_total") {
			kind = " counter\n"
		}
		e.line, e.typed[name] = append(e.line, "# TYPE "+name+kind...), true
	}
	e.line = append(append(e.line, name...), '{')
	for pair := range slices.Chunk(pairs, 2) {
		e.line = append(strconv.AppendQuote(append(append(e.line, pair[0]...), '='), pair[1]), ',')
	}
	e.line = append(strconv.AppendFloat(append(e.line, "} "...), value, 'g', -1, 64), '\n')
	_, err := e.w.Write(e.line)
	e.err = cmp.Or(e.err, err)
}

// writeMachine writes the most asked for of node_exporter's metrics, and the two about the node
// that the kubelet has at /metrics/resource, whose others would repeat those of cAdvisor.
func (s *Scraper) writeMachine(_ context.Context, w io.Writer) error {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return err
	}
	e := &exposition{w: w}
	err = errors.Join(e.addCPUs(proc), e.addMemory(proc))
	e.addNetwork(proc)
	e.addDisks()
	for _, path := range []string{"/", s.cfg.DataDir} {
		var fs syscall.Statfs_t
		if syscall.Statfs(path, &fs) == nil {
			e.addSample("node_filesystem_size_bytes", float64(fs.Blocks)*float64(fs.Bsize), "mountpoint", path)
			e.addSample("node_filesystem_avail_bytes", float64(fs.Bavail)*float64(fs.Bsize), "mountpoint", path)
		}
	}
	return cmp.Or(err, e.err)
}

func (e *exposition) addCPUs(proc procfs.FS) error {
	stat, err := proc.Stat()
	if err != nil {
		return err
	}
	for number, c := range stat.CPU {
		for mode, v := range map[string]float64{
			"user": c.User, "nice": c.Nice, "system": c.System, "idle": c.Idle, "iowait": c.Iowait, "irq": c.IRQ, "softirq": c.SoftIRQ, "steal": c.Steal,
		} {
			e.addSample("node_cpu_seconds_total", v, "cpu", strconv.FormatInt(number, 10), "mode", mode)
		}
	}
	c := stat.CPUTotal
	e.addSample("node_cpu_usage_seconds_total", c.User+c.Nice+c.System+c.IRQ+c.SoftIRQ+c.Steal)
	e.addSample("node_boot_time_seconds", float64(stat.BootTime))
	if load, err := proc.LoadAvg(); err == nil {
		e.addSample("node_load1", load.Load1)
		e.addSample("node_load5", load.Load5)
		e.addSample("node_load15", load.Load15)
	}
	return nil
}

func (e *exposition) addMemory(proc procfs.FS) error {
	m, err := proc.Meminfo()
	if err != nil {
		return err
	}
	for name, v := range map[string]*uint64{
		"MemTotal": m.MemTotalBytes, "MemAvailable": m.MemAvailableBytes, "MemFree": m.MemFreeBytes, "Buffers": m.BuffersBytes, "Cached": m.CachedBytes,
		"Slab": m.SlabBytes, "SwapTotal": m.SwapTotalBytes, "SwapFree": m.SwapFreeBytes,
	} {
		if v != nil {
			e.addSample("node_memory_"+name+"_bytes", float64(*v))
		}
	}
	if m.MemTotalBytes != nil && m.MemAvailableBytes != nil {
		e.addSample("node_memory_working_set_bytes", float64(*m.MemTotalBytes)-float64(*m.MemAvailableBytes))
	}
	return nil
}

// HasPrefix reports whether name begins with one of the prefixes.
func HasPrefix(name string, prefixes ...string) bool {
	return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(name, p) })
}

// addNetwork adds the devices that are no pod's, of our pod network or of the usual others.
func (e *exposition) addNetwork(proc procfs.FS) {
	devices, _ := proc.NetDev() // the rest is of use without
	for name, d := range devices {
		if name == "lo" || HasPrefix(name, "skp", "veth", "cali", "lxc") {
			continue
		}
		for metric, v := range map[string]uint64{
			"receive_bytes": d.RxBytes, "receive_errs": d.RxErrors, "receive_drop": d.RxDropped,
			"transmit_bytes": d.TxBytes, "transmit_errs": d.TxErrors, "transmit_drop": d.TxDropped,
		} {
			e.addSample("node_network_"+metric+"_total", float64(v), "device", name)
		}
	}
}

// addDisks adds whole disks that have been read.
func (e *exposition) addDisks() {
	fs, err := blockdevice.NewDefaultFS()
	if err != nil {
		return // the rest is of use without
	}
	whole, _ := fs.SysBlockDevices()
	disks, _ := fs.ProcDiskstats()
	const sector = 512
	for _, d := range disks {
		if name := d.DeviceName; d.ReadIOs > 0 && slices.Contains(whole, name) && !HasPrefix(name, "loop", "ram", "zram") {
			e.addSample("node_disk_read_bytes_total", float64(d.ReadSectors*sector), "device", name)
			e.addSample("node_disk_written_bytes_total", float64(d.WriteSectors*sector), "device", name)
			e.addSample("node_disk_io_time_seconds_total", float64(d.IOsTotalTicks)/1000, "device", name)
		}
	}
}
