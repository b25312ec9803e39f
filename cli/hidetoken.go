//go:build linux && !clientonly

package cli

import (
	"fmt"
	"os"
	"slices"
	"syscall"
)

// hideToken takes a token off this process's command line, where it would
// stand for as long as the peer runs in the foreground: the program starts
// itself again in its own place and gets the token through a pipe. It returns
// only if the token is not there, or with an error.
func hideToken(token string) error {
	args := withoutToken(os.Args, token)
	if args == nil {
		return nil // it came from the configuration file
	}
	exe, err := os.Executable()
	if err != nil {
		return fmt.Errorf("hide token: %w", err)
	}
	var pipe [2]int
	if err := syscall.Pipe(pipe[:]); err != nil { // without O_CLOEXEC: it is for the next program
		return fmt.Errorf("hide token: %w", err)
	}
	if _, err := syscall.Write(pipe[1], []byte(token)); err != nil {
		return fmt.Errorf("hide token: %w", err)
	}
	if err := syscall.Close(pipe[1]); err != nil {
		return fmt.Errorf("hide token: %w", err)
	}
	args = append(args, fmt.Sprintf("--token-file=/proc/self/fd/%d", pipe[0]))
	if err := syscall.Exec(exe, args, os.Environ()); err != nil { //nolint:gosec // this very program with its own arguments
		return fmt.Errorf("hide token: %w", err)
	}
	return nil
}

// withoutToken returns args without --token and its value, or nil if the
// token is not among them.
func withoutToken(args []string, token string) []string {
	for i, a := range args {
		switch {
		case a == "--token="+token:
			return slices.Delete(slices.Clone(args), i, i+1)
		case a == token && i > 0 && args[i-1] == "--token":
			return slices.Delete(slices.Clone(args), i-1, i+1)
		}
	}
	return nil
}
