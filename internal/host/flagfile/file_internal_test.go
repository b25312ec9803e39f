package flagfile

import (
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"github.com/spf13/pflag"
)

func TestTheCommandLineOutranksTheFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "config.yaml")
	if err := os.WriteFile(path, []byte("name: file\naddress: [10.0.0.1, 10.0.0.2]\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	var addresses []netip.Addr
	fs := pflag.NewFlagSet("test", pflag.ContinueOnError)
	name := fs.String("name", "", "")
	fs.Var(NewList(&addresses, netip.ParseAddr, "ip"), "address", "")
	if err := errors.Join(fs.Parse([]string{"--name", "flag"}), Load(path, fs, nil)); err != nil || *name != "flag" || len(addresses) != 2 {
		t.Errorf("got name %q and addresses %v, %v", *name, addresses, err)
	}
}
