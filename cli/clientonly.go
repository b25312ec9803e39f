//go:build !linux || clientonly

package cli

import (
	"context"
	"fmt"
	"runtime"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"skein.dev/skein/api/hint"
)

// This file takes the place of all that need the daemon. It makes the client for macOS and
// Windows, and with the build tag clientonly the same client for Linux.

func newUp(Config) *cobra.Command              { return newRefusal("up") }
func newJoin(Config) *cobra.Command            { return newRefusal("join") }
func newStart(Config) *cobra.Command           { return newRefusal("start") }
func newDaemon(Config) *cobra.Command          { return newRefusal("daemon") }
func newStandby(Config) *cobra.Command         { return newRefusal("standby") }
func newService(Config) *cobra.Command         { return newRefusal("service") }
func newCheck(Config) *cobra.Command           { return newRefusal("check") }
func newStop(Config) *cobra.Command            { return newRefusal("stop") }
func newPromote(Config) *cobra.Command         { return newRefusal("promote") }
func newDemote(Config) *cobra.Command          { return newRefusal("demote") }
func newWitness(Config) *cobra.Command         { return newRefusal("witness") }
func newLeave(Config) *cobra.Command           { return newRefusal("leave") }
func newRemove(Config) *cobra.Command          { return newRefusal("remove") }
func newRecover(Config) *cobra.Command         { return newRefusal("recover") }
func newReset(Config) *cobra.Command           { return newRefusal("reset") }
func newUpgrade(Config) *cobra.Command         { return newRefusal("upgrade") }
func newLab(Config) *cobra.Command             { return newRefusal("lab") }
func newManual(Config) *cobra.Command          { return newRefusal("manual") }
func newImageList(Config) *cobra.Command       { return newRefusal("list") }
func newImagePull(Config) *cobra.Command       { return newRefusal("pull") }
func newImageRemove(Config) *cobra.Command     { return newRefusal("rm") }
func newSnapshotDiff(Config) *cobra.Command    { return newRefusal("diff") }
func newSnapshotRestore(Config) *cobra.Command { return newRefusal("restore") }

// newRefusal returns a hidden command that tells the user where the real one is.
func newRefusal(name string) *cobra.Command {
	return &cobra.Command{
		Use: name, Short: "Not part of the client: run it on a peer", Hidden: true, DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, _ []string) error { return refuseInClient("`" + cmd.CommandPath() + "`") },
	}
}

func refuseInClient(what string) error {
	return hint.Add(fmt.Errorf("%s is not part of the client", what), "run it on a Linux machine that has the full skein binary, such as a peer")
}

// ownPeerFlags has no flags, because the machine of a client has no peer.
type ownPeerFlags struct{}

func (*ownPeerFlags) addFlag(*pflag.FlagSet) {}

func (*ownPeerFlags) findLocalPeer() (*localPeer, error) { return nil, nil }

func (*ownPeerFlags) findImporter(context.Context) (importer, error) {
	return nil, refuseInClient("--here")
}

func findPeerKubeconfig() (string, error) { return "", nil }

func checkOwnMembership() error { return nil }

func suggestCluster() string {
	return "run \"skein kubeconfig\" on a peer, and save the output as .kube/config in your home directory or name the file in KUBECONFIG"
}

// hideToken leaves the token on the command line: no command of the client that takes one runs for long.
func hideToken(string) error { return nil }

// readFromBackup would need the API server, which decodes the objects in a backup.
func (Config) readFromBackup(context.Context, *undoFlags, *undoTarget) ([]*unstructured.Unstructured, error) {
	return nil, refuseInClient("--from")
}

// describeProgram returns the result of `skein version -o json`.
func describeProgram(version string) any {
	return map[string]string{"version": version, "go": runtime.Version(), "platform": runtime.GOOS + "/" + runtime.GOARCH}
}
