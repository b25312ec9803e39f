package daemon_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"skein.dev/skein/daemon"
)

// loadTexts gives the flags of a peer one file after the other, as `skein start` does with the
// administrator's and the saved one.
func loadTexts(t *testing.T, texts ...string) (*pflag.FlagSet, error) {
	t.Helper()
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	new(daemon.DefaultConfig()).AddFlags(flags)
	path := filepath.Join(t.TempDir(), "config.yaml")
	for _, text := range texts {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := daemon.LoadFile(path, flags); err != nil {
			return flags, err
		}
	}
	return flags, nil
}

func TestConfigurationIsReadAsItWasTyped(t *testing.T) {
	for _, row := range []struct{ text, flag, want string }{
		{"zone: no", "zone", "no"},
		{"region: 010", "region", "010"},
		{"name: 1.10", "name", "1.10"},
		{"access-log:", "access-log", ""},
		{"port:", "port", "6443"},
		{"manifests-dir:", "manifests-dir", ""},
		{"monitoring-max-series: 1000000", "monitoring-max-series", "1000000"},
		{"logs-retention: 3d", "logs-retention", "72h0m0s"},
		{"zone: a\n---\nlog-level: debug", "log-level", "debug"},
		{"\ufeffzone: a\r\ntoken-file: /root/token\r\n", "zone", "a"},
		{`peer: ["[fd00::1]:6443"]`, "peer", "[fd00::1]:6443"},
		{"cluster-cidr: 10.42.0.0/16, fd00:42::/56", "cluster-cidr", "10.42.0.0/16,fd00:42::/56"},
		{"eviction-hard: {memory.available: 200Mi, nodefs.available: 5%}", "eviction-hard", "[memory.available<200Mi,nodefs.available<5%]"},
		{"eviction-hard:\n- memory.available < 200Mi", "eviction-hard", "[memory.available<200Mi]"},
		// These have always had this meaning.
		{"dashboard: no", "dashboard", "false"},
		{"seccomp-default: On", "seccomp-default", "true"},
		{"port: 7e3", "port", "7000"},
		{"pod-max-pids: 10_000", "pod-max-pids", "10000"},
		{"address: [10.0.0.1 10.0.0.2]", "address", "10.0.0.1,10.0.0.2"},
		{"zone: &z a\nregion: *z", "region", "a"},
		{"controllers: []", "controllers", "[]"},
		{"# nothing", "zone", ""},
	} {
		flags, err := loadTexts(t, row.text)
		if got := flags.Lookup(row.flag).Value.String(); err != nil || got != row.want {
			t.Errorf("%q: got %q, %v; want %q", row.text, got, err, row.want)
		}
	}
}

func TestAKeyWithoutAValueUndoesTheSavedOneUnlessThatIsFixed(t *testing.T) {
	flags, err := loadTexts(t, "access-log:\ncluster-domain:", "access-log: /<nil>\ncluster-domain: saved")
	if log, domain := flags.Lookup("access-log").Value, flags.Lookup("cluster-domain").Value; err != nil || log.String() != "" || domain.String() != "saved" {
		t.Errorf("got %q, %q, %v", log, domain, err)
	}
}

func TestAllMistakesOfAConfigurationAreNamedAtOnce(t *testing.T) {
	_, err := loadTexts(t, "node-name: a\ndataDir: /d\nnonsuch: 1\nport: many\nzone: {a: b}")
	for _, want := range []string{
		`config.yaml: line 1: unknown setting "node-name" (use name)`, `line 2: unknown setting "dataDir" (use data-dir)`,
		`line 3: unknown setting "nonsuch"`, `line 4: invalid argument "many"`, "line 5: zone: want a value or a list",
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
