package programs

import (
	"compress/gzip"
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"runtime"
	"strings"

	"skein.dev/skein/api/hint"
)

// Check returns why this binary cannot run a peer: it embeds no programs, as after `go install`,
// or those of another architecture, as after a plain cross-compilation.
func Check() error { return checkEmbedded(bin, runtime.GOARCH) }

func checkEmbedded(files fs.FS, arch string) error {
	const remedy = "install a release, or run `make install` in a checkout"
	want, known := map[string]elf.Machine{"amd64": elf.EM_X86_64, "arm64": elf.EM_AARCH64}[arch]
	var missing, foreign []string
	for _, name := range All() {
		switch machine, err := readMachine(files, name); {
		case errors.Is(err, fs.ErrNotExist):
			missing = append(missing, name)
		case err != nil:
			return hint.Add(fmt.Errorf("read the embedded program %s: %w", name, err), remedy)
		case known && machine != want:
			foreign = append(foreign, name)
		}
	}
	if len(missing) > 0 {
		return hint.Add(fmt.Errorf("this binary lacks its embedded programs (%s), which `go install` and `go build` do not build", strings.Join(missing, ", ")), remedy)
	}
	if len(foreign) > 0 {
		return hint.Add(fmt.Errorf("this binary was cross-compiled, and its embedded programs (%s) are not for %s", strings.Join(foreign, ", "), arch), remedy)
	}
	return nil
}

// readMachine returns the architecture in the ELF header of an embedded program.
func readMachine(files fs.FS, name string) (elf.Machine, error) {
	f, err := files.Open(embeddedPath(name))
	if err != nil {
		return 0, err
	}
	defer f.Close()
	unzip, err := gzip.NewReader(f)
	if err != nil {
		return 0, err
	}
	var header [elf.EI_NIDENT + 4]byte // e_ident, e_type and e_machine
	if _, err := io.ReadFull(unzip, header[:]); err != nil {
		return 0, err
	}
	return elf.Machine(binary.LittleEndian.Uint16(header[elf.EI_NIDENT+2:])), nil
}
