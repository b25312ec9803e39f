// Package containerd runs containerd's server inside the skein binary: the
// guard starts skein under the name "containerd", and then main calls this
// package.
//
// Its invariant: the process has containerd's own command line, so containerd's
// documentation applies to it.
package containerd

import (
	"context"
	"fmt"
	"os"
	"runtime/debug"
	"strings"

	"github.com/containerd/containerd/v2/cmd/containerd/command"
	"github.com/containerd/containerd/v2/version"
	"github.com/containernetworking/cni/libcni"
)

// Program is the name, argv[0], under which a process becomes containerd.
const Program = "containerd"

// CNIResults is the environment variable with the directory for the cached
// results of network plugins. containerd's configuration cannot set it, and the
// default is one directory for the whole machine.
const CNIResults = "SKEIN_CNI_RESULTS"

// SocketLink is the environment variable with two paths, separated by a colon:
// containerd's socket, and the second name that it gets. The socket is another file
// after each start, so a directory that holds it can be mounted elsewhere, but not the
// socket itself.
const SocketLink = "SKEIN_SOCKET_LINK"

const module = "github.com/containerd/containerd/v2"

// Main runs containerd with its own command line and returns when a signal has
// ended it. args[0] is the program's name.
func Main(ctx context.Context, args []string) error {
	// containerd learns its version from its own build, which this is not; a
	// Node's containerRuntimeVersion shows it.
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, dep := range info.Deps {
			if dep.Path == module {
				version.Version = strings.TrimPrefix(dep.Version, "v")
			}
		}
	}
	if dir := os.Getenv(CNIResults); dir != "" {
		libcni.CacheDir = dir
	}
	if socket, link, ok := strings.Cut(os.Getenv(SocketLink), ":"); ok {
		// Only the server has that variable, not a run that checks a configuration.
		if err := loadDefaultProfile(ctx); err != nil {
			fmt.Fprintln(os.Stderr, "containers get containerd's unchanged AppArmor profile:", err)
		}
		go linkSocket(ctx, socket, link, IsAnotherInstalled())
	}
	return command.App().Run(ctx, args)
}
