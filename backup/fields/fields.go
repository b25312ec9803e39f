// Package fields compares two states of one API object, for people to read.
//
// Its invariant: it is pure, and no value of a Secret is ever in what it returns.
package fields

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/pmezard/go-difflib/difflib"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

// Change is one field that differs. Old or New is nil where the field is missing.
type Change struct {
	Path string `json:"path"`
	Old  any    `json:"old,omitempty"`
	New  any    `json:"new,omitempty"`
}

// hidden stands for a value that nobody may see.
const hidden = "(hidden)"

// Annotations that are no difference.
const (
	// lastApplied repeats the whole object, that of Secrets too.
	lastApplied = "kubectl.kubernetes.io/last-applied-configuration"
	// DeploymentRevision is the Deployment controller's own count.
	DeploymentRevision = "deployment.kubernetes.io/revision"
)

// ServerSet returns the fields of metadata that the API server sets by itself.
func ServerSet() []string {
	return []string{"resourceVersion", "generation", "uid", "creationTimestamp", "selfLink", "managedFields"}
}

// Compare returns the fields that differ, by their paths. Without all it leaves out the status
// and what the API server sets by itself.
func Compare(before, after *unstructured.Unstructured, all bool) []Change {
	a, b := simplifyObject(before, all), simplifyObject(after, all)
	var out []Change
	compareMaps("", a, b, &out)
	if before.GetKind() == "Secret" && before.GroupVersionKind().Group == "" {
		for i := range out {
			out[i].hideSecret()
		}
	}
	return out
}

// simplifyObject returns a shallow copy of an object's content without the fields that do not count.
func simplifyObject(o *unstructured.Unstructured, all bool) map[string]any {
	out := maps.Clone(o.Object)
	metadata, _ := out["metadata"].(map[string]any)
	metadata = maps.Clone(metadata)
	out["metadata"] = metadata
	if annotations, ok := metadata["annotations"].(map[string]any); ok {
		annotations = maps.Clone(annotations)
		delete(annotations, lastApplied)
		delete(annotations, DeploymentRevision)
		metadata["annotations"] = annotations
		if len(annotations) == 0 {
			delete(metadata, "annotations")
		}
	}
	if !all {
		delete(out, "status")
		for _, name := range ServerSet() {
			delete(metadata, name)
		}
		if owners, ok := metadata["ownerReferences"].([]any); ok {
			metadata["ownerReferences"] = withoutUIDs(owners)
		}
	}
	return out
}

// withoutUIDs returns owner references by their names: an owner that was made anew is no difference.
func withoutUIDs(owners []any) []any {
	out := slices.Clone(owners)
	for i := range out {
		if o, ok := out[i].(map[string]any); ok {
			o = maps.Clone(o)
			delete(o, "uid")
			out[i] = o
		}
	}
	return out
}

func (c *Change) hideSecret() {
	if !strings.HasPrefix(c.Path, "data") && !strings.HasPrefix(c.Path, "stringData") {
		return
	}
	if c.Old != nil {
		c.Old = hidden
	}
	if c.New != nil {
		c.New = hidden
	}
}

func compareValues(path string, a, b any, out *[]Change) {
	if mapA, ok := a.(map[string]any); ok {
		if mapB, ok := b.(map[string]any); ok {
			compareMaps(path, mapA, mapB, out)
			return
		}
	}
	namesA, byNameA := indexByName(a)
	namesB, byNameB := indexByName(b)
	if byNameA != nil && byNameB != nil {
		compareMaps(path, byNameA, byNameB, out)
		if len(namesA) == len(namesB) && !slices.Equal(namesA, namesB) {
			*out = append(*out, Change{path + " (order)", namesA, namesB})
		}
		return
	}
	if !reflect.DeepEqual(a, b) {
		*out = append(*out, Change{path, a, b})
	}
}

func compareMaps(path string, a, b map[string]any, out *[]Change) {
	keys := slices.Concat(slices.Collect(maps.Keys(a)), slices.Collect(maps.Keys(b)))
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		compareValues(joinPath(path, key), a[key], b[key], out)
	}
}

// indexByName returns the elements of a list by their field "name", and these names in their
// order; nil if not all elements have one of their own.
func indexByName(v any) ([]string, map[string]any) {
	list, ok := v.([]any)
	if !ok || len(list) == 0 {
		return nil, nil
	}
	var names []string
	out := map[string]any{}
	for _, item := range list {
		m, _ := item.(map[string]any)
		name, ok := m["name"].(string)
		if _, twice := out[name]; !ok || twice {
			return nil, nil
		}
		names = append(names, name)
		out[name] = m
	}
	return names, out
}

var plainKey = regexp.MustCompile(`^[A-Za-z0-9_-]+$`)

func joinPath(path, key string) string {
	switch {
	case !plainKey.MatchString(key):
		return fmt.Sprintf("%s[%s]", path, key)
	case path == "":
		return key
	}
	return path + "." + key
}

// String returns the change in one line, or for texts of several lines in those that differ.
func (c Change) String() string {
	a, isTextA := c.Old.(string)
	b, isTextB := c.New.(string)
	if isTextA && isTextB && strings.Contains(a+b, "\n") {
		text, err := difflib.GetUnifiedDiffString(difflib.UnifiedDiff{A: splitLines(a), B: splitLines(b), Context: 1})
		if err == nil && text != "" {
			return c.Path + ":\n" + strings.TrimSuffix(text, "\n")
		}
	}
	switch {
	case c.Old == nil:
		return c.Path + ": added " + formatValue(c.New)
	case c.New == nil:
		return c.Path + ": removed " + formatValue(c.Old)
	}
	return c.Path + ": " + formatValue(c.Old) + " -> " + formatValue(c.New)
}

// splitLines returns the lines of a text, each with its end.
func splitLines(text string) []string {
	return slices.Collect(strings.Lines(strings.TrimSuffix(text, "\n") + "\n"))
}

// maxValue is how many characters of a value are shown.
const maxValue = 200

func formatValue(v any) string {
	if v == hidden {
		return hidden
	}
	raw, err := json.Marshal(v)
	if err != nil {
		return fmt.Sprint(v)
	}
	text := []rune(string(raw))
	if len(text) > maxValue {
		return string(text[:maxValue]) + "…"
	}
	return string(text)
}
