package compat_test

import (
	"flag"
	"go/types"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "add today's names to "+namesFile)

const namesFile = "testdata/names.txt"

func TestNamesThatProgramsUseOnlyGrow(t *testing.T) {
	today := slices.Concat(listCommands(t), listRoutes(t), listJSONFields(t), listMetrics(t))
	slices.Sort(today)
	promised := strings.Split(strings.TrimSpace(readFile(t, namesFile)), "\n")
	for _, name := range promised {
		if _, found := slices.BinarySearch(today, name); !found && name != "" {
			t.Errorf("%s is gone; programs that use it must keep working", name)
		}
	}
	if *update {
		all := slices.Compact(slices.Sorted(slices.Values(append(promised, today...))))
		if err := os.WriteFile(namesFile, []byte(strings.TrimSpace(strings.Join(all, "\n"))+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// listCommands returns the verbs with their flags, and the flags of a peer, which are the keys of its configuration.
func listCommands(t *testing.T) (names []string) {
	t.Helper()
	verb, flag := regexp.MustCompile(`^### skein((?: [a-z][a-z-]*)+)`), regexp.MustCompile("^\\| `--([a-z0-9-]+)`")
	var prefix string
	for line := range strings.Lines(run(t, findProgram(t), "manual", "markdown")) {
		if m := verb.FindStringSubmatch(line); m != nil {
			names, prefix = append(names, "verb"+m[1]), "flag"+m[1]+" --"
		} else if m := flag.FindStringSubmatch(line); m != nil {
			names = append(names, prefix+m[1])
		} else if line == "## Flags of a peer\n" {
			prefix = "config "
		}
	}
	return names
}

// listRoutes returns the paths beside Kubernetes' API that the program's sources name.
func listRoutes(t *testing.T) (names []string) {
	t.Helper()
	const pattern = `"([A-Z]+ )?/(mesh|loki|prometheus|ui|metrics|healthz|livez|readyz|api/v1/(query|series|label|metadata|targets|rules|alerts|status))[a-z0-9_/-]*"`
	for line := range strings.Lines(run(t, "grep", "-rhoE", "--include=*.go", "--exclude=*_test.go", "--exclude=zz_*",
		"--exclude-dir=tests", "--exclude-dir=examples", "--exclude-dir=build", "--exclude-dir=bootstrap", pattern, ".")) {
		names = append(names, "route "+strings.TrimRight(line[strings.Index(line, "/"):], "\"\n"))
	}
	return names
}

// listJSONFields returns the fields of the offered types, and of those that other packages serve at a route.
func listJSONFields(t *testing.T) (names []string) {
	t.Helper()
	today := openCompiled(t)
	for _, name := range append(listOffered(t, root), "backup", "identity", "upgrade") {
		p, err := today.Import(module + name)
		if err != nil {
			t.Fatal(err)
		}
		for _, declared := range p.Scope().Names() {
			object, isType := p.Scope().Lookup(declared).(*types.TypeName)
			if !isType || !object.Exported() {
				continue
			}
			s, isStruct := object.Type().Underlying().(*types.Struct)
			for i := 0; isStruct && i < s.NumFields(); i++ {
				if key, _, _ := strings.Cut(reflect.StructTag(s.Tag(i)).Get("json"), ","); key != "" && key != "-" {
					names = append(names, "json "+name+"."+declared+" "+key)
				}
			}
		}
	}
	return names
}

// listMetrics reads the reference, which a test of the root package holds against the code.
func listMetrics(t *testing.T) (names []string) {
	t.Helper()
	for _, m := range regexp.MustCompile("(?m)^\\| `([a-z0-9_]+)`").FindAllStringSubmatch(readFile(t, root+"/docs/reference/metrics.md"), -1) {
		names = append(names, "metric "+m[1])
	}
	return names
}
