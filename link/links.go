package link

import (
	"crypto/x509"
	"sync"
	"time"

	"skein.dev/skein/api/peerid"
)

// Links are the established links of a peer, whichever end has dialed. The zero value is
// ready for use.
type Links struct {
	mu   sync.Mutex // guards the field below
	open map[*Conn]bool
}

// CloseUntrusted closes the links to peers whose certificates none of roots has signed. They
// were trusted when the links were made.
func (l *Links) CloseUntrusted(roots *x509.CertPool) {
	l.mu.Lock()
	var closing []*Conn
	for c := range l.open {
		if _, err := peerid.Verify([]*x509.Certificate{c.remote.Certificate}, roots, time.Now()); err != nil {
			closing = append(closing, c)
		}
	}
	l.mu.Unlock()
	for _, c := range closing {
		_ = c.Close() // whoever uses it finds out
	}
}

func (l *Links) addConn(c *Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open == nil {
		l.open = map[*Conn]bool{}
	}
	l.open[c] = true
}

func (l *Links) removeConn(c *Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.open, c)
}
