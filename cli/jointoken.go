package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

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
