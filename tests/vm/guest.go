//go:build linux

package vm

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// Plan lists the steps of a guest after its boot. It is the file /plan.json of
// its root.
type Plan struct {
	Modules []string `json:"modules"` // files in /modules, in order
	Steps   []Step   `json:"steps"`
}

// Step is one shell script that the guest runs. The first one that fails ends
// the plan, but for those marked Always.
type Step struct {
	Name   string `json:"name"`
	Script string `json:"script"`
	Always bool   `json:"always,omitempty"`
}

// Done and Failed are the last lines that a guest writes.
const (
	Done   = "guest: plan done"
	Failed = "guest: plan failed"
)

// Guest is a machine to boot.
type Guest struct {
	Kernel  *Kernel
	Modules []string         // names; see Kernel.Modules
	Init    string           // the program of tests/vm/init
	Busybox string           // a static busybox
	Fill    func(root *Tree) // adds what the plan needs
	Steps   []Step           // what to do
	Memory  int              // MiB; 0 means 2048
	Console io.Writer        // gets all that the guest writes
	Within  time.Duration    // the whole run; 0 means 10 minutes
	Dir     string           // for the root file system's archive
	// OwnTime has the guest's clock count instructions while it works, a nanosecond each. To itself it is
	// then a machine of ordinary speed, with one processor, however slow the emulator is and however busy
	// this machine: nothing in it times out for that.
	OwnTime bool
	// Keyboard is what steps read from /dev/console; nil: nothing.
	Keyboard io.Reader
	// Port of this machine's loopback leads to the same one at Address; 0: the guest has no network
	// card. It needs the modules virtio_pci and virtio_net, and can open no connection itself.
	Port int
}

// Address is that of a guest with a Port, which a step must give to eth0.
const Address = "10.0.2.15/24"

// KernelArguments are mostly about the emulator. On a busy machine the kernel would find that its timer
// and its clock do not work; code is translated anew for each address that it is loaded at.
const KernelArguments = "console=ttyS0 quiet panic=-1 mitigations=off random.trust_cpu=on no_timer_check tsc=reliable norandmaps init_on_alloc=0"

// describeCard returns QEMU's words for the guest's network card.
func (g *Guest) describeCard() string {
	if g.Port == 0 {
		return "none"
	}
	return fmt.Sprintf("user,model=virtio-net-pci,restrict=on,hostfwd=tcp:127.0.0.1:%[1]d-:%[1]d", g.Port)
}

// Run boots the guest and returns when it has powered off. The error tells
// whether its plan was done.
func (g *Guest) Run(ctx context.Context) error {
	archive := filepath.Join(g.Dir, "root.cpio")
	if err := g.writeArchive(archive); err != nil {
		return err
	}
	defer os.Remove(archive)
	if g.Memory == 0 {
		g.Memory = 2048
	}
	if g.Within == 0 {
		g.Within = 10 * time.Minute
	}
	ctx, cancel := context.WithTimeout(ctx, g.Within)
	defer cancel()
	var seen strings.Builder
	cmd := exec.CommandContext(ctx, "qemu-system-x86_64",
		"-accel", "tcg", "-M", "q35", "-cpu", "max", "-m", fmt.Sprint(g.Memory),
		"-nographic", "-no-reboot", "-nodefaults", "-serial", "stdio", "-nic", g.describeCard(),
		"-kernel", g.Kernel.Image, "-initrd", archive, "-append", KernelArguments)
	if g.OwnTime {
		cmd.Args = append(cmd.Args, "-smp", "1", "-icount", "shift=0")
	} else {
		cmd.Args = append(cmd.Args, "-smp", "2")
	}
	cmd.Stdin, cmd.Stdout = g.Keyboard, io.MultiWriter(g.Console, &seen)
	cmd.Stderr = cmd.Stdout
	err := cmd.Run()
	switch {
	case ctx.Err() != nil:
		return fmt.Errorf("run guest: it did not end within %v", g.Within)
	case err != nil:
		return fmt.Errorf("run guest: %w", err)
	case !strings.Contains(seen.String(), Done):
		return errors.New("run guest: its plan was not done")
	}
	return nil
}

func (g *Guest) writeArchive(archive string) error {
	modules, err := g.Kernel.Modules(g.Modules...)
	if err != nil {
		return err
	}
	f, err := os.Create(archive)
	if err != nil {
		return fmt.Errorf("create root file system: %w", err)
	}
	defer f.Close()
	root := NewTree(f)
	for _, dir := range []string{"dev", "proc", "sys", "run", "tmp", "var/lib", "etc", "root", "modules", "newroot"} {
		root.Dir(dir)
	}
	root.File("init", g.Init)
	root.File("bin/busybox", g.Busybox)
	root.Link("bin/sh", "busybox")
	// Container engines give each container a copy of these.
	root.Bytes("etc/hosts", 0o644, []byte("127.0.0.1 localhost\n"))
	root.Bytes("etc/resolv.conf", 0o644, nil)
	root.Bytes("etc/passwd", 0o644, []byte("root:x:0:0:root:/root:/bin/sh\n"))
	root.Bytes("etc/group", 0o644, []byte("root:x:0:\n"))
	plan := Plan{Steps: g.Steps}
	for _, path := range modules {
		root.File("modules/"+filepath.Base(path), path)
		plan.Modules = append(plan.Modules, filepath.Base(path))
	}
	b, err := json.Marshal(plan)
	if err != nil {
		return fmt.Errorf("encode plan: %w", err)
	}
	root.Bytes("plan.json", 0o644, b)
	if g.Fill != nil {
		g.Fill(root)
	}
	return errors.Join(root.Close(), f.Close())
}
