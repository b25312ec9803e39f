// Package duplex joins two connections, for programs that pass on what they do not read.
//
// Its invariant: an end of data in one direction is passed on and leaves the other direction
// open; an error ends both.
package duplex

import (
	"io"
	"net"
	"sync"
)

// Copy copies between a and b until both directions have ended. Closing them is the caller's.
func Copy(a, b net.Conn) {
	var both sync.WaitGroup
	both.Go(func() { copyOneWay(a, b) })
	both.Go(func() { copyOneWay(b, a) })
	both.Wait()
}

func copyOneWay(to, from net.Conn) {
	_, err := io.Copy(to, from)
	if err != nil { // broken: let the other direction end, too
		_ = to.Close()
		_ = from.Close()
		return
	}
	_ = CloseWrite(to) // if it is broken, the other direction finds out
}

// CloseWrite tells the other side that no more data come, if the connection can do that.
func CloseWrite(c net.Conn) error {
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}
