package link

import (
	"net/http"
	"net/netip"
)

const (
	// strangersBudget is how many bytes all strangers of the API together may have sent. The server
	// holds them until it knows whose they are: headers, and with HTTP/2 the beginning of bodies.
	strangersBudget = 16 << 20
	// requestBytes is about what a request takes beside its header, most of it stack.
	requestBytes = 16 << 10
)

// NewAPIClients is NewClients(0, 0) with a budget for what strangers send. When that is used up,
// the connection that has sent most, of the address that has sent most, is closed. A client that
// becomes known gives back its part.
func NewAPIClients() *Clients {
	c := NewClients(0, 0)
	c.spent = make(map[*clientConn]int)
	return c
}

// Read implements net.Conn.
func (c *clientConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.limits.chargeStranger(c, n)
	return n, err
}

// ChargeRequests returns h with the requests of strangers over HTTP/2 charged to their budget, at
// the size that they have in memory. There one byte may stand for a header of 4 KiB, and a client
// that reads no response keeps its requests alive, also after h has returned.
func (c *Clients) ChargeRequests(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if found, ok := c.unauthenticated.Load(r.RemoteAddr); ok && r.ProtoMajor > 1 {
			size := requestBytes + len(r.RequestURI)
			for name, values := range r.Header {
				for _, value := range values {
					size += len(name) + len(value) + 32 // RFC 9113, 6.5.2
				}
			}
			c.chargeStranger(found.(*clientConn), size) //nolint:forcetypeassert // nothing else is in it
		}
		h.ServeHTTP(w, r)
	})
}

// chargeStranger adds bytes to what one has spent, and closes connections until all are within the budget.
func (c *Clients) chargeStranger(one *clientConn, bytes int) {
	if c.spent == nil || one.counted.Load() {
		return
	}
	var evicted []*clientConn
	c.mu.Lock()
	if !one.counted.Load() {
		c.spent[one] += bytes
		c.spentByAll += bytes
	}
	for c.spentByAll > strangersBudget {
		greediest := c.findGreediestLocked()
		c.markCountedLocked(greediest)
		evicted = append(evicted, greediest)
	}
	c.mu.Unlock()
	for _, conn := range evicted {
		_ = conn.Close() // whoever serves it finds out
	}
}

// findGreediestLocked returns the stranger that has spent most, of the source that has spent most.
func (c *Clients) findGreediestLocked() (greediest *clientConn) {
	bySource := map[netip.Prefix]int{}
	for one, bytes := range c.spent {
		bySource[one.source] += bytes
	}
	mostOfSource, most := -1, 0
	for one, bytes := range c.spent {
		if ofSource := bySource[one.source]; ofSource > mostOfSource || ofSource == mostOfSource && bytes > most {
			greediest, mostOfSource, most = one, ofSource, bytes
		}
	}
	return greediest
}

// markCountedLocked notes that one is known or closed, and gives back what it has spent.
func (c *Clients) markCountedLocked(one *clientConn) {
	one.counted.Store(true)
	c.spentByAll -= c.spent[one]
	delete(c.spent, one)
}
