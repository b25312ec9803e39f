package daemon

import (
	"io"
	"log/slog"
	"net/netip"

	"skein.dev/skein/internal/host/hostaddr"
	"skein.dev/skein/internal/host/parts"
)

// The components' adapters call these by short names.

func newLogger(w io.Writer, level string) (*slog.Logger, error) { return parts.NewLogger(w, level) }

func machineAddresses() ([]netip.Addr, error) { return hostaddr.List() }

func findOfFamily(all []netip.Addr, like netip.Addr) netip.Addr {
	return hostaddr.FindOfFamily(all, like)
}
