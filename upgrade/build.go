// Package upgrade replaces the program of all peers of a mesh, one peer after the other.
//
// Its invariant: the file from which a machine starts its peer has always worked there, or is
// the one that an operator put there; and no second peer is restarted before the mesh is well
// again after the first.
package upgrade

import (
	"cmp"
	"context"
	"crypto/sha256"
	"debug/elf"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"time"
)

// Build describes a skein program.
type Build struct {
	Version string `json:"version"`
	// Platform is such as linux/amd64.
	Platform string `json:"platform"`
	SHA256   string `json:"sha256"`
	Bytes    int64  `json:"bytes"`
	Data
}

// Data says which of a cluster's data a program can read.
type Data struct {
	// FeatureLevel is the newest in the replicated log that it understands.
	FeatureLevel int `json:"featureLevel"`
	// Formats are the newest that it reads, by the name of the file that is written in them.
	// It may have written files in these as soon as it has run.
	Formats map[string]int `json:"formats,omitempty"`
}

// Output is what `skein version -o json` prints.
type Output struct {
	Version  string `json:"version"`
	Go       string `json:"go"`
	Platform string `json:"platform"`
	Data
}

func ownPlatform() string { return runtime.GOOS + "/" + runtime.GOARCH }

// checkReads returns why a program that reads d could not go on with the data of a peer whose
// program wrote with is, in a mesh that uses the feature level used.
func (d Data) checkReads(is Data, used int) error {
	if d.FeatureLevel < used {
		return fmt.Errorf("the cluster uses feature level %d, but this binary supports only %d", used, d.FeatureLevel)
	}
	for _, name := range slices.Sorted(maps.Keys(is.Formats)) {
		if d.Formats[name] < is.Formats[name] {
			return fmt.Errorf("the peer's %s may be in format %d, but this binary reads only up to %d", name, is.Formats[name], d.Formats[name])
		}
	}
	return nil
}

// errNoProgram says that a file is no skein program.
var errNoProgram = errors.New("not a skein binary")

// InspectBuild describes the program at path. If it is one for this machine it is run, to say
// its version.
func InspectBuild(ctx context.Context, path string) (*Build, error) {
	b := &Build{}
	var err error
	if b.Platform, err = readPlatform(path); err != nil {
		return nil, err
	}
	if b.SHA256, b.Bytes, err = hashFile(path); err != nil {
		return nil, err
	}
	if b.Platform != ownPlatform() {
		return b, nil
	}
	out, err := askVersion(ctx, path)
	if err != nil {
		return nil, err
	}
	b.Version, b.Data = out.Version, out.Data
	return b, nil
}

// listPlatforms has the platforms that there are programs for, by the machine in their header.
func listPlatforms() map[elf.Machine]string {
	return map[elf.Machine]string{
		elf.EM_X86_64: "linux/amd64", elf.EM_AARCH64: "linux/arm64", elf.EM_ARM: "linux/arm", elf.EM_386: "linux/386",
		elf.EM_RISCV: "linux/riscv64", elf.EM_PPC64: "linux/ppc64le", elf.EM_S390: "linux/s390x",
	}
}

func readPlatform(path string) (string, error) {
	f, err := elf.Open(path)
	if _, ok := errors.AsType[*elf.FormatError](err); ok || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return "", fmt.Errorf("%s: %w, or any other Linux executable", path, errNoProgram)
	}
	if err != nil {
		return "", fmt.Errorf("read binary: %w", err)
	}
	defer f.Close()
	if f.Type != elf.ET_EXEC && f.Type != elf.ET_DYN {
		return "", fmt.Errorf("%s: %w: it is a library or another non-executable file", path, errNoProgram)
	}
	return cmp.Or(listPlatforms()[f.Machine], f.Machine.String()), nil
}

func hashFile(path string) (sum string, size int64, err error) {
	f, err := os.Open(path)
	if err != nil {
		return "", 0, fmt.Errorf("read binary: %w", err)
	}
	defer f.Close()
	h := sha256.New()
	if size, err = io.Copy(h, f); err != nil {
		return "", 0, fmt.Errorf("read binary: %w", err)
	}
	return hex.EncodeToString(h.Sum(nil)), size, nil
}

// versionWithin bounds the time in which a program must say its version: a machine that is busy
// may take long to load it from its disk.
const versionWithin = 20 * time.Second

// askVersion has the program at path say what it is.
func askVersion(ctx context.Context, path string) (*Output, error) {
	ctx, cancel := context.WithTimeout(ctx, versionWithin)
	defer cancel()
	var said, complaint strings.Builder
	cmd := exec.CommandContext(ctx, path, "version", "-o", "json")
	cmd.Env, cmd.Stdout, cmd.Stderr = []string{}, &said, &complaint
	cmd.WaitDelay = time.Second
	err := cmd.Run()
	var out Output
	switch {
	case ctx.Err() != nil:
		return nil, fmt.Errorf("%s: %w, or a broken one: it did not report its version within %v", path, errNoProgram, versionWithin)
	case err != nil:
		last := lastLine(complaint.String())
		return nil, fmt.Errorf("%s: %w, or a broken one: its version command failed with %w: %s", path, errNoProgram, err, cmp.Or(last, "no word"))
	case json.Unmarshal([]byte(said.String()), &out) != nil || out.Version == "" || out.Platform == "":
		return nil, fmt.Errorf("%s: %w: its version command printed %.60q", path, errNoProgram, said.String())
	}
	return &out, nil
}

func lastLine(text string) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return lines[len(lines)-1]
}
