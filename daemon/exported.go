package daemon

import (
	"context"
	"io"
	"log/slog"
	"slices"

	"skein.dev/skein/api/member"
	"skein.dev/skein/controllers"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/ingressproc"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/host/preflight"
	"skein.dev/skein/internal/host/teardown"
)

// This file has the names that other modules and cli know this package by. Their code is under internal/.

// A Part is one component of a peer, as [RunParts] starts and stops it.
type Part = parts.Part

// RunParts starts the parts in order, and stops them in reverse when ctx ends or one fails.
func RunParts(ctx context.Context, log *slog.Logger, all []Part) error {
	return parts.Run(ctx, log, all)
}

// ReadFailures returns which parts of the peer fail now, and why.
func ReadFailures(c Config) map[string]string { return parts.ReadFailures(c.StateDir) }

// LeadLibraryLog sends the libraries' log to w, at the level of the peer in dataDir. It is called once, before anything runs.
func LeadLibraryLog(dataDir string, w io.Writer) error {
	c, err := LoadConfig(dataDir)
	if err != nil {
		return parts.Fatal(err)
	}
	return parts.LeadLibraryLog(w, c.LogLevel)
}

// DataPlaneProgram is the name under which this program is the ingress's data plane: main then calls [ServeDataPlane].
const DataPlaneProgram = ingressproc.Program

// ServeDataPlane is the process that takes the clients of Ingresses and Gateways, until the daemon no longer needs it.
func ServeDataPlane(ctx context.Context, args []string, logTo io.Writer) error {
	return ingressproc.Serve(ctx, args, logTo)
}

// Files of a peer: the guard's configuration in the state directory, and logs in the data directory.
const (
	GuardFile  = datadir.GuardFile
	GuardLog   = datadir.GuardLog
	LogFile    = datadir.LogFile
	StandbyLog = datadir.StandbyLog
)

// ConfigPath returns the file with the settings of the peer in dataDir.
func ConfigPath(dataDir string) string { return datadir.ConfigPath(dataDir) }

// Farewell says when a peer left the mesh, or found out that it had been removed.
type Farewell = datadir.Farewell

// ReadFarewell returns how the peer in dataDir ceased to be a member, nil if it is one as far as this machine knows.
func ReadFarewell(dataDir string) (*Farewell, error) { return datadir.ReadFarewell(dataDir) }

// CheckMember fails if the peer in dataDir is no member of the mesh any more.
func CheckMember(dataDir string, name member.Name) error { return datadir.CheckMember(dataDir, name) }

// Check returns why this machine cannot run the peer now, each reason with its remedy. It changes nothing.
func Check(ctx context.Context, c Config) error { return preflight.Check(ctx, c.forPreflight()) }

// Advise says what will trouble the peer, though it can run.
func Advise(ctx context.Context, c Config) []string {
	selection, _ := controllers.Select(c.Controllers) // Complete has checked it
	return slices.Concat(preflight.Advise(ctx, c.forPreflight()), c.adviseKubeletConfig(ctx), adviseFiles(ctx, c), selection.Notes())
}

// AdviseDisk returns a warning if the disk of the store takes too long to sync a write.
func AdviseDisk(c Config) []string { return preflight.AdviseDisk(c.forPreflight()) }

// CheckTunnel fails if there is no such --overlay, or the kernel lacks its tunnel.
func CheckTunnel(overlay string) error { return preflight.CheckTunnel(overlay) }

// StopPods stops the peer's containers with their preStop hooks and grace periods; say reports the progress.
// [EndContainers] must follow.
func StopPods(ctx context.Context, c Config, say func(string)) error {
	return teardown.StopPods(ctx, c.forTeardown(), say)
}

// EndContainers kills all processes of the peer, and unmounts what they had mounted. The guard and all that it
// started must have stopped.
func EndContainers(ctx context.Context, c Config) error {
	return teardown.EndContainers(ctx, c.forTeardown())
}

// RemoveState removes the kubeconfig of a peer that has ended, and its files in the state directory.
func RemoveState(c Config) error { return teardown.RemoveState(c.forTeardown()) }

// RemoveData removes the files of a peer that has ended from its data directory, the pods' volumes only on request.
// A call that was cut off can be repeated.
func RemoveData(c Config, withVolumes bool) error {
	return teardown.RemoveData(c.forTeardown(), withVolumes)
}

// RemoveDataUnasked is [RemoveData] for a peer that makes way for a new one: volumes and the operator's files stay.
func RemoveDataUnasked(c Config) error { return teardown.RemoveDataUnasked(c.forTeardown()) }

// DescribeRemains says what [RemoveData] has left because it is not the peer's, "" if nothing.
func DescribeRemains(c Config) string { return teardown.DescribeRemains(c.forTeardown()) }

// RemoveTree removes path and all below it. A mount point stays, and is empty then.
func RemoveTree(path string) error { return teardown.RemoveTree(path) }

// Found is what a machine had in the places of a new peer. Its method RemoveMade removes all else.
type Found = teardown.Found

// NoteFound looks at the places of the peer. It must be called before the peer is made.
func NoteFound(c Config) (*Found, error) { return teardown.NoteFound(c.forTeardown()) }
