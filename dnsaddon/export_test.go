package dnsaddon

import (
	"context"
	"fmt"
	"net/netip"
	"testing"

	"github.com/miekg/dns"
)

// ReadResolvConf shows what readResolvConf reads.
func ReadResolvConf(t *testing.T, path string, own ...netip.Addr) string {
	t.Helper()
	servers, search, err := readResolvConf(path, own)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprint(servers, search)
}

// Answer returns what a client of the cluster's DNS address is told of a name.
func (d *DNS) Answer(ctx context.Context, name string, client netip.Addr) *dns.Msg {
	return d.resolver.answerQuery(ctx, new(dns.Msg).SetQuestion(name, dns.TypeA), client, true)
}
