package volume

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// mountTimeout bounds one call of the machine's mount program: a server that is away
// must not hold its pod for ever.
const mountTimeout = 2 * time.Minute

// mountNFS mounts a directory of an NFS server at dir, with the machine's own programs.
func mountNFS(ctx context.Context, v *corev1.NFSVolumeSource, dir string, options []string, readOnly bool) (Place, error) {
	place := Place{Host: dir, ReadOnly: v.ReadOnly || readOnly}
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return Place{}, fmt.Errorf("create directory: %w", err)
	}
	if mounted, err := isMount(dir); err != nil || mounted {
		return place, err
	}
	server, err := formatServer(v.Server)
	if err != nil {
		return Place{}, err
	}
	options = slices.Clone(options)
	if place.ReadOnly {
		options = append(options, "ro")
	}
	return place, runMount(ctx, "nfs", server+":"+v.Path, dir, options)
}

// isPlainName reports whether no program takes a text for an option, a path or a list. That is wider than
// DNS allows, as /etc/hosts is.
func isPlainName(text string) bool { return regexp.MustCompile(`^\w[\w.-]*$`).MatchString(text) }

// formatServer returns an NFS server as mount wants it. Any pod may name one, and root's mount and its
// helper must not take that for an option.
func formatServer(server string) (string, error) {
	if ip, err := netip.ParseAddr(strings.Trim(server, "[]")); err == nil && ip.Is6() && (ip.Zone() == "" || isPlainName(ip.Zone())) {
		return "[" + ip.String() + "]", nil
	}
	if !isPlainName(server) {
		return "", fmt.Errorf("nfs.server must be a host name or an address, without a port or a path: %q", server)
	}
	return server, nil
}

// runMount calls the machine's mount program. Its errors are in upstream's form, which
// people search for; a program that is missing is named first.
func runMount(ctx context.Context, kind, source, dir string, options []string) error {
	args := []string{"-t", kind}
	if len(options) > 0 {
		args = append(args, "-o", strings.Join(options, ","))
	}
	args = append(args, "--", source, dir)
	ctx, cancel := context.WithTimeout(ctx, mountTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, "mount", args...).CombinedOutput()
	if err == nil {
		return nil
	}
	err = fmt.Errorf("mount failed: %w\nMounting command: mount\nMounting arguments: %s\nOutput: %s", err, strings.Join(args, " "), out)
	if !hasMountHelper(kind) {
		return fmt.Errorf("mount.%s is not installed on this node: install nfs-common (Debian, Ubuntu) or nfs-utils: %w", kind, err)
	}
	return err
}

// hasMountHelper reports whether the program is there that mounts this kind of file
// system.
func hasMountHelper(kind string) bool {
	_, err := exec.LookPath("mount." + kind)
	if err != nil { // mount looks there, whatever the path is
		_, err = os.Stat(filepath.Join("/sbin", "mount."+kind))
	}
	return err == nil || !errors.Is(err, os.ErrNotExist) && !errors.Is(err, exec.ErrNotFound)
}
