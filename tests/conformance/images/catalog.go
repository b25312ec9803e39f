package main

import (
	"context"
	"fmt"
	"io/fs"
	"os/exec"
	"path/filepath"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	manifest "k8s.io/kubernetes/test/utils/image"
)

// makeCatalog makes every image that a conformance test runs, by the suite's
// name for it.
func makeCatalog(ctx context.Context, c config) (map[string]image, error) {
	m := maker{config: c, debs: debian{dir: c.cache}}
	out := map[string]image{}
	for _, group := range []func(context.Context, map[manifest.ImageID]image) error{m.makeAgnhost, m.makeShells, m.makeServers} {
		made := map[manifest.ImageID]image{}
		if err := group(ctx, made); err != nil {
			return nil, err
		}
		for id, i := range made {
			out[manifest.GetE2EImage(id)] = i
		}
	}
	return out, nil
}

type maker struct {
	config
	debs debian
}

// makeAgnhost makes agnhost and the images based on it.
func (m maker) makeAgnhost(ctx context.Context, out map[manifest.ImageID]image) error {
	debs, err := m.debs.packageTree(ctx, "libc-bin", "dash", "bash", "bind9-dnsutils", "bind9-host", "curl", "wget", "netcat-openbsd",
		"iproute2", "libatm1", "iperf", "util-linux", "socat")
	if err != nil {
		return err
	}
	if err := m.addPrintenv(ctx, debs); err != nil {
		return err
	}
	base, err := m.baseLayer(ctx, debs)
	if err != nil {
		return err
	}
	source, err := upstreamDir(ctx, "test/images")
	if err != nil {
		return err
	}
	t := tree{}
	t.addDir("uploads", 0o755)
	t.addLink("agnhost-2", "agnhost")
	// The suite's tests of supplemental groups know these.
	t.addText("etc/passwd", passwd+"user-defined-in-image:x:1000:1000::/home/user-defined-in-image:/bin/sh\n")
	t.addText("etc/group", group+"user-defined-in-image:x:1000:\ngroup-defined-in-image:x:50000:user-defined-in-image\n")
	t.addDir("home/user-defined-in-image", 0o755)
	for to, from := range map[string]string{
		"agnhost":       filepath.Join(m.programs, "agnhost"),
		"coredns":       filepath.Join(m.programs, "coredns"),
		"localhost.crt": filepath.Join(source, "agnhost/porter/localhost.crt"),
		"localhost.key": filepath.Join(source, "agnhost/porter/localhost.key"),
	} {
		if err := t.addFile(to, from, 0o755); err != nil {
			return err
		}
	}
	own, err := makeLayer(t)
	if err != nil {
		return err
	}
	agnhost := image{layers: []v1.Layer{base, own}, entrypoint: []string{"/agnhost"}, cmd: []string{"pause"}}
	out[manifest.Agnhost], out[manifest.AgnhostPrev] = agnhost, agnhost
	boom := tree{}
	if err := boom.addFile("regression-issue-74839", filepath.Join(m.programs, "regression-issue-74839"), 0o755); err != nil {
		return err
	}
	if own, err = makeLayer(boom); err != nil {
		return err
	}
	out[manifest.RegressionIssue74839] = image{layers: []v1.Layer{own}, entrypoint: []string{"/regression-issue-74839"}}
	for id, animal := range map[manifest.ImageID]string{manifest.Kitten: "kitten", manifest.Nautilus: "nautilus"} {
		page := tree{}
		for _, name := range []string{animal + ".jpg", "data.json"} {
			if err := page.addFile(name, filepath.Join(source, animal, "html", name), 0o644); err != nil {
				return err
			}
		}
		l, err := makeLayer(page)
		if err != nil {
			return err
		}
		i := agnhost.withLayer(l)
		i.cmd = []string{"test-webserver"}
		out[id] = i
	}
	return nil
}

// addPrintenv adds the one applet that tests ask for and Debian's busybox lacks.
func (m maker) addPrintenv(ctx context.Context, t tree) error {
	core, err := m.debs.packageTree(ctx, "coreutils")
	if err != nil {
		return err
	}
	t["usr/bin/printenv"] = core["usr/bin/printenv"]
	return nil
}

// makeShells makes the images in which tests run a shell.
func (m maker) makeShells(ctx context.Context, out map[manifest.ImageID]image) error {
	// Debian's busybox shell keeps from its children the variables whose names
	// it could not have itself, such as data-1; upstream's passes them on. So the
	// sh that is found by its name is bash; /bin/sh, of which one test knows the
	// words, is busybox'.
	bash, err := m.debs.packageTree(ctx, "bash", "wget")
	if err != nil {
		return err
	}
	if err := m.addPrintenv(ctx, bash); err != nil {
		return err
	}
	bash.addLink("usr/bin/sh", "../../bin/bash")
	busybox, err := m.baseLayer(ctx, bash)
	if err != nil {
		return err
	}
	nnp := tree{}
	if err := nnp.addFile("usr/local/bin/nnp", filepath.Join(m.programs, "nnp"), 0o755|fs.ModeSetuid|fs.ModeSetgid); err != nil {
		return err
	}
	nnpLayer, err := makeLayer(nnp)
	if err != nil {
		return err
	}
	shell := image{layers: []v1.Layer{busybox}, cmd: []string{"sh"}}
	out[manifest.BusyBox] = shell
	out[manifest.Nonewprivs] = image{layers: []v1.Layer{busybox, nnpLayer}, cmd: []string{"nnp"}}
	nonroot := shell
	nonroot.user = "1234"
	out[manifest.NonRoot] = nonroot
	for id, packages := range map[manifest.ImageID][]string{
		manifest.GlibcDnsTesting: {"libc-bin", "dash", "coreutils", "bind9-dnsutils", "bind9-host"},
		manifest.Perl:            {"libc-bin", "dash", "perl", "perl-base", "perl-modules-5.36"},
		manifest.IpcUtils:        {"libc-bin", "dash", "util-linux"},
	} {
		debs, err := m.debs.packageTree(ctx, packages...)
		if err != nil {
			return err
		}
		l, err := m.baseLayer(ctx, debs)
		if err != nil {
			return err
		}
		out[id] = image{layers: []v1.Layer{l}, cmd: []string{"sh"}}
	}
	return nil
}

// makeServers makes pause and the images of servers.
func (m maker) makeServers(ctx context.Context, out map[manifest.ImageID]image) error {
	debs, err := m.debs.packageTree(ctx, "libc-bin", "dash", "nginx", "nginx-common")
	if err != nil {
		return err
	}
	nginx, err := m.baseLayer(ctx, mergeTrees(debs, nginxFiles()))
	if err != nil {
		return err
	}
	web := image{layers: []v1.Layer{nginx}, cmd: []string{"nginx", "-g", "daemon off;"}}
	out[manifest.Nginx], out[manifest.NginxNew] = web, web
	for id, p := range map[manifest.ImageID]struct{ from, to string }{
		manifest.Pause:     {m.pause, "pause"},
		manifest.APIServer: {filepath.Join(m.programs, "sample-apiserver"), "sample-apiserver"},
		manifest.Etcd:      {filepath.Join(m.programs, "etcd"), "usr/local/bin/etcd"},
	} {
		t := tree{}
		t.addDir("tmp", 0o777|fs.ModeSticky)
		t.addText("etc/nsswitch.conf", nsswitch)
		if err := t.addFile(p.to, p.from, 0o755); err != nil {
			return err
		}
		l, err := makeLayer(t)
		if err != nil {
			return err
		}
		i := image{layers: []v1.Layer{l}, entrypoint: []string{"/" + p.to}}
		if id == manifest.Etcd {
			i.entrypoint, i.cmd = nil, []string{"/" + p.to}
		}
		out[id] = i
	}
	return nil
}

const (
	passwd = "root:x:0:0:root:/root:/bin/sh\nwww-data:x:33:33:www-data:/var/www:/bin/false\nnobody:x:65534:65534:nobody:/:/bin/false\n"
	group  = "root:x:0:\nadm:x:4:\nwww-data:x:33:\nnobody:x:65534:\n"
	// One test of image volumes looks here for upstream's base and fails:
	// this base is another.
	osRelease = "NAME=\"Skein conformance\"\nID=skein-conformance\nID_LIKE=debian\nPRETTY_NAME=\"Skein conformance image of Debian programs\"\n"
	nsswitch  = "passwd: files\ngroup: files\nhosts: files dns\n"
)

// baseLayer is a layer with busybox' applets, the packages over them, and what
// every system has. Where dash is in the packages it is the shell: busybox'
// own prefers its applets to programs of the same name.
func (m maker) baseLayer(ctx context.Context, packages tree) (v1.Layer, error) {
	busybox, err := m.debs.packageTree(ctx, "busybox-static")
	if err != nil {
		return nil, err
	}
	program := filepath.Join(m.debs.dir, "busybox-static", "bin", "busybox")
	list, err := exec.CommandContext(ctx, program, "--list").Output()
	if err != nil {
		return nil, fmt.Errorf("list applets of busybox: %w", err)
	}
	t := tree{}
	for applet := range strings.FieldsSeq(string(list)) {
		t.addLink("bin/"+applet, "busybox")
	}
	t["bin/busybox"] = busybox["bin/busybox"]
	t.addText("etc/passwd", passwd)
	t.addText("etc/group", group)
	t.addText("etc/nsswitch.conf", nsswitch)
	t.addText("etc/os-release", osRelease)
	t.addDir("root", 0o700)
	t.addDir("tmp", 0o777|fs.ModeSticky)
	t.addDir("var/tmp", 0o777|fs.ModeSticky)
	t.addDir("run", 0o755)
	t = mergeTrees(t, packages)
	// busybox' own wget is static and crashes now and then as it looks names up;
	// like that one, the packages' wget tries once.
	if _, ok := packages["usr/bin/wget"]; ok {
		t.addLink("bin/wget", "../usr/bin/wget")
		t.addText("etc/wgetrc", "tries = 1\n")
	}
	if _, ok := packages["bin/nc.openbsd"]; ok { // Debian's alternatives are made when a package is installed
		t.addLink("bin/nc", "nc.openbsd")
	}
	if _, ok := packages["bin/dash"]; ok {
		t.addLink("bin/sh", "dash")
	}
	return makeLayer(t)
}

// upstreamDir returns a directory of Kubernetes' module.
func upstreamDir(ctx context.Context, dir string) (string, error) {
	out, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}", "k8s.io/kubernetes").Output()
	if err != nil {
		return "", fmt.Errorf("find Kubernetes' module: %w", err)
	}
	return filepath.Join(strings.TrimSpace(string(out)), dir), nil
}
