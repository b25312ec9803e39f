// Command release makes the two files of a release that no other tool here does; provision/release.sh calls it.
//
//	release image ARCH VERSION PROGRAM OUT  an OCI archive of an image with the program
//	release sbom VERSION PROGRAM...         the modules of Go programs, in CycloneDX
//
// Its invariant: it reads no clock, so its output depends on its input alone.
package main

import (
	"errors"
	"fmt"
	"os"
)

func main() {
	err := errors.New("usage: release image ARCH VERSION PROGRAM OUT | sbom VERSION PROGRAM [PROGRAM...]")
	switch args := os.Args[1:]; {
	case len(args) == 5 && args[0] == "image":
		err = writeImage(args[1], args[2], args[3], args[4])
	case len(args) > 2 && args[0] == "sbom":
		err = writeSBOM(os.Stdout, args[1], args[2:])
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1)
	}
}
