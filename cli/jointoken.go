package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"skein.dev/skein/api/hint"
	"skein.dev/skein/internal/userfile"
)

// tokenFileEnv names the file of the join token where no flag does.
const tokenFileEnv = "SKEIN_TOKEN_FILE"

// shortestToken is less than any token has: each holds a SHA-256 in hexadecimal.
const shortestToken = 64

// joinToken reads the join token from a flag, a file, standard input or the
// environment. All but the flag keep it off the command line, which every user of a
// machine can read.
type joinToken struct{ text, file string }

func (t *joinToken) addFlags(fs *pflag.FlagSet) {
	fs.StringVar(&t.text, "token", "", "the join token; prefer --token-file, which keeps it out of the shell history and the process list")
	fs.StringVar(&t.file, "token-file", "", "file with the join token; - is the standard input (default: $"+tokenFileEnv+")")
}

// readToken returns the token.
func (t *joinToken) readToken(in io.Reader) (string, error) {
	if t.text != "" {
		if err := hideToken(t.text); err != nil {
			return "", err
		}
		return findToken(t.text)
	}
	file := cmp.Or(t.file, os.Getenv(tokenFileEnv))
	if file == "" {
		return "", hint.Add(errors.New("a token is needed"), "create one with `skein token create` on a peer, and pass its file with --token-file")
	}
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return "", fmt.Errorf("token: %w", err)
		}
		defer func() { _ = f.Close() }()
		in = f
	}
	text, err := userfile.ReadAll(in)
	if err != nil {
		return "", fmt.Errorf("read token from %s: %w", file, err)
	}
	return findToken(string(text))
}

// findToken returns the join or link token in a text, which may have quotes, comments or the whole
// command. If there is none it returns the text, so that the token's parser says what is wrong.
func findToken(text string) (string, error) {
	uncommented := regexp.MustCompile(`(?m)^\s*#.*`).ReplaceAllString(text, "")
	found := regexp.MustCompile(`\bskein(1[a-z]?|-link-1)(\.[\w-]+)+`).FindAllString(uncommented, -1)
	// A host may be called skein1.example.com, and stand before the token in the command.
	found = slices.DeleteFunc(found, func(word string) bool { return len(word) < shortestToken })
	switch found = slices.Compact(found); len(found) {
	case 0:
		return strings.TrimSpace(text), nil
	case 1:
		return found[0], nil
	}
	return "", hint.Add(errors.New("there are several tokens"), "keep one, and delete the others or comment them out with #")
}
