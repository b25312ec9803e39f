package proxy

import (
	"net/netip"

	"skein.dev/skein/network/lb"
)

// SetVIP keeps all Services from the virtual address of the API, and leads connections to it to
// api, on the same port. The zero vip ends both; with an api without an address nothing is led.
// It may be called at any time.
func (p *Proxy) SetVIP(vip netip.Addr, api netip.AddrPort) {
	s := lb.Service{Name: "the API", Front: lb.Front{Addr: vip, Protocol: lb.TCP, Port: api.Port()}}
	if vip.IsValid() && api.IsValid() {
		s.Backends = []netip.AddrPort{api}
	}
	p.vip.Store(&s)
	p.dirty.Add(hostPortsKey) // like those, it is a front of this machine alone
}

func (p *Proxy) readVIP() lb.Service {
	if s := p.vip.Load(); s != nil {
		return *s
	}
	return lb.Service{}
}
