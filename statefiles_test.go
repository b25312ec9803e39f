package skein_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// writesDirectly lists the files and folders that create or rename files and directories without
// api/atomicfile, with the reason why a power cut cannot hurt them. All others keep state.
var writesDirectly = map[string]string{
	"api/atomicfile/":                  "it is the implementation",
	"cmd/release/":                     "a build tool",
	"examples/":                        "build tools",
	"tests/":                           "tests",
	"tools/":                           "build tools",
	"lab/":                             "a lab does not outlive the machine's boot",
	"apiserver/servertest/":            "for tests",
	"apiserver/audit/audit.go":         "a log",
	"internal/host/agentdirs/":         "mount points, made at each start",
	"internal/host/ingressproc/":       "/proc",
	"internal/host/datadir/files.go":   "a lock in the state directory",
	"internal/host/datadir/remains.go": "a new folder for old keys; its parent is synced by the rename into it",
	"engine/engine.go":                 "containerd's directories, made at each start",
	"guard/":                           "logs, /proc, cgroups and the state directory",
	"internal/host/steer/":             "a mount point in the state directory",
	"kubelet/actions.go":               "log directories",
	"kubelet/cgroup/":                  "cgroups",
	"kubelet/cri/critest/":             "for tests",
	"kubelet/csi/mount.go":             "mount points",
	"kubelet/fulldisk.go":              "a file that only takes space",
	"kubelet/iscsi/sysfs.go":           "/sys",
	"kubelet/plugin/":                  "directories of sockets",
	"kubelet/rotate.go":                "logs",
	"kubelet/server/debug.go":          "the runtime's checkpoints",
	"kubelet/shutdown/":                "/run",
	"kubelet/startcontainer.go":        "written again for each container",
	"kubelet/userns/":                  "of running pods only",
	"kubelet/volume/":                  "compared and written again before a pod starts",
	"localdisk/localdisk.go":           "the directory of a socket",
	"localdisk/lvm.go":                 "a temporary directory",
	"localdisk/node.go":                "mount points",
	"localdisk/image.go":               "made in a temporary directory, synced, then renamed with atomicfile",
	"identity/dir.go":                  "made in a temporary directory, synced, then renamed with atomicfile",
	"raftstore/serverdir.go":           "a new folder for lost data; its parent is synced by the renames into it",
	"network/":                         "/proc, and files that are dropped or written again after a boot",
}

// mayRename are those of writesDirectly that may also rename. Elsewhere a rename is a sign of a
// state file that is replaced by hand.
var mayRename = regexp.MustCompile(`^(api/atomicfile/|apiserver/servertest/|tests/|guard/log\.go|kubelet/rotate\.go|kubelet/volume/)`)

func TestStateFilesGoThroughAtomicfile(t *testing.T) {
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && (path == "build" || d.Name() == "node_modules" || d.Name() == "testdata" || d.Name() == ".git") {
			return fs.SkipDir
		}
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return nil
		}
		files := token.NewFileSet()
		file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for n := range ast.Preorder(file) {
			if name := nameCreatingCall(n); name != "" && !mayCall(path, name) {
				t.Errorf("%s: os.%s: use api/atomicfile, or say in writesDirectly why a power cut does no harm", files.Position(n.Pos()), name)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func mayCall(path, name string) bool {
	if name == "Rename" {
		return mayRename.MatchString(path)
	}
	for prefix := range writesDirectly {
		if strings.HasPrefix(path, prefix) {
			return true
		}
	}
	return false
}

// nameCreatingCall returns the function of package os by which n makes a name in a directory, or "".
func nameCreatingCall(n ast.Node) string {
	call, ok := n.(*ast.CallExpr)
	if !ok {
		return ""
	}
	switch name := nameInPackageOS(call.Fun); name {
	case "WriteFile", "Create", "CreateTemp", "Rename", "Mkdir", "MkdirAll", "MkdirTemp":
		return name
	case "OpenFile":
		for flag := range ast.Preorder(call.Args[1]) {
			if nameInPackageOS(flag) == "O_CREATE" {
				return name
			}
		}
	}
	return ""
}

func nameInPackageOS(n ast.Node) string {
	if s, ok := n.(*ast.SelectorExpr); ok {
		if pkg, ok := s.X.(*ast.Ident); ok && pkg.Name == "os" {
			return s.Sel.Name
		}
	}
	return ""
}
