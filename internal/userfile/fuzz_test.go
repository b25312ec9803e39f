package userfile_test

import (
	"reflect"
	"testing"

	"skein.dev/skein/internal/userfile"
)

// FuzzSettings reads any config file: no key comes twice, and a byte order mark changes nothing.
func FuzzSettings(f *testing.F) {
	f.Add([]byte("name: a\nzone: no\naddress: [10.0.0.1, [::1]]\nlabels: {a: b}\n---\nport: 010\n"))
	f.Add([]byte("a: &x {b: c}\r\n<<: *x\r\nd: |\r\n  e\r\nf:\r\n"))
	f.Add([]byte("\xff\xfea\x00:\x00 \x00b\x00"))
	read := func(raw []byte) ([]userfile.Setting, []byte, error) {
		text, err := userfile.Decode(raw)
		if err != nil {
			return nil, nil, err
		}
		all, err := userfile.ParseSettings(text)
		return all, text, err
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		all, text, err := read(raw)
		_, _ = userfile.CheckDocuments(text), userfile.CheckOneDocument(text) // they must not panic
		if err != nil {
			return
		}
		seen := map[string]bool{}
		for _, s := range all {
			if seen[s.Key] || len(s.Names) > 0 && len(s.Names) != len(s.Values) {
				t.Fatalf("%q is read as %+v", text, all)
			}
			seen[s.Key] = true
		}
		if string(text) != string(raw) {
			return
		}
		if marked, _, err := read(append([]byte("\ufeff"), raw...)); err != nil || !reflect.DeepEqual(marked, all) {
			t.Fatalf("%q is read as %+v, and with a mark as %+v, %v", text, all, marked, err)
		}
	})
}
