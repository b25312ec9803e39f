//go:build !linux || clientonly

// Command skein is, in this build, the client alone: kubectl's verbs and those of ours that only
// speak to the API. Under the name kubectl it is kubectl.
package main

import (
	"context"
	"os"
	"path/filepath"
	"strings"

	"k8s.io/cli-runtime/pkg/genericiooptions"

	"skein.dev/skein/cli"
)

// version is set by the linker.
var version = "v1.37.2+skein.dev"

func main() {
	c := cli.Config{
		Args:    os.Args[1:],
		Program: os.Args[0],
		Streams: genericiooptions.IOStreams{In: os.Stdin, Out: os.Stdout, ErrOut: os.Stderr},
		Version: version,
	}
	if strings.TrimSuffix(filepath.Base(os.Args[0]), ".exe") == "kubectl" {
		os.Exit(cli.Kubectl(c))
	}
	os.Exit(cli.Main(context.Background(), c))
}
