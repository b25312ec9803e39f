package configfile

import (
	"reflect"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// listPaths returns the paths of a struct's fields, and of those of upstream's
// configuration structs in it.
func listPaths(t reflect.Type, prefix string) []string {
	var out []string
	for f := range t.Fields() {
		inner := f.Type
		if inner.Kind() == reflect.Pointer {
			inner = inner.Elem()
		}
		switch {
		case f.Anonymous: // apiVersion and kind
		case inner.Kind() == reflect.Struct && inner.PkgPath() == t.PkgPath():
			out = append(out, listPaths(inner, prefix+jsonName(f)+".")...)
		default:
			out = append(out, prefix+jsonName(f))
		}
	}
	return out
}

func TestTheTableHasEveryFieldOnce(t *testing.T) {
	var got []string
	for _, f := range listFields() {
		got = append(got, f.path)
	}
	want := listPaths(reflect.TypeFor[Settings](), "")
	slices.Sort(got)
	slices.Sort(want)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-KubeletConfiguration +table:\n%s", diff)
	}
}

func TestTheDefaultsPassTheChecks(t *testing.T) {
	var s Settings
	SetDefaults(&s)
	if err := checkSettings(&s); err != nil {
		t.Error(err)
	}
}
