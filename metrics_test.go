package skein_test

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "write docs/reference/metrics.md again")

const metricsHead = `# Metrics

Generated from the code by ` + "`go test . -update`" + `. See [where each metric is served](../operate/monitoring.md#for-a-prometheus-of-your-own).
The API server also exports the standard Kubernetes metrics, such as apiserver_request_total. Every endpoint also exports Go runtime and process metrics.
`

var metricName = regexp.MustCompile(`^[a-z]+(_[a-z0-9]+)+$`)

// TestTheReferenceOfMetricsIsThatOfTheCode takes for a metric each name that is followed by a sentence, among the
// arguments of a call or the fields of a literal, in files that have to do with metrics.
func TestTheReferenceOfMetricsIsThatOfTheCode(t *testing.T) {
	byPart := map[string]map[string]string{}
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() && slices.Contains([]string{"build", "tests", "examples", "node_modules", ".git"}, d.Name()) {
			return fs.SkipDir
		}
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil || !strings.Contains(string(text), "github.com/prometheus/client_") && !strings.Contains(path, "metrics") && !strings.Contains(path, "cadvisor") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, text, parser.SkipObjectResolution)
		part, _, _ := strings.Cut(strings.Replace(path, "internal/mesh/", "daemon/", 1), "/") // the protocols run in the daemon
		if found := findMetrics(file); len(found) > 0 {
			maps.Copy(found, byPart[part])
			byPart[part] = found
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	page := metricsHead
	for _, part := range slices.Sorted(maps.Keys(byPart)) {
		page += "\n## " + part + "\n\n| Metric | Description |\n|---|---|\n"
		for _, name := range slices.Sorted(maps.Keys(byPart[part])) {
			page += fmt.Sprintf("| `%s` | %s |\n", name, byPart[part][name])
		}
	}
	if *update {
		err = os.WriteFile("docs/reference/metrics.md", []byte(page), 0o644)
	}
	if have, _ := os.ReadFile("docs/reference/metrics.md"); string(have) != page {
		t.Errorf("docs/reference/metrics.md is out of date: run `go test . -update` (%v)", err)
	}
}

func findMetrics(file *ast.File) map[string]string {
	found := map[string]string{}
	for node := range ast.Preorder(file) {
		var list []ast.Expr
		switch n := node.(type) {
		case *ast.CallExpr:
			list = n.Args
		case *ast.CompositeLit:
			list = n.Elts
		}
		name := ""
		for _, e := range list {
			if field, ok := e.(*ast.KeyValueExpr); ok {
				e = field.Value
			}
			literal, ok := e.(*ast.BasicLit)
			if !ok {
				continue
			}
			text, _ := strconv.Unquote(literal.Value) // a number is neither
			if metricName.MatchString(text) {
				name = text
			} else if name != "" && strings.Contains(text, " ") {
				found[name], name = text, ""
			}
		}
	}
	return found
}
