package compat_test

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/build"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
)

const module = "skein.dev/skein/"

// offered matches the packages that other modules may import.
var offered = regexp.MustCompile(`^(api/.*|cloud(/.*)?|lab|cli|daemon|apiserver/servertest)$`)

func TestOfferedGoPackagesOnlyGrow(t *testing.T) {
	today := openCompiled(t)
	for _, release := range releases {
		then := openRelease(t, release, today)
		names := listOffered(t, then.dir)
		for _, name := range names {
			was, err := then.Import(module + name)
			if err != nil {
				t.Fatal(err)
			}
			is, err := today.Import(module + name)
			if err != nil {
				t.Errorf("%s offered %s: %v", release, name, err)
				continue
			}
			for _, c := range apidiff.Changes(was, is).Changes {
				if name, _, _ := strings.Cut(c.Message, ":"); c.Compatible || hasMovedBehindAlias(was.Scope().Lookup(name), is.Scope().Lookup(name)) {
					continue
				}
				t.Errorf("%s breaks programs written for %s: %s", name, release, c.Message)
			}
		}
		if len(names) == 0 {
			t.Errorf("%s has no offered package", release)
		}
	}
}

// hasMovedBehindAlias reports whether a type without methods is now an alias of the same type in another
// package. Programs do not notice that, but apidiff does.
func hasMovedBehindAlias(was, is types.Object) bool {
	if was == nil || is == nil {
		return false
	}
	old, wasNamed := was.Type().(*types.Named)
	_, isAlias := is.Type().(*types.Alias)
	return wasNamed && isAlias && old.NumMethods() == 0 && old.Underlying().String() == is.Type().Underlying().String()
}

func listOffered(t *testing.T, dir string) (names []string) {
	t.Helper()
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && offered.MatchString(name) && !strings.Contains(name, "testdata") && !strings.Contains(name, "internal") {
			if p, err := build.ImportDir(filepath.Join(dir, name), 0); err == nil && len(p.GoFiles) > 0 && p.Name != "main" {
				names = append(names, name)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

// openCompiled imports today's packages and their libraries from the compiler's output. With the settings of
// `make build`, that is in Go's cache.
func openCompiled(t *testing.T) types.Importer {
	t.Helper()
	out := run(t, "env", "CGO_ENABLED=0", "go", "list", "-trimpath", "-export", "-deps", "-json=ImportPath,Export",
		"./api/...", "./cloud/...", "./lab", "./cli", "./daemon", "./apiserver/servertest")
	files := map[string]string{}
	for d := json.NewDecoder(bytes.NewBufferString(out)); d.More(); {
		var p struct{ ImportPath, Export string }
		if err := d.Decode(&p); err != nil {
			t.Fatal(err)
		}
		files[p.ImportPath] = p.Export
	}
	return importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(files[path]) })
}

// sourceTree imports our packages from the sources of a release, and libraries as they are today.
type sourceTree struct {
	dir       string
	libraries types.Importer
	checked   map[string]*types.Package
}

func openRelease(t *testing.T, commit string, libraries types.Importer) *sourceTree {
	t.Helper()
	if exec.Command("git", "cat-file", "-e", commit).Run() != nil {
		t.Skipf("this clone lacks the release %s: run `git fetch --unshallow`", commit)
	}
	dir := t.TempDir()
	run(t, "sh", "-ec", `git archive "$1" '*.go' | tar -xC "$2"`, "sh", commit, dir)
	return &sourceTree{dir: dir, libraries: libraries, checked: map[string]*types.Package{}}
}

// Import implements types.Importer.
func (s *sourceTree) Import(path string) (*types.Package, error) {
	name, ours := strings.CutPrefix(path, module)
	if !ours {
		return s.libraries.Import(path)
	}
	if p := s.checked[path]; p != nil {
		return p, nil
	}
	found, err := build.ImportDir(filepath.Join(s.dir, name), 0)
	if err != nil {
		return nil, err
	}
	positions := token.NewFileSet()
	var files []*ast.File
	for _, file := range found.GoFiles {
		f, err := parser.ParseFile(positions, filepath.Join(found.Dir, file), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, f)
	}
	// A library may have gone since. If an offered declaration depends on it, that shows as a change.
	config := types.Config{Importer: s, IgnoreFuncBodies: true, Error: func(error) {}}
	s.checked[path], _ = config.Check(path, positions, files, nil)
	return s.checked[path], nil
}
