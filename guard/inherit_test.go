package guard_test

import (
	"encoding/json"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"skein.dev/skein/guard"
)

func TestGuardedProcessesDoNotInheritTheShellsRestrictions(t *testing.T) {
	order, w, err := os.Pipe()
	must(t, err)
	defer order.Close()
	const report = `umask; ulimit -f; ulimit -n; grep SigIgn /proc/self/status; echo $PATH; nice`
	must(t, json.NewEncoder(w).Encode(guard.Command{Path: "/bin/sh", Argv: []string{"sh", "-c", report}, Env: []string{"PATH=/bin"}}))
	must(t, w.Close())
	const restrict = `umask 077; ulimit -Sn 256; ulimit -Sf 1000; trap '' HUP INT; exec nice -n 5 "$@"`
	cmd := exec.CommandContext(t.Context(), "sh", "-c", restrict, "sh", os.Args[0], guard.StageArg)
	cmd.ExtraFiles = []*os.File{order}
	out, err := cmd.CombinedOutput()
	got := strings.Fields(string(out))
	if err != nil || len(got) != 7 {
		t.Fatalf("%v: %s", err, out)
	}
	files, _ := strconv.Atoi(got[2])
	ignored, _ := strconv.ParseUint(got[4], 16, 64)
	for what, ok := range map[string]bool{
		"umask": got[0] == "0022", "file size": got[1] == "unlimited", "open files": files > 256,
		"ignored signals": ignored&3 == 0, "PATH": strings.Contains(got[5], ":/usr/sbin"), "nice": got[6] == "0" || os.Geteuid() != 0,
	} {
		if !ok {
			t.Errorf("%s is the shell's:\n%s", what, out)
		}
	}
}
