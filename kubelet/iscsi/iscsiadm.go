package iscsi

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// commandTimeout bounds one call of open-iscsi: a target that is away must not hold its pod
// for ever.
const commandTimeout = 2 * time.Minute

// Exit codes of iscsiadm, by its manual.
const (
	codeNoSession     = 2
	codeInvalid       = 7 // also for an interface that is not there
	codeSessionExists = 15
	codeNoObjects     = 21
)

// runAdmin calls iscsiadm and returns its output.
func runAdmin(ctx context.Context, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, "iscsiadm", args...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("iscsiadm %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return string(out), nil
}

// hasCode reports whether the error is that of a program which ended with one of the codes.
func hasCode(err error, codes ...int) bool {
	var exit *exec.ExitError
	return errors.As(err, &exit) && slices.Contains(codes, exit.ExitCode())
}

// setValue changes a setting of one of open-iscsi's records. The error does not name the
// value, which may be a password.
func setValue(ctx context.Context, record []string, name, value string) error {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	args := slices.Concat(record, []string{"-o", "update", "-n", name, "-v", value})
	if out, err := exec.CommandContext(ctx, "iscsiadm", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("set %s: %w: %s", name, err, strings.TrimSpace(string(out)))
	}
	return nil
}

// setCHAP has the initiator prove who it is: kind is discovery.sendtargets or node.session.
func setCHAP(ctx context.Context, record []string, kind string, secret map[string][]byte) error {
	if err := setValue(ctx, record, kind+".auth.authmethod", "CHAP"); err != nil {
		return err
	}
	for _, key := range []string{"username", "password", "username_in", "password_in"} {
		name := kind + ".auth." + key
		if v := secret[name]; len(v) > 0 {
			if err := setValue(ctx, record, name, string(v)); err != nil {
				return err
			}
		}
	}
	return nil
}

// logIn finds the target at the portal and begins a session.
func logIn(ctx context.Context, portal string, d *Disk) error {
	discovery := []string{"-m", "discoverydb", "-t", "sendtargets", "-p", portal, "-I", d.Interface}
	_, newErr := runAdmin(ctx, append(discovery, "-o", "new")...) // there may be one; what follows tells
	if d.DiscoveryCHAP {
		if err := setCHAP(ctx, discovery, "discovery.sendtargets", d.Secret); err != nil {
			return err
		}
	}
	if _, err := runAdmin(ctx, append(discovery, "--discover")...); err != nil {
		_, deleteErr := runAdmin(ctx, append(discovery, "-o", "delete")...)
		return errors.Join(newErr, err, deleteErr)
	}
	node := []string{"-m", "node", "-p", portal, "-T", d.IQN, "-I", d.Interface}
	for _, setting := range [][2]string{
		{"node.session.scan", "manual"}, // see scanUnit
		{"node.startup", "manual"},      // a boot must not wait for the target
	} {
		if err := setValue(ctx, node, setting[0], setting[1]); err != nil {
			return err
		}
	}
	if d.SessionCHAP {
		if err := setCHAP(ctx, node, "node.session", d.Secret); err != nil {
			return err
		}
	}
	_, err := runAdmin(ctx, append(node, "--login")...)
	if err != nil && !hasCode(err, codeSessionExists) {
		_, deleteErr := runAdmin(ctx, append(node, "-o", "delete")...)
		return errors.Join(err, deleteErr)
	}
	return nil
}

// logOut ends the session and deletes its record, with the passwords. One that is gone is no
// error.
func logOut(ctx context.Context, portal, iqn string) error {
	node := []string{"-m", "node", "-p", portal, "-T", iqn}
	for _, act := range [][]string{{"--logout"}, {"-o", "delete"}} {
		if _, err := runAdmin(ctx, slices.Concat(node, act)...); err != nil && !hasCode(err, codeNoSession, codeNoObjects) {
			return err
		}
	}
	return nil
}

// cloneInterface makes a record of the initiator like another one, under another initiator's
// name.
func cloneInterface(ctx context.Context, from, name, initiator string) error {
	shown, err := runAdmin(ctx, "-m", "iface", "-I", from, "-o", "show")
	if err != nil {
		return err
	}
	record := []string{"-m", "iface", "-I", name}
	if _, err := runAdmin(ctx, append(record, "-o", "new")...); err != nil && !hasCode(err, codeSessionExists) {
		return err
	}
	for line := range strings.Lines(shown) {
		key, value, ok := strings.Cut(strings.TrimSpace(line), " = ")
		if !ok || !strings.HasPrefix(key, "iface.") || value == "<empty>" || key == "iface.iscsi_ifacename" || key == "iface.initiatorname" {
			continue
		}
		if err := setValue(ctx, record, key, value); err != nil {
			return err
		}
	}
	return setValue(ctx, record, "iface.initiatorname", initiator)
}

func deleteInterface(ctx context.Context, name string) error {
	_, err := runAdmin(ctx, "-m", "iface", "-I", name, "-o", "delete")
	if err != nil && !hasCode(err, codeInvalid, codeNoObjects) {
		return err
	}
	return nil
}
