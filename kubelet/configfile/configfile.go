// Package configfile reads upstream's KubeletConfiguration, from a file and its
// drop-ins.
//
// Its invariant: every setting in them is carried out, or the user is told by
// name that it is not, and why.
package configfile

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/kubelet/config/v1beta1"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/internal/userfile"
)

// Settings are a kubelet's settings. What is zero is not set.
type Settings = v1beta1.KubeletConfiguration

// The type of the files.
const (
	apiVersion = "kubelet.config.k8s.io/v1beta1"
	kind       = "KubeletConfiguration"
)

// Document is the content of configuration files, not yet checked.
type Document map[string]any

// Read reads the file and merges into it the files *.conf below dropIns, in the order
// of their names, as JSON merge patches (RFC 7386). Either may be "".
func Read(file, dropIns string) (Document, error) {
	var paths []string
	if file != "" {
		paths = append(paths, file)
	}
	if dropIns != "" {
		// The slash leads through a symbolic link to the directory.
		if err := filepath.WalkDir(dropIns+"/", func(path string, d fs.DirEntry, err error) error {
			if err == nil && !d.IsDir() && userfile.HasExtension(path, ".conf") {
				paths = append(paths, path)
			}
			return err
		}); err != nil {
			return nil, err
		}
	}
	merged := Document{}
	for _, path := range paths {
		raw, err := userfile.Read(path)
		if err != nil {
			return nil, err
		}
		var d Document
		if err := yaml.UnmarshalStrict(raw, &d); err != nil {
			return nil, fmt.Errorf("parse %s: %w", path, err)
		}
		if d["apiVersion"] != apiVersion || d["kind"] != kind {
			return nil, fmt.Errorf("%s: want apiVersion %s and kind %s", path, apiVersion, kind)
		}
		mergePatch(merged, d)
	}
	return merged, nil
}

// mergePatch merges maps key by key, replaces all else, and removes what the patch sets to null.
func mergePatch(into, patch map[string]any) {
	for key, value := range patch {
		switch value := value.(type) {
		case nil:
			delete(into, key)
		case map[string]any:
			below, ok := into[key].(map[string]any)
			if !ok {
				below = map[string]any{}
			}
			mergePatch(below, value)
			into[key] = below
		default:
			into[key] = value
		}
	}
}

// Ignored is a setting that is not carried out.
type Ignored struct{ Field, Why string }

// String returns the line that the user is told.
func (i Ignored) String() string { return i.Field + " is ignored: " + i.Why }

// Resolve returns the document's settings that the kubelet honours, together with those
// of peer, which come from flags or from the mesh and outrank the document's. It names the
// others, except those that ask for what the node does anyway. A value that makes no
// sense is an error.
func (d Document) Resolve(peer Settings) (Settings, []Ignored, error) {
	var given, usual Settings
	var ignored []Ignored
	SetDefaults(&usual)
	out := *peer.DeepCopy()
	for _, f := range listFields() {
		raw, found, err := unstructured.NestedFieldNoCopy(d, strings.Split(f.path, ".")...)
		if err != nil {
			return out, nil, fmt.Errorf("%s: %w", f.path, err)
		}
		if !found {
			continue
		}
		value, own := f.findIn(&given), f.findIn(&out)
		err = decodeValue(raw, value)
		switch {
		case err != nil && f.why == honoured:
			return out, nil, fmt.Errorf("%s: %w", f.path, err)
		case err != nil:
			ignored = append(ignored, Ignored{f.path, f.why})
		case f.why == honoured && own.IsZero():
			own.Set(value)
		case isSame(value, reflect.Zero(value.Type())), isSame(value, own):
		case f.why == honoured:
			ignored = append(ignored, Ignored{f.path, "its flag overrides the file"})
		case !isSame(value, f.findIn(&usual)):
			ignored = append(ignored, Ignored{f.path, f.why})
		}
	}
	for _, path := range listUnknownFields(d, "") {
		ignored = append(ignored, Ignored{path, kind + " has no such field"})
	}
	ignored = append(ignored, dropHarmful(&out)...)
	return out, ignored, checkSettings(&out)
}

// SetDefaults gives each field that is not set the value of a node without a file.
func SetDefaults(s *Settings) {
	s.APIVersion, s.Kind = apiVersion, kind
	if s.SerializeImagePulls != nil && *s.SerializeImagePulls {
		s.MaxParallelImagePulls = new(int32(1))
	}
	for _, f := range listFields() {
		if f.value == "" {
			continue
		}
		if v := f.findIn(s); v.IsZero() {
			if err := yaml.UnmarshalStrict([]byte(f.value), v.Addr().Interface()); err != nil {
				panic(fmt.Sprintf("the default of %s: %v", f.path, err))
			}
		}
	}
}

// findIn returns the field in s, and makes the structs on the way to it.
func (f field) findIn(s *Settings) reflect.Value {
	v := reflect.ValueOf(s)
	for name := range strings.SplitSeq(f.path, ".") {
		if v.Kind() == reflect.Pointer && v.IsNil() {
			v.Set(reflect.New(v.Type().Elem()))
		}
		v = reflect.Indirect(v)
		for sf := range v.Type().Fields() {
			if jsonName(sf) == name {
				v = v.FieldByIndex(sf.Index)
				break
			}
		}
	}
	return v
}

// jsonName returns the name that a struct's field has in a file.
func jsonName(f reflect.StructField) string {
	name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
	return name
}

// decodeValue sets a field to a part of a document. By way of YAML a number is taken
// where a string is wanted, as in "cpu: 1".
func decodeValue(raw any, into reflect.Value) error {
	b, err := json.Marshal(raw)
	if err != nil {
		return err
	}
	if yaml.UnmarshalStrict(b, into.Addr().Interface()) != nil {
		return fmt.Errorf("%s is not of type %s", b, strings.TrimPrefix(into.Type().String(), "*"))
	}
	return nil
}

func isSame(a, b reflect.Value) bool {
	return equality.Semantic.DeepEqual(a.Interface(), b.Interface())
}

// listUnknownFields returns the paths of m, which is at prefix in its document, that
// lead to no field.
func listUnknownFields(m map[string]any, prefix string) []string {
	var out []string
	all := listFields()
	for _, key := range slices.Sorted(maps.Keys(m)) {
		path := prefix + key
		below, isMap := m[key].(map[string]any)
		switch {
		case path == "apiVersion", path == "kind", slices.ContainsFunc(all, func(f field) bool { return f.path == path }):
		case isMap && slices.ContainsFunc(all, func(f field) bool { return strings.HasPrefix(f.path, path+".") }):
			out = append(out, listUnknownFields(below, path+".")...)
		default:
			out = append(out, path)
		}
	}
	return out
}
