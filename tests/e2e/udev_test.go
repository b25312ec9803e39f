package e2e_test

import (
	"strings"
	"testing"
	"time"

	"skein.dev/skein/tests/udevd"
)

func TestTheFirstExampleAnswersOnMachinesWithUdev(t *testing.T) {
	daemons := map[string]*udevd.Daemon{}
	for _, p := range peers {
		daemons[p] = udevd.Start(t, lab.bin, "lab", "--lab-dir", lab.dir, "exec", p, "--")
	}
	deployHello(t)
	for p, udev := range daemons {
		ip := kubectl(t, "get", "pods", "-l", "app=hello", "--field-selector", "spec.nodeName="+p, "-o", "jsonpath={.items[*].status.podIP}")
		for addr := range strings.FieldsSeq(ip) {
			udev.AwaitLink(t, strings.Fields(skein(t, "lab", "exec", p, "--", "ip", "route", "show", addr))[2]) // ADDRESS dev LINK
		}
	}
	eventually(t, "an answer by the Service's name", time.Minute, func() error {
		_, err := ask()
		return err
	})
}
