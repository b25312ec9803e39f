package config

import (
	"errors"
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/api/member"
	"skein.dev/skein/internal/host/datadir"
)

func TestNamesAreFoldedToLowerCase(t *testing.T) {
	for given, want := range map[string]member.Name{"node1": "node1", "DESKTOP-4F2K9": "desktop-4f2k9", "Pi.Example.COM.": "pi.example.com"} {
		if got, err := ChooseName(given); err != nil || got != want {
			t.Errorf("%q: got %q, %v, want %q", given, got, err, want)
		}
	}
}

func TestAnInvalidNameIsRefusedWithTheFlagThatReplacesIt(t *testing.T) {
	for _, text := range []string{"My_PC", "(none)", "-a", "a..b", ".", "büro", strings.Repeat("a", 254)} {
		_, err := parseMachineName("host name", text)
		if err == nil || !strings.Contains(err.Error(), text) || !strings.Contains(strings.Join(hint.Of(err), " "), "--name") {
			t.Errorf("%q: got %v with the hints %q, want a refusal that names --name", text, err, hint.Of(err))
		}
	}
}

func TestAHostNameWithCapitalsAndADomainNamesThePeer(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("a UTS namespace needs root")
	}
	runtime.LockOSThread() // never unlocked: the thread ends with the test, and its namespace with it
	if err := unix.Unshare(unix.CLONE_NEWUTS); err != nil {
		t.Skipf("no UTS namespace: %v", err)
	}
	if err := unix.Sethostname([]byte("DESKTOP-4F2K9.Home.arpa")); err != nil {
		t.Fatal(err)
	}
	c := Config{DataDir: t.TempDir()}
	if err := c.completeName(); err != nil || c.Name != "desktop-4f2k9" {
		t.Errorf("got %q, %v, want desktop-4f2k9", c.Name, err)
	}
}

func TestOnlyAPeerThatExistsMayHaveDotsInItsName(t *testing.T) {
	c := Config{Name: "pi.example.com", DataDir: t.TempDir()}
	if err := c.completeName(); !strings.HasSuffix(strings.Join(hint.Of(err), " "), "--name pi") {
		t.Errorf("a new peer: got %v with the hints %q", err, hint.Of(err))
	}
	if err := errors.Join((&datadir.Record{Name: "pi.example.com"}).Write(c.DataDir), c.completeName()); err != nil {
		t.Errorf("one that exists: %v", err)
	}
}

func TestAPeerStartsAgainWithItsNameSpelledAsAtFirst(t *testing.T) {
	dir := t.TempDir()
	parse := func(name string) (*Config, *pflag.FlagSet) {
		c, flags := new(DefaultConfig()), pflag.NewFlagSet("test", pflag.ContinueOnError)
		c.AddFlags(flags)
		if err := flags.Parse([]string{"--name", name, "--data-dir", dir, "--address", "127.0.0.1", "--engine", "none"}); err != nil {
			t.Fatal(err)
		}
		return c, flags
	}
	first, _ := parse("Attic")
	if err := errors.Join(first.Complete(), first.Save(), (&datadir.Record{Name: member.Name(first.Name)}).Write(dir)); err != nil {
		t.Fatal(err)
	}
	if c, flags := parse("Attic"); c.Preview(flags) != nil || c.Name != "attic" {
		t.Errorf("got the name %q and %v, want attic", c.Name, c.Preview(flags))
	}
	if c, flags := parse("Cellar"); c.Preview(flags) == nil {
		t.Error("another name was accepted")
	}
}
