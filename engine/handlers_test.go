package engine_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// applyDropIns follows the node's drop-ins, as a daemon that starts, until they have had their
// first effect. It returns their problems.
func (n *node) applyDropIns(t *testing.T, restarts, hasProblems bool) (problems string) {
	t.Helper()
	restart, restarted, reported := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	ctx, cancel := context.WithCancel(t.Context())
	var following sync.WaitGroup
	defer following.Wait()
	defer cancel()
	following.Go(func() {
		if err := n.engine.FollowDropIns(ctx, func(context.Context) error {
			if !restarts {
				return errors.New("a restart without a change")
			}
			restart <- struct{}{}
			<-restarted
			return nil
		}, func(err error) { reported <- err }); err != nil {
			reported <- err
			t.Error(err)
		}
	})
	if restarts {
		select {
		case <-restart:
		case err := <-reported:
			t.Fatalf("no restart: %v", err)
		}
		n.stop(t, unix.SIGTERM)
		n.start(t)
		close(restarted)
	}
	if hasProblems {
		return (<-reported).Error()
	}
	return ""
}

func (n *node) listHandlers(t *testing.T) string {
	t.Helper()
	status, err := n.cri(t).Status(t.Context(), &runtimeapi.StatusRequest{})
	must(t, err)
	var names []string
	for _, h := range status.GetRuntimeHandlers() {
		names = append(names, h.GetName())
	}
	slices.Sort(names)
	return strings.TrimSpace(strings.Join(names, " "))
}

func TestHandlersComeFromDropInsAndBadOnesHarmNoPod(t *testing.T) {
	n := newNode(t)
	n.start(t)
	t.Cleanup(func() { n.stop(t, unix.SIGTERM) })
	dir := filepath.Join(filepath.Dir(n.engine.ProgramsDir()), "containerd.d")
	must(t, os.MkdirAll(dir, 0o755))
	second, calls := filepath.Join(dir, "second-runc"), filepath.Join(dir, "calls")
	for name, text := range map[string]string{
		"second-runc": fmt.Sprintf("#!/bin/sh\necho \"$@\" >>%s\nexec runc \"$@\"\n", calls),
		"10-second.toml": fmt.Sprintf(`version = 2
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.second]
runtime_type = "io.containerd.runc.v2"
options = {BinaryName = %q, SystemdCgroup = true}`, second),
		"20-cut-off.toml": "version = 3\n[plugins.",
		"30-absent.toml": `[plugins."io.containerd.cri.v1.runtime".containerd]
default_runtime_name = "absent"
runtimes.absent.runtime_type = "io.containerd.absent.v1"`,
	} {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700))
	}
	problems := n.applyDropIns(t, true, true)
	for _, want := range []string{"20-cut-off.toml: line 2", "30-absent.toml: handler absent: containerd-shim-absent-v1 is not in", "default_runtime_name absent"} {
		if !strings.Contains(problems, want) {
			t.Errorf("the problems are %q, want %q among them", problems, want)
		}
	}
	if got := n.listHandlers(t); got != "runc second" {
		t.Fatalf("the handlers are %q", got)
	}
	n.runPod(t, "plain")

	t.Run("a handler stays while a pod has it", func(t *testing.T) {
		n.handler = "second"
		sandbox, container := n.runPod(t, "special")
		if said, err := os.ReadFile(calls); err != nil || !strings.Contains(string(said), "start "+container) {
			t.Errorf("the handler's program has not started the container: %s, %v", said, err)
		}
		must(t, os.Remove(filepath.Join(dir, "10-second.toml")))
		if problems := n.applyDropIns(t, false, true); !strings.Contains(problems, "handler second is left unchanged") {
			t.Errorf("the problems are %q", problems)
		}
		n.stop(t, unix.SIGKILL)
		n.start(t)
		if got := n.life(t, sandbox, container); got.state != runtimeapi.ContainerState_CONTAINER_RUNNING {
			t.Errorf("after a restart of containerd the pod is %+v", got)
		}
	})

	must(t, os.RemoveAll(dir))
	n.applyDropIns(t, true, false)
	if got := n.listHandlers(t); got != "runc" {
		t.Errorf("without drop-ins and their pods the handlers are %q", got)
	}
}
