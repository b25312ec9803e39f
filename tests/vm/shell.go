//go:build linux

package vm

import (
	"context"
	"io"
	"os/exec"
	"strings"
	"time"
)

// prelude is what every script in a guest can count on. The status of a pipeline is that of its last
// command, so that `fails | grep words` holds.
const prelude = `set -eu
# try COMMAND... repeats a command until it succeeds, for up to five minutes.
try() { local end=$((SECONDS + 300)); until "$@"; do ((SECONDS < end)) || return; sleep 3; done; }
# not COMMAND... fails the script if the command succeeds, which "!" would not.
not() { if "$@"; then return 1; fi; }
`

// scriptTime limits one script.
const scriptTime = 40 * time.Minute

// SSH returns the command that logs in as root, with more options and without the address. It works in the
// machine's [Network].
func (m *Machine) SSH(options ...string) []string {
	return append([]string{
		"ssh", "-F", "none", "-i", m.path("key"), "-S", m.path("ssh.sock"), "-l", "root", "-o", "BatchMode=yes", "-o", "ConnectTimeout=120",
		"-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null", "-o", "LogLevel=ERROR",
		"-o", "KexAlgorithms=curve25519-sha256", // the default takes seconds in an emulator
	}, options...)
}

// Command returns the command that runs a script of bash as root in the guest, until ctx ends.
func (m *Machine) Command(ctx context.Context, script string) *exec.Cmd {
	quoted := "'" + strings.ReplaceAll(prelude+script, "'", `'\''`) + "'"
	cmd := m.network.Command(ctx, append(m.SSH(), m.Address, "bash -c "+quoted)...)
	cmd.WaitDelay = time.Second // the shared connection may hold its output open
	return cmd
}

// Try runs a script in the guest, and returns all that it prints.
func (m *Machine) Try(script string) (string, error) { return m.runScript(script, io.Discard) }

// Run runs a script in the guest, shows what it prints, and returns that. It fails the test if the script fails.
func (m *Machine) Run(script string) string {
	m.tb.Helper()
	begin := time.Now()
	m.tb.Logf("%s# %s", m.Name, script)
	out, err := m.runScript(script, m.tb.Output())
	if err != nil {
		m.tb.Fatalf("%s: %v after %v", m.Name, err, time.Since(begin).Round(time.Second))
	}
	return out
}

func (m *Machine) runScript(script string, show io.Writer) (string, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(m.tb.Context()), scriptTime)
	defer cancel()
	var out strings.Builder
	cmd := m.Command(ctx, script)
	cmd.Stdout = io.MultiWriter(&out, show)
	cmd.Stderr = cmd.Stdout
	err := cmd.Run()
	return strings.TrimSpace(out.String()), err
}
