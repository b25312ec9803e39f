package skein_test

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// clientFolders are the top-level folders whose packages the client may link.
var clientFolders = []string{"api", "backup", "cli", "cmd", "dashboard", "identity", "internal"}

// TestTheClientPortsWithoutTheDaemon checks our packages' types against the declarations that they
// see on each system. That takes seconds, where a first build for another system takes many minutes.
func TestTheClientPortsWithoutTheDaemon(t *testing.T) {
	for _, system := range []string{"darwin", "windows"} {
		t.Run(system, func(t *testing.T) {
			checked := packageSet{"unsafe": types.Unsafe}
			for _, p := range listClientPackages(t, system) {
				if folder := top(p.ImportPath); folder != "" && !slices.Contains(clientFolders, folder) {
					t.Fatalf("the client links %s: a file of cli that needs the daemon has the constraint linux && !clientonly", p.ImportPath)
				}
				if checked[p.ImportPath] == nil {
					checked[p.ImportPath] = checkTypes(t, p, checked)
				}
			}
		})
	}
}

type sourcePackage struct {
	ImportPath, Dir string
	GoFiles         []string
}

// listClientPackages returns the packages of the client, each after those that it imports.
func listClientPackages(t *testing.T, system string) (all []sourcePackage) {
	t.Helper()
	list := exec.CommandContext(t.Context(), "go", "list", "-deps", "-json=ImportPath,Dir,GoFiles", "./cmd/skein")
	list.Env, list.Stderr = append(os.Environ(), "GOOS="+system, "GOARCH=amd64", "CGO_ENABLED=0"), t.Output()
	out, err := list.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	for dec := json.NewDecoder(bytes.NewReader(out)); dec.More(); {
		var p sourcePackage
		if err := dec.Decode(&p); err != nil {
			t.Fatalf("decode go list: %v", err)
		}
		all = append(all, p)
	}
	return all
}

// packageSet holds packages by their import path.
type packageSet map[string]*types.Package

// Import implements types.Importer.
func (s packageSet) Import(path string) (*types.Package, error) {
	for _, known := range []string{path, "vendor/" + path} { // the standard library has copies of some
		if p := s[known]; p != nil {
			return p, nil
		}
	}
	return nil, os.ErrNotExist
}

// checkTypes reports the errors in a package of ours. Of any other it only reads the declarations.
func checkTypes(t *testing.T, p sourcePackage, imports packageSet) *types.Package {
	t.Helper()
	ours, positions := strings.HasPrefix(p.ImportPath, module), token.NewFileSet()
	var files []*ast.File
	for _, name := range p.GoFiles {
		f, err := parser.ParseFile(positions, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, f)
	}
	config := types.Config{Importer: imports, IgnoreFuncBodies: !ours, Error: func(err error) {
		if ours {
			t.Error(err)
		}
	}}
	result, _ := config.Check(p.ImportPath, positions, files, nil) // Error has had them all
	return result
}
