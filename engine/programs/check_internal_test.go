package programs

import (
	"bytes"
	"compress/gzip"
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/fstest"
)

func embedPrograms(t *testing.T, machine elf.Machine, names ...string) fstest.MapFS {
	t.Helper()
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	if err := errors.Join(binary.Write(w, binary.LittleEndian, elf.Header64{Machine: uint16(machine)}), w.Close()); err != nil {
		t.Fatal(err)
	}
	files := fstest.MapFS{}
	for _, name := range names {
		files[embeddedPath(name)] = &fstest.MapFile{Data: packed.Bytes()}
	}
	return files
}

func TestCheckNamesWhatIsWrongWithTheEmbeddedPrograms(t *testing.T) {
	for _, c := range []struct {
		name  string
		files fstest.MapFS
		want  string
	}{
		{"complete", embedPrograms(t, elf.EM_AARCH64, All()...), "<nil>"},
		{"go install", embedPrograms(t, elf.EM_AARCH64), "lacks its embedded programs (guard, cni, containerd-shim-runc-v2, runc, pause), which `go install`"},
		{"one is missing", embedPrograms(t, elf.EM_AARCH64, Guard, CNI, Shim, Pause), "lacks its embedded programs (runc)"},
		{"cross-compiled", embedPrograms(t, elf.EM_X86_64, All()...), "are not for arm64"},
		{"damaged", fstest.MapFS{embeddedPath(Guard): {Data: []byte("not compressed")}}, "read the embedded program guard"},
	} {
		if got := fmt.Sprint(checkEmbedded(c.files, "arm64")); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q in it", c.name, got, c.want)
		}
	}
}
