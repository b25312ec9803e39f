package main

import (
	"bytes"
	"context"
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"skein.dev/skein/api/sleep"
	"skein.dev/skein/api/status"
)

// The peers of a lab share the kernel's clock, and no namespace has a wall clock of its own. So the
// clock of a peer is stepped in its programs, which are the unchanged ones. Go reads it through a
// pointer to clock_gettime in the vDSO, code that each process maps privately: that pointer is led to
// a few instructions in the vDSO's unused end. Times of files, and pods, keep the right time.

// stepClock has the wall clock of a peer's programs be off by so much from now on; 0 puts it right.
// It waits until the mesh has noticed.
func (m *mesh) stepClock(ctx context.Context, name string, off time.Duration) error {
	var failures error
	stepped := 0
	for _, pid := range listProgramsIn(filepath.Join(m.dir, name)) {
		err := stepProcess(pid, off)
		if failures = errors.Join(failures, err); err == nil { // else it may have ended
			stepped++
		}
	}
	if stepped < 2 {
		return errors.Join(fmt.Errorf("step the clock of %s: it was done in %d programs, not in guard and daemon", name, stepped), failures)
	}
	if off == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, recoveryTime)
	defer cancel()
	for !m.hasSteppedAside(ctx, name) {
		if sleep.For(ctx, 300*time.Millisecond) != nil {
			return errors.Join(fmt.Errorf("the clock of %s is off by %v, and it has not stepped aside", name, off), failures)
		}
	}
	return nil
}

// hasSteppedAside reports whether the status names the peer's clock, it holds no role, and it is not
// ready. With a clock that is behind it refuses our certificate, which is as good.
func (m *mesh) hasSteppedAside(ctx context.Context, name string) bool {
	_, unready := m.clientOf(slices.Index(m.names, name)).Discovery().RESTClient().Get().AbsPath("/readyz/clock").DoRaw(ctx)
	s, err := m.fetchStatus(ctx)
	if err != nil || unready == nil || apierrors.IsNotFound(unready) || s.Leaders.Scheduler == name || s.Leaders.Controllers == name {
		return false
	}
	return slices.ContainsFunc(s.Peers, func(p status.Peer) bool {
		return p.Name == name && slices.ContainsFunc(p.Troubles, func(t status.Trouble) bool { return t.Reason == status.ClockWrong })
	})
}

// listProgramsIn returns the processes whose command line names a peer's directory.
func listProgramsIn(dir string) (pids []string) {
	all, _ := filepath.Glob("/proc/[0-9]*/cmdline") // the pattern is good
	for _, path := range all {
		line, _ := os.ReadFile(path) // it may have ended
		if slices.ContainsFunc([]string{"\x00", "/", ".run/"}, func(end string) bool { return bytes.Contains(line, []byte(dir+end)) }) {
			pids = append(pids, filepath.Base(filepath.Dir(path)))
		}
	}
	return pids
}

// steppedClock returns a clock_gettime for x86-64 that adds seconds to CLOCK_REALTIME.
func steppedClock(seconds int32) []byte {
	return slices.Concat(
		[]byte{0xb8, 228, 0, 0, 0, 0x0f, 0x05},                                      // mov eax, SYS_clock_gettime; syscall
		[]byte{0x85, 0xff, 0x75, 7},                                                 // test edi, edi; jnz to the end: another clock
		binary.LittleEndian.AppendUint32([]byte{0x48, 0x81, 0x06}, uint32(seconds)), // add qword [rsi], seconds
		[]byte{0xc3}, // ret
	)
}

// mapping is a range of a process's memory.
type mapping struct{ begin, end int64 }

// stepProcess sets the clock of one Go program off.
func stepProcess(pid string, off time.Duration) error {
	vdso, variables, err := readMappings(pid)
	if err != nil {
		return err
	}
	mem, err := os.OpenFile(filepath.Join("/proc", pid, "mem"), os.O_RDWR, 0)
	if err != nil {
		return fmt.Errorf("open memory: %w", err)
	}
	defer mem.Close()
	right, err := findClock(mem, vdso)
	if err != nil {
		return err
	}
	code := steppedClock(int32(off.Seconds()))
	stepped, want := vdso.end-int64(len(code)), right
	if off != 0 {
		if _, err := mem.WriteAt(code, stepped); err != nil {
			return fmt.Errorf("write clock: %w", err)
		}
		want = stepped
	}
	for _, m := range variables {
		data := make([]byte, m.end-m.begin)
		if _, err := mem.ReadAt(data, m.begin); err != nil {
			return fmt.Errorf("read variables: %w", err)
		}
		for at := 0; at < len(data); at += 8 {
			if is := int64(binary.LittleEndian.Uint64(data[at:])); is == right || is == stepped {
				_, err := mem.WriteAt(binary.LittleEndian.AppendUint64(nil, uint64(want)), m.begin+int64(at))
				return err
			}
		}
	}
	return fmt.Errorf("process %s has no pointer to clock_gettime", pid)
}

// findClock returns the address of the vDSO's clock_gettime.
func findClock(mem io.ReaderAt, vdso mapping) (int64, error) {
	f, err := elf.NewFile(io.NewSectionReader(mem, vdso.begin, vdso.end-vdso.begin))
	if err != nil {
		return 0, fmt.Errorf("read vDSO: %w", err)
	}
	symbols, err := f.DynamicSymbols()
	i := slices.IndexFunc(symbols, func(s elf.Symbol) bool { return s.Name == "__vdso_clock_gettime" })
	if i < 0 || f.Machine != elf.EM_X86_64 {
		return 0, errors.Join(errors.New("clocks can be stepped on x86-64 only: name other faults with -only"), err)
	}
	return vdso.begin + int64(symbols[i].Value), nil
}

// readMappings returns where a Go program has its vDSO and its global variables, which are all that
// it can write below 4 GiB.
func readMappings(pid string) (vdso mapping, variables []mapping, err error) {
	maps, err := os.ReadFile(filepath.Join("/proc", pid, "maps"))
	if err != nil {
		return vdso, nil, fmt.Errorf("read mappings: %w", err)
	}
	for line := range strings.Lines(string(maps)) {
		var m mapping
		var rights string
		switch _, err := fmt.Sscanf(line, "%x-%x %s", &m.begin, &m.end, &rights); {
		case err != nil: // the kernel's own half
		case strings.HasSuffix(line, "[vdso]\n"):
			vdso = m
		case strings.HasPrefix(rights, "rw") && m.end < 1<<32:
			variables = append(variables, m)
		}
	}
	return vdso, variables, nil
}
