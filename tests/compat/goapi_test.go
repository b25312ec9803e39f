package compat_test

import (
	"bytes"
	"encoding/json"
	"fmt"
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
	"slices"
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
				if c.Compatible || hasMovedBehindAlias(c, was, is) {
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

// hasMovedBehindAlias reports whether a change only says that a type is now an alias of its like in another
// package. Programs do not notice that, but apidiff reports the type and each declaration that names it.
func hasMovedBehindAlias(c apidiff.Change, was, is *types.Package) bool {
	m := regexp.MustCompile(`^\(?\*?(\w+)\S*: changed from `).FindStringSubmatch(c.Message)
	if m == nil || was.Scope().Lookup(m[1]) == nil || is.Scope().Lookup(m[1]) == nil {
		return false
	}
	today := listPromises(is.Scope().Lookup(m[1]))
	return !slices.ContainsFunc(listPromises(was.Scope().Lookup(m[1])), func(p string) bool { return !slices.Contains(today, p) })
}

// listPromises returns what programs can rely on in a declaration, a line each. It names the types of the
// declaration's own package and of internal ones without their package.
func listPromises(o types.Object) (lines []string) {
	describe := func(t types.Type) string {
		return types.TypeString(withoutNames(t), func(p *types.Package) string {
			if p == o.Pkg() || strings.HasPrefix(p.Path(), module+"internal/") {
				return ""
			}
			return p.Path()
		})
	}
	if _, isType := o.(*types.TypeName); !isType {
		return []string{fmt.Sprintf("%T %s", o, describe(o.Type()))}
	}
	if types.Comparable(o.Type()) {
		lines = append(lines, "comparable")
	}
	if s, isStruct := o.Type().Underlying().(*types.Struct); isStruct {
		for f := range s.Fields() {
			if f.Exported() {
				lines = append(lines, "field "+f.Name()+" "+describe(f.Type()))
			}
		}
	} else {
		lines = append(lines, describe(o.Type().Underlying()))
	}
	for receiver, t := range map[string]types.Type{"value": o.Type(), "pointer": types.NewPointer(o.Type())} {
		for m := range types.NewMethodSet(t).Methods() {
			if m.Obj().Exported() {
				lines = append(lines, receiver+" method "+m.Obj().Name()+" "+describe(m.Type()))
			}
		}
	}
	return lines
}

// withoutNames returns a signature without the names of its parameters and results, and any other type as it is.
func withoutNames(t types.Type) types.Type {
	s, isSignature := t.(*types.Signature)
	if !isSignature || s.TypeParams().Len() > 0 {
		return t
	}
	strip := func(all *types.Tuple) *types.Tuple {
		var bare []*types.Var
		for v := range all.Variables() {
			bare = append(bare, types.NewParam(token.NoPos, nil, "", v.Type()))
		}
		return types.NewTuple(bare...)
	}
	return types.NewSignatureType(nil, nil, nil, strip(s.Params()), strip(s.Results()), s.Variadic())
}

func TestATypeMayMoveBehindAnAliasButNotChange(t *testing.T) {
	check := func(path, source string, known map[string]*types.Package) *types.Package {
		t.Helper()
		positions := token.NewFileSet()
		f, err := parser.ParseFile(positions, "p.go", "package p;"+source, 0)
		if err != nil {
			t.Fatal(err)
		}
		p, err := (&types.Config{Importer: &sourceTree{checked: known}}).Check(module+path, positions, []*ast.File{f}, nil)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	const declared, used = "type T struct{ A int }; func (*T) M(int) {}", ";func F(*T) {}"
	was := check("p", declared+used, nil)
	for moved, want := range map[string]bool{
		declared: true,
		"type T struct{ A, B int }; func (*T) M(n int) {}":     true,
		"type T struct{ A string }; func (*T) M(int) {}":       false,
		"type T struct{ A int }":                               false,
		"type T struct{ A int }; func (*T) M(string) {}":       false,
		"type T struct{ A int; b []int }; func (*T) M(int) {}": false,
	} {
		inner := check("internal/p", moved, nil)
		is := check("p", `import q "`+inner.Path()+`"; type T = q.T`+used, map[string]*types.Package{inner.Path(): inner})
		breaks := slices.ContainsFunc(apidiff.Changes(was, is).Changes, func(c apidiff.Change) bool { return !c.Compatible && !hasMovedBehindAlias(c, was, is) })
		if breaks == want {
			t.Errorf("%s: passes %t, want %t", moved, !breaks, want)
		}
	}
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
