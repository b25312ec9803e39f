// Package volume makes the volumes of pods and removes them.
//
// Its invariant: the files of a volume that is made from API objects change all
// together, by one rename. A volume stays as it is when its objects are
// deleted.
package volume

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	authv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"skein.dev/skein/kubelet/csi"
	"skein.dev/skein/kubelet/iscsi"
	"skein.dev/skein/kubelet/spec"
)

// Objects reads the objects that volumes are made of. It returns apimachinery's
// NotFound for missing ones.
type Objects interface {
	ConfigMap(ctx context.Context, namespace, name string) (*corev1.ConfigMap, error)
	Secret(ctx context.Context, namespace, name string) (*corev1.Secret, error)
	// Token requests a token of a service account.
	Token(ctx context.Context, namespace, account string, req *authv1.TokenRequest) (*authv1.TokenRequest, error)
	// Claimed returns a claim and the persistent volume that it is bound to.
	Claimed(ctx context.Context, namespace, claim string) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume, error)
	// UpdateClaimStatus writes the status of a claim, and returns the claim as it is then.
	UpdateClaimStatus(ctx context.Context, claim *corev1.PersistentVolumeClaim) (*corev1.PersistentVolumeClaim, error)
}

// Config of a [Set].
type Config struct {
	// Root is the directory with the pods' directories, which are named by UID.
	Root string
	// Memory is the mount point of the file system in memory. Secrets and
	// tokens are stored there, as they must not reach a disk.
	Memory  string
	Objects Objects
	// Certificates is needed for trust bundles and pod certificates; without it
	// volumes with these sources fail.
	Certificates Certificates
	// Allocatable returns the node's allocatable resources, for
	// resourceFieldRef.
	Allocatable func() corev1.ResourceList
	// NodeLabels returns the node's labels, for the node affinity of persistent
	// volumes; nil while they are not known.
	NodeLabels func() map[string]string
	// CSI mounts the volumes of storage drivers; without it volumes of type csi
	// fail.
	CSI Drivers
	// Mounted, if set, is told of each attempt to make a volume that a pod did not
	// have, with its begin and its error.
	Mounted func(v *corev1.Volume, began time.Time, err error)
	Log     *slog.Logger
}

// Place is the location of a volume on the node.
type Place struct {
	// Host is a path on the node; empty if Image is set.
	Host string
	// Image is the image of an image volume.
	Image    string
	ReadOnly bool
	// Device is set if Host is a raw block device.
	Device bool
	// Driver is the name of the CSI driver that has mounted it, if one has.
	Driver string
	// Files is set for volumes whose files the kubelet writes. The runtime
	// cannot make mount points in them.
	Files bool
}

// State is the result of [Set.Ensure].
type State struct {
	// Places has the location of each volume, by name.
	Places map[string]Place
	// Next is when Ensure has to be called again; zero means only when an
	// object changes.
	Next time.Time
	// Stale names the volumes that could not be updated. They keep their old
	// content, and the pod may start with it.
	Stale error
	// Notes are texts for events about volumes that work, but perhaps not as
	// the user expects.
	Notes []string
}

// staleRetry is the delay before a volume that could not be updated is tried
// again.
const staleRetry = time.Minute

// Set manages the volumes of all pods on the node. Its methods may be called
// concurrently for different pods.
type Set struct {
	cfg   Config
	iscsi *iscsi.Initiator

	claimMu sync.Mutex // held while a persistent volume is registered for a pod

	mu              sync.Mutex // guards the fields below
	tokens          map[tokenKey]tokenState
	worthlessTokens time.Time // those made until then are replaced
	certificates    map[certKey]certificateState
	places          map[types.UID]map[string]Place // that were made since the start
	// mounted says that the file system in memory is there.
	memoryMounted bool
}

// New checks cfg and returns a set without volumes. Those of an earlier kubelet
// are taken over when Ensure is called for their pods.
func New(cfg Config) (*Set, error) {
	if cfg.Root == "" || cfg.Memory == "" || cfg.Objects == nil {
		return nil, errors.New("volume: root, memory and objects are required")
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.Allocatable == nil {
		cfg.Allocatable = func() corev1.ResourceList { return nil }
	}
	if cfg.NodeLabels == nil {
		cfg.NodeLabels = func() map[string]string { return nil }
	}
	return &Set{cfg: cfg, iscsi: iscsi.New(iscsi.Config{PodsDir: cfg.Root, Log: cfg.Log}), tokens: map[tokenKey]tokenState{}, certificates: map[certKey]certificateState{}, places: map[types.UID]map[string]Place{}}, nil
}

// PodDir returns the directory of one pod.
func (s *Set) PodDir(uid types.UID) string { return filepath.Join(s.cfg.Root, string(uid)) }

// EmptyDir returns the directory of an emptyDir volume.
func (s *Set) EmptyDir(uid types.UID, name string) string {
	return filepath.Join(s.PodDir(uid), "volumes", "kubernetes.io~empty-dir", name)
}

// volumeDir returns the directory of a volume on disk.
func (s *Set) volumeDir(pod *corev1.Pod, kind, name string) string {
	return filepath.Join(s.PodDir(pod.UID), "volumes", "kubernetes.io~"+kind, name)
}

// Ensure makes all volumes of the pod or updates them. It may be repeated, and
// it handles each volume whatever happens to the others. The error names the
// volumes that have never been made, or whose driver has lost them: the pod cannot start without them.
func (s *Set) Ensure(ctx context.Context, pod *corev1.Pod) (State, error) {
	st := State{Places: make(map[string]Place, len(pod.Spec.Volumes))}
	s.mu.Lock()
	had := maps.Clone(s.places[pod.UID])
	s.mu.Unlock()
	var missing []error
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		if !isVolumeUsed(pod, v.Name) {
			continue // upstream does not wait for unused volumes either
		}
		began := time.Now()
		m, err := s.ensureVolume(ctx, pod, v)
		place, ok := had[v.Name]
		if !ok && s.cfg.Mounted != nil {
			s.cfg.Mounted(v, began, err)
		}
		switch {
		case err == nil:
			place = m.place
		case ok && (place.Driver == "" || s.cfg.CSI.IsPublished(place.Host, place.Device)): // keep the volume as it was
			m.stale = err
		default:
			missing = append(missing, mountError(v, err))
			continue
		}
		if m.stale != nil {
			st.Stale = errors.Join(st.Stale, mountError(v, m.stale))
			m.renewAt = earlierTime(m.renewAt, time.Now().Add(staleRetry))
		}
		if m.note != "" {
			st.Notes = append(st.Notes, m.note)
		}
		st.Places[v.Name] = place
		st.Next = earlierTime(st.Next, m.renewAt)
	}
	s.mu.Lock()
	s.places[pod.UID] = maps.Clone(st.Places)
	s.mu.Unlock()
	return st, errors.Join(missing...)
}

// Places returns where the volumes of a pod are that Ensure has made, by their names.
func (s *Set) Places(uid types.UID) map[string]Place {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.places[uid])
}

// isVolumeUsed reports whether a container mounts the volume or reads its environment
// from it.
func isVolumeUsed(pod *corev1.Pod, name string) bool {
	for c := range spec.Containers(pod) {
		if slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == name }) ||
			slices.ContainsFunc(c.VolumeDevices, func(d corev1.VolumeDevice) bool { return d.Name == name }) ||
			slices.ContainsFunc(c.Env, func(e corev1.EnvVar) bool {
				return e.ValueFrom != nil && e.ValueFrom.FileKeyRef != nil && e.ValueFrom.FileKeyRef.VolumeName == name
			}) {
			return true
		}
	}
	return false
}

// mountError returns the error in upstream's words.
func mountError(v *corev1.Volume, err error) error {
	return fmt.Errorf("MountVolume.SetUp failed for volume %q : %w", v.Name, err)
}

// earlierTime returns the earlier of two times; the zero time means never.
func earlierTime(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// ensuredVolume is the result for one volume.
type ensuredVolume struct {
	place   Place
	renewAt time.Time // when it wants to be renewed
	stale   error     // why it shows what it did before
	note    string    // for the user
}

// ensureVolume makes or updates one volume.
func (s *Set) ensureVolume(ctx context.Context, pod *corev1.Pod, v *corev1.Volume) (ensuredVolume, error) {
	var place Place
	var err error
	switch {
	case v.EmptyDir != nil:
		place, err = s.makeEmptyDir(pod, v)
	case v.HostPath != nil:
		place, err = ensureHostPath(v.HostPath)
	case v.NFS != nil:
		place, err = mountNFS(ctx, v.NFS, s.volumeDir(pod, "nfs", v.Name), nil, false)
	case v.ISCSI != nil:
		return s.mountISCSI(ctx, pod, persistISCSI(pod, v.ISCSI), diskMount{volume: v.Name, dir: s.volumeDir(pod, "iscsi", v.Name), readOnly: v.ISCSI.ReadOnly})
	case v.PersistentVolumeClaim != nil || v.Ephemeral != nil:
		return s.mountClaim(ctx, pod, v)
	case v.CSI != nil && s.cfg.CSI != nil:
		return s.mountCSI(ctx, csi.Request{Pod: pod, Name: v.Name, Inline: v.CSI})
	case v.Image != nil:
		place = Place{Image: v.Image.Reference, ReadOnly: true}
	default:
		return s.ensureFiles(ctx, pod, v)
	}
	return ensuredVolume{place: place}, err
}

// ensureFiles makes or updates a volume of files. Config maps and downward API
// files are on disk, secrets and projected volumes in memory. If an object
// cannot be read, the volume keeps its old files.
func (s *Set) ensureFiles(ctx context.Context, pod *corev1.Pod, v *corev1.Volume) (ensuredVolume, error) {
	var f files
	var next time.Time
	var err error
	var dir string
	switch {
	case v.ConfigMap != nil:
		c := v.ConfigMap
		dir = s.volumeDir(pod, "configmap", v.Name)
		f, err = s.configMapFiles(ctx, pod.Namespace, c.Name, c.Items, fileMode(c.DefaultMode), ptr.Deref(c.Optional, false))
	case v.DownwardAPI != nil:
		dir = s.volumeDir(pod, "downward-api", v.Name)
		f, err = s.downwardFiles(pod, v.DownwardAPI.Items, fileMode(v.DownwardAPI.DefaultMode))
	case v.Secret != nil:
		c := v.Secret
		dir = s.secretDir(pod, "secret", v.Name)
		f, err = s.secretFiles(ctx, pod.Namespace, c.SecretName, c.Items, fileMode(c.DefaultMode), ptr.Deref(c.Optional, false))
	case v.Projected != nil:
		dir = s.secretDir(pod, "projected", v.Name)
		f, next, err = s.projectedFiles(ctx, pod, v.Name, v.Projected)
	default:
		return ensuredVolume{}, errNoDriver(v.VolumeSource)
	}
	if err != nil {
		_, old, readErr := readSet(dir)
		if readErr != nil {
			return ensuredVolume{}, err // there are no old files
		}
		maps.Copy(old, f)
		f = old // with the new files, if only some sources could not be read
	}
	if err := s.makeFilesDir(pod, dir); err != nil {
		return ensuredVolume{}, err
	}
	if err := publishFiles(dir, f, fsGroup(pod), mountPathsBelow(pod, v.Name)); err != nil {
		return ensuredVolume{}, err
	}
	return ensuredVolume{place: Place{Host: dir, ReadOnly: true, Files: true}, renewAt: next, stale: err}, nil
}

// makeFilesDir makes the directory of a volume of files.
func (s *Set) makeFilesDir(pod *corev1.Pod, dir string) error {
	if err := s.mountMemory(); err != nil {
		return err
	}
	// The pod's own directory comes first: Pods lists it, so the rest is cleaned up.
	if err := errors.Join(os.MkdirAll(s.PodDir(pod.UID), 0o750), os.MkdirAll(dir, 0o750)); err != nil {
		return fmt.Errorf("create volume: %w", err)
	}
	// MkdirAll applies the umask, but containers may run as any user.
	return wrapError("create volume", os.Chmod(dir, 0o777|os.ModeSticky))
}

func fsGroup(pod *corev1.Pod) *int64 {
	if sc := pod.Spec.SecurityContext; sc != nil {
		return sc.FSGroup
	}
	return nil
}

// fileMode converts the API's mode; the default is 0644.
func fileMode(p *int32) os.FileMode {
	if p == nil {
		return 0o644
	}
	return os.FileMode(*p) & 0o777
}

// Release removes the volumes of a pod whose containers have all exited. The
// rest of its directory stays, with the termination messages.
func (s *Set) Release(ctx context.Context, uid types.UID) error {
	if uid == "" || filepath.Base(string(uid)) != string(uid) {
		return fmt.Errorf("release volumes: bad pod uid %q", uid)
	}
	// Bind mounts of subPaths hold the volumes that they show.
	if err := removeTree(filepath.Join(s.PodDir(uid), "volume-subpaths")); err != nil {
		return err
	}
	if err := s.releaseDevices(uid); err != nil {
		return err
	}
	if s.cfg.CSI != nil {
		if err := s.cfg.CSI.Unmount(ctx, uid); err != nil {
			return err //nolint:wrapcheck // names the volume
		}
	}
	errs := []error{removeTree(filepath.Join(s.PodDir(uid), "volumes")), removeTree(s.podMemory(uid))}
	if errs[0] == nil { // nothing is mounted any more
		errs = append(errs, s.iscsi.Detach(ctx, uid))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.places, uid)
	maps.DeleteFunc(s.tokens, func(k tokenKey, _ tokenState) bool { return k.uid == uid })
	maps.DeleteFunc(s.certificates, func(k certKey, _ certificateState) bool { return k.uid == uid })
	return errors.Join(errs...)
}

// Remove releases the pod's volumes and deletes its directory.
func (s *Set) Remove(ctx context.Context, uid types.UID) error {
	if err := s.Release(ctx, uid); err != nil {
		return err
	}
	return removeTree(s.PodDir(uid))
}

// Pods returns the UIDs of all pods that have a directory.
func (s *Set) Pods() ([]types.UID, error) {
	entries, err := os.ReadDir(s.cfg.Root)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list pod directories: %w", err)
	}
	out := make([]types.UID, 0, len(entries))
	for _, e := range entries {
		out = append(out, types.UID(e.Name()))
	}
	return out, nil
}

// Clean removes the volumes of all pods and unmounts the file system in memory.
func (s *Set) Clean(ctx context.Context) error {
	uids, err := s.Pods()
	for _, uid := range uids {
		err = errors.Join(err, s.Remove(ctx, uid))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.memoryMounted = false
	return errors.Join(err, removeTree(s.cfg.Memory))
}
