// Command accelerator is all that the tests have of imaginary hardware: a device plugin, a DRA
// driver, and a program that computes with a device. A device is a file, and to compute is to
// hold its lock.
//
// Its invariant: whether a device was given twice is told by the kernel, not by Skein.
//
//	accelerator plugin|driver NODE DIR    offers two devices in DIR/NODE
//	accelerator use DIR                   holds those in /accelerators, and notes in DIR/twice if it cannot
package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"google.golang.org/grpc"
)

// machine is where a plugin or driver runs.
type machine struct{ node, dir string }

func main() {
	var err error
	switch args := os.Args[1:]; {
	case len(args) == 2 && args[0] == "use":
		err = useDevices(args[1])
	case len(args) == 3 && args[0] == "plugin":
		err = runPlugin(context.Background(), machine{args[1], filepath.Join(args[2], args[1])})
	case len(args) == 3 && args[0] == "driver":
		err = runDriver(context.Background(), machine{args[1], filepath.Join(args[2], args[1])})
	default:
		err = errors.New("usage: accelerator plugin|driver NODE DIR, or accelerator use DIR")
	}
	fmt.Fprintln(os.Stderr, "accelerator:", err)
	os.Exit(1)
}

// useDevices locks the container's devices until it is killed. It ignores SIGTERM, and so outlives
// the object of a pod that is deleted by force.
func useDevices(dir string) error {
	signal.Ignore(syscall.SIGTERM)
	devices, err := filepath.Glob("/accelerators/*")
	if err != nil || len(devices) == 0 {
		return errors.Join(errors.New("no device"), err)
	}
	for _, path := range devices {
		fd, err := syscall.Open(path, syscall.O_RDONLY, 0)
		if err != nil {
			return fmt.Errorf("open %s: %w", path, err)
		}
		if err := syscall.Flock(fd, syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
			err = fmt.Errorf("%s: lock %s: %w", os.Getenv("HOSTNAME"), path, err)
			return errors.Join(err, os.WriteFile(filepath.Join(dir, "twice"), []byte(err.Error()), 0o600))
		}
		fmt.Fprintln(os.Stdout, filepath.Base(path))
	}
	for {
		<-time.After(time.Hour)
	}
}

// makeDevices makes the files of two devices unless they are there, and returns their names.
func (m machine) makeDevices(kind string) ([]string, error) {
	if err := os.MkdirAll(m.dir, 0o755); err != nil {
		return nil, fmt.Errorf("make devices: %w", err)
	}
	names := []string{kind + "-0", kind + "-1"}
	for _, name := range names {
		if err := os.WriteFile(filepath.Join(m.dir, name), nil, 0o644); err != nil {
			return nil, fmt.Errorf("make device: %w", err)
		}
	}
	return names, nil
}

// startServer serves on a socket, in the place of one that a killed predecessor has left.
func startServer(ctx context.Context, socket string, s *grpc.Server) error {
	if err := os.RemoveAll(socket); err != nil {
		return fmt.Errorf("remove old socket: %w", err)
	}
	l, err := (&net.ListenConfig{}).Listen(ctx, "unix", socket)
	if err != nil {
		return fmt.Errorf("make socket: %w", err)
	}
	go func() { _ = s.Serve(l) }() // until it is stopped
	return nil
}
