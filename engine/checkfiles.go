package engine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/remotes/docker/config"
	"github.com/pelletier/go-toml/v2"

	"skein.dev/skein/internal/userfile"
)

// hostsFile is what containerd reads in the directory of a registry, beside certificates.
const hostsFile = "hosts.toml"

// CheckRegistries returns an error for each file of the registries' directory that containerd does
// not follow. containerd only logs that, and asks the registry itself in place of its mirror.
// The errors quote no value.
func (e *Engine) CheckRegistries(ctx context.Context) (errs []error) {
	root := e.makeSettings().RegistryHosts
	hosts, _ := os.ReadDir(root) // most machines have none
	for _, host := range hosts {
		dir := filepath.Join(root, host.Name())
		files, _ := os.ReadDir(dir)
		if files == nil && userfile.HasExtension(dir, ".yaml", ".yml", ".toml", ".json", ".crt") {
			errs = append(errs, fmt.Errorf("%s is ignored: each registry needs its own directory with a %s (docs/guides/images.md)", dir, hostsFile))
		}
		if i := slices.IndexFunc(files, isMisnamedHostsFile); i >= 0 && !slices.ContainsFunc(files, func(f os.DirEntry) bool { return f.Name() == hostsFile }) {
			errs = append(errs, fmt.Errorf("%s is ignored: rename it to %s", filepath.Join(dir, files[i].Name()), hostsFile))
		}
		if len(files) == 0 {
			continue
		}
		path := filepath.Join(dir, hostsFile)
		if text, err := os.ReadFile(path); err == nil {
			if err := checkHostsFile(text); err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", path, err))
				continue
			}
		}
		// This reads the certificates, and connects to nobody.
		if _, err := config.ConfigureHosts(ctx, config.HostOptions{HostDir: func(string) (string, error) { return dir, nil }})(host.Name()); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", dir, err))
		}
	}
	return errs
}

func isMisnamedHostsFile(f os.DirEntry) bool {
	return slices.Contains([]string{hostsFile, "host.toml", hostsFile + ".txt"}, strings.ToLower(f.Name()))
}

// hostSettings are the keys of one host in a hosts.toml. containerd does not export its own type.
type hostSettings struct {
	Capabilities []string       `toml:"capabilities"`
	CA           any            `toml:"ca"`
	Client       any            `toml:"client"`
	SkipVerify   bool           `toml:"skip_verify"`
	Header       map[string]any `toml:"header"`
	OverridePath bool           `toml:"override_path"`
	DialTimeout  string         `toml:"dial_timeout"`
}

// checkHostsFile returns why containerd would ignore a hosts.toml, or some of its keys.
func checkHostsFile(raw []byte) error {
	const ignored = "so containerd ignores the file"
	if text, err := userfile.Decode(raw); err != nil || !bytes.Equal(text, bytes.ReplaceAll(raw, []byte("\r\n"), []byte("\n"))) {
		return errors.New("it has a byte order mark or is in UTF-16, " + ignored + ": save it as plain UTF-8")
	}
	var file struct {
		hostSettings

		Server string                  `toml:"server"`
		Hosts  map[string]hostSettings `toml:"host"`
	}
	err := toml.NewDecoder(bytes.NewReader(raw)).DisallowUnknownFields().Decode(&file)
	if strict, ok := errors.AsType[*toml.StrictMissingError](err); ok {
		var keys []string
		for _, unknown := range strict.Errors {
			line, _ := unknown.Position()
			name := unknown.Key()
			keys = append(keys, fmt.Sprintf("line %d: unknown containerd key %s", line, strings.Join(name[max(0, len(name)-1):], "")))
		}
		return errors.New(strings.Join(keys, ", "))
	}
	if err != nil {
		return fmt.Errorf("%w, %s", addLine(err), ignored)
	}
	for _, host := range append(slices.Collect(maps.Values(file.Hosts)), file.hostSettings) {
		for _, c := range host.Capabilities {
			if !slices.Contains([]string{"pull", "resolve", "push", "referrers"}, strings.ToLower(c)) {
				return errors.New("a capability is not pull, resolve, push or referrers, " + ignored)
			}
		}
		if _, err := time.ParseDuration(host.DialTimeout); err != nil && host.DialTimeout != "" {
			return errors.New("dial_timeout is not a duration such as 5s, " + ignored)
		}
	}
	return nil
}

// addLine puts the line before an error of the TOML decoder.
func addLine(err error) error {
	if at, ok := errors.AsType[*toml.DecodeError](err); ok {
		line, _ := at.Position()
		return fmt.Errorf("line %d: %w", line, err)
	}
	return err
}

// CheckDropIns returns an error for each drop-in that cannot be read, and for each of their
// handlers that is refused. It runs none of their programs.
func (e *Engine) CheckDropIns() (errs []error) {
	files, _ := os.ReadDir(e.cfg.DropInDir) // the daemon makes it
	for _, f := range files {
		if !userfile.HasExtension(f.Name(), ".toml") {
			continue
		}
		path := filepath.Join(e.cfg.DropInDir, f.Name())
		text, err := userfile.Read(path)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		d, err := parseDropIn(text, e.makeSettings())
		for _, err := range append(d.refused, err) {
			if err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", path, err))
			}
		}
	}
	return errs
}
