package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/pflag"

	"skein.dev/skein/api/hint"
)

// tokenFileEnv names the file of the join token where no flag does.
const tokenFileEnv = "SKEIN_TOKEN_FILE"

// maxTokenFile is more than any token has.
const maxTokenFile = 4 << 10

// joinToken reads the join token from a flag, a file, standard input or the
// environment. All but the flag keep it off the command line, which every user of a
// machine can read.
type joinToken struct{ text, file string }

func (t *joinToken) addFlags(fs *pflag.FlagSet) {
	fs.StringVar(&t.text, "token", "", "join token itself; --token-file keeps it out of the shell's history and the list of processes")
	fs.StringVar(&t.file, "token-file", "", "file with the join token; - is the standard input (default: $"+tokenFileEnv+")")
}

// readToken returns the token.
func (t *joinToken) readToken(in io.Reader) (string, error) {
	if t.text != "" {
		return t.text, hideToken(t.text)
	}
	file := cmp.Or(t.file, os.Getenv(tokenFileEnv))
	if file == "" {
		return "", hint.Add(errors.New("a token is needed"), "`skein token create` on a peer of the mesh prints one; --token-file names the file it is in")
	}
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return "", fmt.Errorf("token: %w", err)
		}
		defer func() { _ = f.Close() }()
		in = f
	}
	raw, err := io.ReadAll(io.LimitReader(in, maxTokenFile))
	if err != nil {
		return "", fmt.Errorf("read token: %w", err)
	}
	return strings.TrimSpace(string(raw)), nil
}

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
