package dashboard

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strconv"
	"strings"
)

// isConnectionOf reports whether the client's end of r's connection is a socket of the user uid
// on this machine. Where the kernel does not tell, it is not.
func isConnectionOf(r *http.Request, uid int) bool {
	client, err := netip.ParseAddrPort(r.RemoteAddr)
	server, ok := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	if err != nil || !ok || !client.Addr().Is4() {
		return false
	}
	table, err := os.ReadFile("/proc/net/tcp")
	return err == nil && findSocketOwner(string(table), client, server.AddrPort()) == strconv.Itoa(uid)
}

// findSocketOwner returns the user id of an IPv4 socket in table, which has the form of
// /proc/net/tcp; "" if there is none. Only established ones count: the kernel lists a socket
// that was closed as root's.
func findSocketOwner(table string, local, remote netip.AddrPort) string {
	const established = "01"
	from, to := formatSocketAddress(local), formatSocketAddress(remote)
	for line := range strings.Lines(table) {
		if f := strings.Fields(line); len(f) > 7 && f[1] == from && f[2] == to && f[3] == established {
			return f[7]
		}
	}
	return ""
}

func formatSocketAddress(a netip.AddrPort) string {
	return fmt.Sprintf("%08X:%04X", binary.NativeEndian.Uint32(a.Addr().Unmap().AsSlice()), a.Port())
}
