package daemon

import (
	"context"
	"io"
	"log/slog"
	"time"

	"k8s.io/client-go/rest"

	"skein.dev/skein/api/member"
	"skein.dev/skein/api/status"
	"skein.dev/skein/backup/undo"
	"skein.dev/skein/internal/backupfile"
	"skein.dev/skein/internal/host/config"
	"skein.dev/skein/internal/host/datadir"
	"skein.dev/skein/internal/host/flagfile"
	"skein.dev/skein/internal/host/ingressproc"
	"skein.dev/skein/internal/host/launch"
	"skein.dev/skein/internal/host/parts"
	"skein.dev/skein/internal/host/preflight"
	"skein.dev/skein/internal/host/teardown"
	"skein.dev/skein/internal/mesh/join"
	"skein.dev/skein/internal/mesh/leave"
	"skein.dev/skein/internal/mesh/recovery"
	"skein.dev/skein/internal/mesh/snapshot"
	"skein.dev/skein/internal/mesh/witness"
	"skein.dev/skein/internal/mesh/workers"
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
func Check(ctx context.Context, c Config) error { return preflight.Check(ctx, config.ForPreflight(c)) }

// AdviseDisk returns a warning if the disk of the store takes too long to sync a write.
func AdviseDisk(c Config) []string { return preflight.AdviseDisk(config.ForPreflight(c)) }

// CheckTunnel fails if there is no such --overlay, or the kernel lacks its tunnel.
func CheckTunnel(overlay string) error { return preflight.CheckTunnel(overlay) }

// StopPods stops the peer's containers with their preStop hooks and grace periods; say reports the progress.
// [EndContainers] must follow.
func StopPods(ctx context.Context, c Config, say func(string)) error {
	return teardown.StopPods(ctx, config.ForTeardown(c), say)
}

// EndContainers kills all processes of the peer, and unmounts what they had mounted. The guard and all that it
// started must have stopped.
func EndContainers(ctx context.Context, c Config) error {
	return teardown.EndContainers(ctx, config.ForTeardown(c))
}

// RemoveState removes the kubeconfig of a peer that has ended, and its files in the state directory.
func RemoveState(c Config) error { return teardown.RemoveState(config.ForTeardown(c)) }

// RemoveData removes the files of a peer that has ended from its data directory, the pods' volumes only on request.
// A call that was cut off can be repeated.
func RemoveData(c Config, withVolumes bool) error {
	return teardown.RemoveData(config.ForTeardown(c), withVolumes)
}

// RemoveDataUnasked is [RemoveData] for a peer that makes way for a new one: volumes and the operator's files stay.
func RemoveDataUnasked(c Config) error { return teardown.RemoveDataUnasked(config.ForTeardown(c)) }

// DescribeRemains says what [RemoveData] has left because it is not the peer's, "" if nothing.
func DescribeRemains(c Config) string { return teardown.DescribeRemains(config.ForTeardown(c)) }

// RemoveTree removes path and all below it. A mount point stays, and is empty then.
func RemoveTree(path string) error { return teardown.RemoveTree(path) }

// Found is what a machine had in the places of a new peer. Its method RemoveMade removes all else.
type Found = teardown.Found

// NoteFound looks at the places of the peer. It must be called before the peer is made.
func NoteFound(c Config) (*Found, error) { return teardown.NoteFound(config.ForTeardown(c)) }

// Invitation names a peer of the mesh to join, and the join token.
type Invitation = join.Invitation

// Join makes the data directory of a peer that joins a mesh, and starts nothing. c must be complete; its
// cluster-wide settings are replaced by the mesh's. A call that has failed can be repeated with the same token.
func Join(ctx context.Context, c Config, in Invitation, now time.Time) error {
	return join.Join(ctx, config.ForJoin(c), in, now)
}

// ClassChange makes a worker a full peer, or a full peer a worker, while its containers run. The caller stops
// the daemon, calls Run and Close, and starts it again.
type ClassChange = join.ClassChange

// BeginClassChange finds out whether the peer can become a worker, or a full peer, with this token.
// Nothing has been changed when it fails.
func BeginClassChange(ctx context.Context, c Config, token string, worker bool, say func(string)) (*ClassChange, error) {
	return join.BeginClassChange(ctx, join.ClassRequest{Machine: config.DescribeMachine(c), Token: token, Worker: worker, Say: say, Load: func() (join.Applicant, error) {
		now, err := LoadConfig(c.DataDir)
		return config.ForJoin(now), err
	}})
}

// Surroundings are a peer of this machine and the others, as they are found now.
type Surroundings leave.Surroundings

// LookAround asks the peer that c describes and all others.
func LookAround(ctx context.Context, c Config) (*Surroundings, error) {
	s, err := leave.LookAround(ctx, config.DescribeMachine(c))
	return (*Surroundings)(s), err
}

// Loss says what stops in the mesh when this peer goes without a word, "" if nothing does.
func (s *Surroundings) Loss() string { return (*leave.Surroundings)(s).Loss() }

// LossForGood says what the mesh loses when this peer's data go, "" if the others are enough without them.
func (s *Surroundings) LossForGood() string { return (*leave.Surroundings)(s).LossForGood() }

// CanLeave returns nil if the mesh could let this peer go now, else why not.
func (s *Surroundings) CanLeave() error { return (*leave.Surroundings)(s).CanLeave() }

// Leave takes the peer out of the mesh; say is told each step. Unless force is set a PodDisruptionBudget may hold it
// up until ctx ends. The caller stops the peer afterwards. Of one that did not run the containers must have ended before.
func (s *Surroundings) Leave(ctx context.Context, c Config, force bool, say func(string)) error {
	if !config.IsWorker(c) {
		return (*leave.Surroundings)(s).Leave(ctx, config.DescribeMachine(c), force, say)
	}
	if err := s.CanLeave(); err != nil {
		return err
	}
	return workers.Leave(ctx, config.DescribeMachine(c), force, say)
}

// Remove takes a peer out of the mesh that cannot leave by itself, through the peer that cfg leads to.
// Only with force is it done to a machine that lives. say is told each step.
func Remove(ctx context.Context, cfg *rest.Config, name string, force bool, say func(string)) error {
	return leave.Remove(ctx, cfg, name, force, say)
}

// Recovery describes the data with which a mesh without a quorum would go on.
type Recovery = recovery.Recovery

// PlanRecovery decides whether the mesh may go on from the peer here alone, by what that peer says of it.
func PlanRecovery(m *status.Mesh, here string) (*Recovery, error) { return recovery.Plan(m, here) }

// FindRecovery asks all peers whether the mesh may go on from the one that c describes. With wait set, it gives
// another peer that may be recovering the mesh the time to show that.
func FindRecovery(ctx context.Context, c Config, wait bool, say func(string)) (*Recovery, error) {
	return recovery.Find(ctx, config.DescribeMachine(c), wait, say)
}

// RequestRecovery has the next start of the peer, which must not run, make it the only voter of a new incarnation of its mesh.
func RequestRecovery(c Config) error { return recovery.Request(config.DescribeMachine(c)) }

// Sibling is the other of two clusters that recoveries have made of one. Its method Join moves this machine's peer there.
type Sibling = recovery.Sibling

// FindSibling returns the cluster of the named peer, if that is a sibling and would take this one. It changes nothing.
func FindSibling(ctx context.Context, c Config, name string) (*Sibling, error) {
	return recovery.FindSibling(ctx, config.DescribeMachine(c), name)
}

// WitnessConfig configures a witness.
type WitnessConfig = witness.Config

// RunWitness runs the witness in c.DataDir until ctx ends, and first joins a mesh if there is none. Its log goes
// to out. [ExitCode] tells from its error whether it is worth starting again.
func RunWitness(ctx context.Context, c WitnessConfig, out io.Writer) error {
	return witness.Run(ctx, c, out)
}

// Backup is the head of a backup: one line of JSON, after which follows the state of the store.
// It holds every secret of the cluster.
type Backup backupfile.Head

// FetchBackup writes a backup of the cluster that cfg leads to, as it is now, to w.
func FetchBackup(ctx context.Context, cfg *rest.Config, w io.Writer) error {
	return backupfile.Fetch(ctx, cfg, w)
}

// ReadBackup reads the head of a backup, and returns it with a reader of the state that follows.
func ReadBackup(in io.Reader) (*Backup, io.Reader, error) {
	head, state, err := backupfile.Read(in)
	return (*Backup)(head), state, err
}

// ReadState reads the state that follows the head b of a backup.
func (b *Backup) ReadState(ctx context.Context, state io.Reader) (*BackupState, error) {
	return snapshot.ReadState(ctx, (*backupfile.Head)(b), state)
}

type (
	// BackupState has the objects in a backup.
	BackupState = snapshot.BackupState
	// Difference is an object that differs between two states.
	Difference = snapshot.Difference
	// Selection says which objects and fields are compared.
	Selection = snapshot.Selection
	// PastRevision is the resource version at which lists show what there was at a past time.
	PastRevision = undo.PastRevision
)

// PastRevisionPath answers GET with a [PastRevision].
const PastRevisionPath = undo.PastRevisionPath

// FlagGroup is the annotation of a flag that holds the title under which help lists it.
const FlagGroup = flagfile.Group

// Launch has the guard's program and configuration, by which a peer is started.
type Launch = launch.Launch
