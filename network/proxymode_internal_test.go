package network

import (
	"testing"

	"golang.org/x/sys/unix"
)

func TestOnlyAKernelWithoutNftablesRunsWithoutFilters(t *testing.T) {
	without := Datapath{Proxy: ProxyUserspace, NoNftables: true}
	for _, row := range []struct {
		name       string
		mode       ProxyMode
		table, nat error
		want       Datapath // zero: an error
	}{
		{"all is there", ProxyAuto, nil, nil, Datapath{Proxy: ProxyIPVS}},
		{"no IPVS", ProxyAuto, nil, nil, Datapath{Proxy: ProxyNftables}},
		{"no nfnetlink", ProxyAuto, unix.EPROTONOSUPPORT, unix.EPROTONOSUPPORT, without},
		{"no nf_tables", ProxyAuto, unix.EOPNOTSUPP, unix.EOPNOTSUPP, without},
		{"not allowed", ProxyAuto, unix.EPERM, unix.EPERM, Datapath{}},
		{"short of memory", ProxyUserspace, unix.ENOMEM, nil, Datapath{}},
		{"no chains for NAT", ProxyAuto, nil, unix.ENOENT, Datapath{}},
		{"userspace filters without them", ProxyUserspace, nil, unix.EOPNOTSUPP, Datapath{Proxy: ProxyUserspace}},
	} {
		if got, err := decideDatapath(row.mode, row.table, row.nat, row.name != "no IPVS"); got != row.want || (err != nil) != (row.want == Datapath{}) {
			t.Errorf("%s: got %+v, %v; want %+v", row.name, got, err, row.want)
		}
	}
}
