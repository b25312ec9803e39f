package manifests

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/yaml"

	"skein.dev/skein/api/rootfile"
	"skein.dev/skein/internal/userfile"
)

// file is a manifest as the directory lists it.
type file struct {
	path          string
	size, changed int64 // bytes; nanoseconds since 1970
}

// listFiles returns the manifests of dir by their names. What editors and package managers leave beside
// them has a dot in front, or another ending.
func listFiles(dir string) (all []file, _ error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") || !userfile.HasExtension(e.Name(), ".yaml", ".yml", ".json") {
			continue
		}
		f := file{path: filepath.Join(dir, e.Name())}
		if info, err := os.Stat(f.path); err == nil { // else reading it says why not
			if !info.Mode().IsRegular() {
				continue
			}
			f.size, f.changed = info.Size(), info.ModTime().UnixNano()
		}
		all = append(all, f)
	}
	return all, err
}

// hasChanged reports whether the file is no longer as it was listed.
func (f file) hasChanged() bool {
	info, err := os.Stat(f.path)
	return err == nil && (info.Size() != f.size || info.ModTime().UnixNano() != f.changed)
}

// CheckFiles returns an error for each file of dir of which an [Applier] would apply nothing. It asks no API.
func CheckFiles(dir string) (errs []error) {
	files, err := listFiles(dir)
	if err != nil {
		return []error{err}
	}
	for _, f := range files {
		if _, err := readObjects(f.path); err != nil {
			errs = append(errs, err)
		}
	}
	return errs
}

// readObjects returns the objects of a file, those of Lists one by one; none if any cannot be decoded.
// Its errors quote nothing of the file.
func readObjects(path string) (all []*unstructured.Unstructured, _ error) {
	if err := rootfile.Check(path); err != nil {
		return nil, err
	}
	raw, err := userfile.Read(path)
	if err != nil {
		return nil, err
	}
	if err := userfile.CheckDocuments(raw); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	documents := yaml.NewYAMLOrJSONDecoder(bytes.NewReader(raw), len(raw)+1)
	for n := 1; ; n++ {
		var text json.RawMessage
		err := documents.Decode(&text)
		if errors.Is(err, io.EOF) {
			return all, nil
		}
		if err == nil && (len(text) == 0 || string(text) == "null") {
			continue
		}
		var list unstructured.UnstructuredList
		if err == nil {
			err = decodeDocument(text, &list)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: document %d is not an object with apiVersion, kind and name (for details, run `skein apply --dry-run=client -f FILE`)", path, n)
		}
		for i := range list.Items {
			all = append(all, &list.Items[i])
		}
	}
}

func decodeDocument(text []byte, into *unstructured.UnstructuredList) error {
	var o unstructured.Unstructured
	err := o.UnmarshalJSON(text)
	if into.Items = []unstructured.Unstructured{o}; err == nil && o.IsList() {
		into.Items = nil
		err = into.UnmarshalJSON(text)
	}
	if err == nil && slices.ContainsFunc(into.Items, func(o unstructured.Unstructured) bool { return o.GetName() == "" || o.GetAPIVersion() == "" }) {
		err = errors.New("name or apiVersion is missing")
	}
	return err
}

// SourceAnnotation says of an object from which file of which peer it is.
const SourceAnnotation = "mesh.skein.dev/manifest"

// source is the value of that annotation, in JSON.
type source struct {
	Peer    string    `json:"peer"`
	File    string    `json:"file"`
	Changed time.Time `json:"changed"`
	// Sum is of what the file says of the object, and MAC of the other fields and the object's name: who
	// may annotate an object can neither keep its file away, nor guess at a password.
	Sum string `json:"sum"`
	MAC string `json:"mac"`
}

// signJSON returns the beginning of the HMAC-SHA256 of values, in hexadecimal.
func signJSON(key []byte, values ...any) string {
	h := hmac.New(sha256.New, key)
	_ = json.NewEncoder(h).Encode(values) // they were decoded from JSON
	return hex.EncodeToString(h.Sum(nil)[:16])
}

func (s source) computeMAC(key []byte, o *unstructured.Unstructured) string {
	return signJSON(key, "manifest source", o.GetKind(), o.GetNamespace(), o.GetName(), s.Peer, s.File, s.Changed, s.Sum)
}

// stampObject returns the object with its source, as it is to be applied over live. wins is false if
// live is of another peer's file that differs and is newer.
func stampObject(o, live *unstructured.Unstructured, own source, key []byte) (body []byte, wins bool, _ error) {
	own.Sum = signJSON(key, "manifest object", o.Object)
	own.MAC = own.computeMAC(key, o)
	var other source
	genuine := json.Unmarshal([]byte(live.GetAnnotations()[SourceAnnotation]), &other) == nil && hmac.Equal([]byte(other.MAC), []byte(other.computeMAC(key, o)))
	if genuine && other.Peer != own.Peer && !own.Changed.After(other.Changed) {
		if other.Sum != own.Sum {
			return nil, false, nil
		}
		own = other
	}
	if notes, _, _ := unstructured.NestedFieldNoCopy(o.Object, "metadata", "annotations"); notes == nil {
		unstructured.RemoveNestedField(o.Object, "metadata", "annotations") // templates leave the key without a value
	}
	stamp, err := json.Marshal(own)
	if err == nil {
		err = unstructured.SetNestedField(o.Object, string(stamp), "metadata", "annotations", SourceAnnotation)
	}
	if err != nil {
		return nil, false, errors.New("metadata.annotations is not a map")
	}
	body, err = o.MarshalJSON()
	return body, err == nil, err
}
