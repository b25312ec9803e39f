package guard

import (
	"fmt"
	"math"
	"os"

	"golang.org/x/sys/unix"
)

// Successor returns the guard's program that is to take this one's place once Run has returned;
// empty: none. What it guards was left running.
func (s *Supervisor) Successor() string {
	if p := s.successor.Load(); p != nil {
		return *p
	}
	return ""
}

// Become replaces this process by the guard's program with that configuration, which adopts what
// runs. It returns only with an error; then the caller is the guard still, and runs a new
// [Supervisor].
func Become(program, config string) error {
	// The next guard takes the sockets from the processes that have them.
	if err := unix.CloseRange(socketsFrom, math.MaxInt32, 0); err != nil {
		return fmt.Errorf("close shared sockets: %w", err)
	}
	if err := unix.Exec(program, []string{program, config}, os.Environ()); err != nil {
		return fmt.Errorf("execute %s: %w", program, err)
	}
	return nil
}
