package engine_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"skein.dev/skein/engine"
)

func TestRegistryFilesThatContainerdPassesOverAreNamed(t *testing.T) {
	const mirror = "[host.\"http://127.0.0.1:9\"]\r\n"
	for _, row := range []struct{ name, text, want string }{
		{"a/hosts.toml", "server = \"http://a\"\r\nskip_verify = true\r\n" + mirror + "capabilities = [\"Pull\"]\r\ndial_timeout = \"1s\"\r\nheader = {a = [\"b\"]}\r\n", ""},
		{"_default/hosts.toml", "", ""},
		{"a/hosts.toml.bak", "old", ""},
		{"a/hosts.toml", "\ufeff" + mirror, "byte order mark"},
		{"a/hosts.toml", "\n[host.http://a]", "hosts.toml: line 2: "},
		{"a/hosts.toml", mirror + "skip-verify = true\ninsecure = true", "line 2: unknown containerd key skip-verify, line 3: unknown containerd key insecure"},
		{"a/hosts.toml", mirror + `capabilities = ["pull, resolve"]`, "a capability"},
		{"a/hosts.toml", mirror + `ca = "missing.crt"`, "missing.crt"},
		{"a/ca.crt", "no certificate", "ca.crt"},
		{"a/Hosts.TOML", mirror, "rename it to hosts.toml"},
		{"registries.yaml", "mirrors: {}", "registries.yaml is ignored"},
	} {
		dir := t.TempDir()
		path := filepath.Join(dir, "registry", row.name)
		must(t, os.MkdirAll(filepath.Dir(path), 0o700))
		must(t, os.WriteFile(path, []byte(row.text), 0o600))
		e, err := engine.New(engine.Config{DataDir: dir, StateDir: "/run/none"})
		must(t, err)
		if err := errors.Join(e.CheckRegistries(t.Context())...); (err == nil) != (row.want == "") || err != nil && !strings.Contains(err.Error(), row.want) {
			t.Errorf("%s with %q: got %v, want %q", row.name, row.text, err, row.want)
		}
	}
}
