package provider

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	meshv1 "skein.dev/skein/api/mesh/v1alpha1"
	"skein.dev/skein/controllers/nodegroup/plan"
	"skein.dev/skein/internal/noproxy"
)

const (
	maxOutput = 1 << 20
	// maxComplaint is how much of the end of a program's standard error users see.
	maxComplaint = 400
	// plainName is what a program gets as an argument: no option, and nothing that a shell would heed.
	plainName = `^[A-Za-z0-9][-A-Za-z0-9_.:/]{0,252}$`
)

// command is a program that is called as "list GROUP", "create GROUP NAME" and "delete GROUP NAME".
type command struct {
	program, group string
	fullPeers      bool
}

// List implements Provider. The program prints the name of each machine on a line.
func (c *command) List(ctx context.Context) (plan.Inventory, error) {
	out, err := c.run(ctx, nil, "", "list", c.group)
	if err != nil {
		return plan.Inventory{}, err
	}
	var all plan.Inventory
	for line := range strings.Lines(out) {
		if id := strings.TrimSpace(line); id != "" {
			all.Instances = append(all.Instances, plan.Instance{ID: id})
			if err := checkName(id); err != nil {
				return plan.Inventory{}, fmt.Errorf("%s list: %w", filepath.Base(c.program), err)
			}
		}
	}
	return all, nil
}

// Create implements Provider. The token is on the program's standard input, where no other
// process sees it.
func (c *command) Create(ctx context.Context, name string, invite Invite) error {
	token, address, err := invite(c.fullPeers)
	if err != nil {
		return err
	}
	_, err = c.run(ctx, []string{"SKEIN_JOIN_ADDRESS=" + address}, token, "create", c.group, name)
	return err
}

// Delete implements Provider.
func (c *command) Delete(ctx context.Context, m meshv1.Machine, _ int, _ metav1.ObjectMeta) error {
	_, err := c.run(ctx, nil, "", "delete", c.group, cmp.Or(m.ID, m.Name))
	return err
}

func checkName(name string) error {
	if ok, _ := regexp.MatchString(plainName, name); !ok || strings.Contains(name+"/", "/../") { // the expression is valid
		return fmt.Errorf("%.80q is not a valid name", name)
	}
	return nil
}

// run runs the program with nothing of the daemon's environment but the proxy's variables, which it
// may need to reach its cloud. When ctx ends, so do it and what it has started.
func (c *command) run(ctx context.Context, env []string, token string, args ...string) (string, error) {
	what := filepath.Base(c.program) + " " + args[0]
	for _, arg := range args {
		if err := checkName(arg); err != nil {
			return "", fmt.Errorf("%s: %w", what, err)
		}
	}
	cmd := exec.CommandContext(ctx, c.program, args...)
	cmd.Dir, cmd.Env = filepath.Dir(c.program), append(env, "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root")
	cmd.Env = append(cmd.Env, noproxy.SelectEnv(os.Environ())...)
	if token != "" {
		cmd.Stdin = strings.NewReader(token + "\n")
	}
	var out, complaint tailBuffer
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &out, &complaint, time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	runtime.LockOSThread() // Pdeathsig follows the thread, which another goroutine could end
	defer runtime.UnlockOSThread()
	err := cmd.Run()
	if err != nil && !errors.Is(err, exec.ErrWaitDelay) { // it may leave a virtual machine running, with its output
		text := strings.TrimSpace(string(complaint.kept))
		if token != "" {
			text = strings.ReplaceAll(text, token, "TOKEN")
		}
		return "", fmt.Errorf("%s: %w: %s", what, cmp.Or(ctx.Err(), err), strings.ToValidUTF8(text[max(len(text)-maxComplaint, 0):], ""))
	}
	if out.cut && args[0] == "list" {
		return "", fmt.Errorf("%s: its output is too large", what)
	}
	return string(out.kept), nil
}

// tailBuffer keeps the end of what is written to it.
type tailBuffer struct {
	kept []byte
	cut  bool
}

// Write implements io.Writer.
func (b *tailBuffer) Write(p []byte) (int, error) {
	if b.kept = append(b.kept, p...); len(b.kept) > maxOutput {
		b.kept, b.cut = bytes.Clone(b.kept[len(b.kept)-maxOutput/2:]), true
	}
	return len(p), nil
}
