package iscsi_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/types"

	"skein.dev/skein/kubelet/iscsi"
)

const (
	target = "iqn.2026-01.dev.skein:disks"
	first  = "10.0.0.1:3260"
)

// admin is an iscsiadm whose sessions are directories, as in sysfs: each has the disks 0
// and 1. A login fails while there is a file "refuses" beside them.
const admin = `#!/bin/sh
echo "$@" >> SYS/log
portal= mode=$2
while [ $# -gt 0 ]; do
	case $1 in
	-p) portal=$2; shift;;
	-o) [ $mode = iface ] && [ $2 = show ] && printf '# BEGIN RECORD\niface.iscsi_ifacename = default\niface.transport_name = tcp\niface.initiatorname = <empty>\n';;
	--login)
		[ ! -e SYS/refuses ] || { echo "login authentication failed"; exit 24; }
		n=$(ls SYS/devices | wc -l); s=SYS/devices/host$n/session$n
		mkdir -p $s/connection$n:0/iscsi_connection/connection$n:0 SYS/class/iscsi_session/session$n SYS/class/scsi_host/host$n
		echo ${portal%:*} > $s/connection$n:0/iscsi_connection/connection$n:0/persistent_address
		echo ${portal##*:} > $s/connection$n:0/iscsi_connection/connection$n:0/persistent_port
		for lun in 0 1; do
			mkdir -p $s/target$n:0:0/$n:0:0:$lun/block/test$n$lun SYS/block/test$n$lun/device
		done
		ln -s ../../../devices/host$n/session$n SYS/class/iscsi_session/session$n/device
		echo TARGET > SYS/class/iscsi_session/session$n/targetname;;
	--logout)
		grep -lrx ${portal%:*} SYS/devices | while read f; do
			s=${f%%/connection*}; rm -r SYS/class/iscsi_session/$(basename $s) $s
		done;;
	esac
	shift
done
`

// machine is a node with open-iscsi.
type machine struct {
	*iscsi.Initiator
	sys string
}

func newMachine(t *testing.T) *machine {
	t.Helper()
	m := &machine{sys: t.TempDir()}
	bin := t.TempDir()
	script := strings.NewReplacer("SYS", m.sys, "TARGET", target).Replace(admin)
	if err := os.WriteFile(filepath.Join(bin, "iscsiadm"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(filepath.Join(m.sys, "devices"), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	m.Initiator = iscsi.New(iscsi.Config{PodsDir: t.TempDir(), Sys: m.sys})
	return m
}

// commands returns what iscsiadm was asked for since the last call.
func (m *machine) commands(t *testing.T) string {
	t.Helper()
	path := filepath.Join(m.sys, "log")
	b, err := os.ReadFile(path)
	if err != nil && !os.IsNotExist(err) {
		t.Fatal(err)
	}
	_ = os.Remove(path) // missing: nothing was asked for
	return string(b)
}

func (m *machine) attach(t *testing.T, pod types.UID, d iscsi.Disk, want string) {
	t.Helper()
	d.IQN, d.Interface = target, "default"
	if got, err := m.Attach(t.Context(), pod, "v", d); err != nil || got != want {
		t.Errorf("disk of pod %s: got %q, %v; want %s", pod, got, err, want)
	}
}

func (m *machine) detach(t *testing.T, pod types.UID) {
	t.Helper()
	for range 2 { // the second time there is nothing left
		if err := m.Detach(t.Context(), pod); err != nil {
			t.Error(err)
		}
	}
}

func TestASessionLastsAsLongAsItsPods(t *testing.T) {
	m := newMachine(t)
	secret := map[string][]byte{
		"node.session.auth.username": []byte("skein"), "node.session.auth.password": []byte("secret"), "discovery.sendtargets.auth.username": []byte("unused"),
	}
	m.attach(t, "a", iscsi.Disk{Portals: []string{"10.0.0.1"}, LUN: 0, SessionCHAP: true, Secret: secret}, "/dev/test00")
	want := `-m discoverydb -t sendtargets -p 10.0.0.1:3260 -I default -o new
-m discoverydb -t sendtargets -p 10.0.0.1:3260 -I default --discover
-m node -p 10.0.0.1:3260 -T TARGET -I default -o update -n node.session.scan -v manual
-m node -p 10.0.0.1:3260 -T TARGET -I default -o update -n node.startup -v manual
-m node -p 10.0.0.1:3260 -T TARGET -I default -o update -n node.session.auth.authmethod -v CHAP
-m node -p 10.0.0.1:3260 -T TARGET -I default -o update -n node.session.auth.username -v skein
-m node -p 10.0.0.1:3260 -T TARGET -I default -o update -n node.session.auth.password -v secret
-m node -p 10.0.0.1:3260 -T TARGET -I default --login
`
	if got := strings.ReplaceAll(m.commands(t), target, "TARGET"); got != want {
		t.Errorf("asked for\n%swant\n%s", got, want)
	}
	m.attach(t, "a", iscsi.Disk{Portals: []string{first}, LUN: 0, SessionCHAP: true, Secret: secret}, "/dev/test00") // the kubelet does so again and again
	m.attach(t, "b", iscsi.Disk{Portals: []string{first}, LUN: 1, SessionCHAP: true, Secret: secret}, "/dev/test01")
	m.detach(t, "a")
	if got := m.commands(t); got != "" {
		t.Errorf("while the other pod has a disk of the target:\n%s", got)
	}
	if b, err := os.ReadFile(filepath.Join(m.sys, "block/test00/device/delete")); err != nil || string(b) != "1" {
		t.Errorf("the first pod's disk is still there: %q, %v", b, err)
	}
	m.detach(t, "b")
	want = "-m node -p 10.0.0.1:3260 -T TARGET --logout\n-m node -p 10.0.0.1:3260 -T TARGET -o delete\n"
	if got := strings.ReplaceAll(m.commands(t), target, "TARGET"); got != want {
		t.Errorf("after the last pod:\n%swant\n%s", got, want)
	}
}

// Every tenant may write a pod with a volume of this kind.
func TestTheNameOfATargetOpensNoDiskOfAnotherPod(t *testing.T) {
	m := newMachine(t)
	refuses := filepath.Join(m.sys, "refuses")
	try := func(what, portal string) {
		t.Helper()
		if err := os.WriteFile(refuses, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := m.Attach(t.Context(), types.UID("thief at "+portal), "v", iscsi.Disk{Portals: []string{portal}, IQN: target, Interface: "default"}); err == nil {
			t.Errorf("%s gets %s", what, got)
		}
		if err := os.Remove(refuses); err != nil {
			t.Fatal(err)
		}
	}
	own := iscsi.Disk{Portals: []string{first}, SessionCHAP: true, Secret: map[string][]byte{"node.session.auth.password": []byte("secret")}}
	try("a pod that comes first", first)
	m.attach(t, "a", own, "/dev/test00")
	try("a pod without the password", first)
	try("a pod that names another portal", "10.0.0.9")
	m.attach(t, "a", own, "/dev/test00")
	m.attach(t, "b", iscsi.Disk{Portals: []string{"10.0.0.2"}}, "/dev/test10") // another target of that name
	try("a pod that asks again", first)
	m.detach(t, "a")
	try("a pod that has waited for the other's end", first)
}

func TestASessionOfSomebodyElseStays(t *testing.T) {
	m := newMachine(t)
	other := iscsi.New(iscsi.Config{PodsDir: t.TempDir(), Sys: m.sys})
	if _, err := other.Attach(t.Context(), "x", "v", iscsi.Disk{Portals: []string{first}, IQN: target, Interface: "default"}); err != nil {
		t.Fatal(err)
	}
	m.commands(t)
	m.attach(t, "a", iscsi.Disk{Portals: []string{first}, LUN: 1}, "/dev/test01")
	m.detach(t, "a")
	if got := m.commands(t); got != "" {
		t.Errorf("asked for\n%s", got)
	}
	if _, err := os.Stat(filepath.Join(m.sys, "block/test01/device/delete")); err == nil {
		t.Error("the disk was taken away")
	}
}

func TestAPortalMayHaveAName(t *testing.T) {
	m := newMachine(t)
	m.attach(t, "a", iscsi.Disk{Portals: []string{"localhost"}}, "/dev/test00")
	if got := m.commands(t); !strings.Contains(got, "-p 127.0.0.1:3260 ") { // as the kernel will show it
		t.Errorf("asked for\n%s", got)
	}
}

func TestSeveralWaysAreOneDevice(t *testing.T) {
	m := newMachine(t)
	for _, disk := range []string{"test00", "test10"} { // as multipathd does when they come
		if err := os.MkdirAll(filepath.Join(m.sys, "block", disk, "holders/dm-7"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	dir := filepath.Join(m.sys, "block/dm-7/dm")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "uuid"), []byte("mpath-36000\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	m.attach(t, "a", iscsi.Disk{Portals: []string{first, "10.0.0.2"}}, "/dev/dm-7")
}

func TestARefusedLoginSaysWhyAndLeavesNothing(t *testing.T) {
	m := newMachine(t)
	refuses := filepath.Join(m.sys, "refuses")
	if err := os.WriteFile(refuses, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	_, err := m.Attach(t.Context(), "a", "v", iscsi.Disk{Portals: []string{first}, IQN: target, Interface: "default", InitiatorName: "iqn.2026-01.dev.skein:me"})
	if err == nil || !strings.Contains(err.Error(), "log in to "+target+" at "+first) || !strings.Contains(err.Error(), "authentication failed") {
		t.Errorf("got %v", err)
	}
	if got := m.commands(t); !strings.Contains(got, "-m iface -I 10.0.0.1:3260:v -o update -n iface.initiatorname -v iqn.2026-01.dev.skein:me\n") {
		t.Errorf("asked for\n%s", got)
	}
	m.detach(t, "a")
	if got := m.commands(t); !strings.HasSuffix(got, "-m iface -I 10.0.0.1:3260:v -o delete\n") {
		t.Errorf("asked for\n%s", got)
	}
}

func TestAMissingProgramIsNamed(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	_, err := iscsi.New(iscsi.Config{PodsDir: t.TempDir()}).Attach(t.Context(), "a", "v", iscsi.Disk{})
	if err == nil || !strings.Contains(err.Error(), "install open-iscsi") {
		t.Errorf("got %v", err)
	}
}
