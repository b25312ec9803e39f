package csi

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"skein.dev/skein/api/attachment"
)

// tokensKey is the key of the service account tokens that a driver has
// requested.
const tokensKey = "csi.storage.k8s.io/serviceAccount.tokens"

// republishPeriod is the period in which a volume is published again if its
// driver requires that.
const republishPeriod = time.Minute

// Request names a volume of a pod: a persistent one, or an inline volume that
// the pod's spec describes.
type Request struct {
	Pod *corev1.Pod
	// Volume is nil for an inline volume.
	Volume *corev1.PersistentVolume
	// Name is the inline volume's name in the pod, and Inline its description.
	Name     string
	Inline   *corev1.CSIVolumeSource
	ReadOnly bool
}

// VolumeName returns the name of the persistent volume, or that of the inline
// volume in its pod.
func (r *Request) VolumeName() string {
	if r.Volume != nil {
		return r.Volume.Name
	}
	return r.Name
}

// Mounted is the result of [Plugins.Mount].
type Mounted struct {
	// Path is a directory, or a device if Block is set.
	Path  string
	Block bool
	// Driver is the name of the driver.
	Driver string
	// SetGroup is set if the kubelet has to give the files to the pod's
	// fsGroup: the driver's policy allows it, and the driver has not done it.
	SetGroup bool
	// Remounted is set if the volume was mounted for the pod before.
	Remounted bool
	// Shared is set if another pod on the node has the volume too.
	Shared bool
	// Next is when the volume must be mounted again; zero: never.
	Next time.Time
}

// mounting holds what the driver has to be told for one request.
type mounting struct {
	Request
	driver        *driver
	spec          *storagev1.CSIDriverSpec
	record        volumeRecord
	dir           string // in the pod's directory
	group         string // the pod's fsGroup if the driver applies it, else ""
	publishSecret *corev1.SecretReference
	stageSecret   *corev1.SecretReference
	fsType        string
	attributes    map[string]string // of the volume
	podInfo       map[string]string // parameters about the pod; they are only for NodePublishVolume
	tokens        string            // of the pod's service account, in JSON; "": the driver wants none
}

// Mount makes the driver mount the volume (NodeStageVolume, NodePublishVolume).
// It may be repeated; a mounted volume is left as it is unless its driver
// requires republishing.
func (p *Plugins) Mount(ctx context.Context, req Request) (Mounted, error) {
	m, err := p.prepareMount(ctx, req)
	if err != nil {
		return Mounted{}, err
	}
	key := m.record.volumeKey()
	p.volumes.LockKey(key)
	defer func() { _ = p.volumes.UnlockKey(key) }() // locked above
	out := Mounted{Path: m.mountTarget(p), Block: m.record.Block, Driver: m.record.Driver, SetGroup: m.setsGroup()}
	if out.Shared, err = p.isUsed(key, m.dir); err != nil {
		return Mounted{}, err
	}
	if out.Shared && m.isExclusive() {
		return Mounted{}, errors.New("volume uses the ReadWriteOncePod access mode and is already in use by another pod")
	}
	republish := m.spec.RequiresRepublish != nil && *m.spec.RequiresRepublish
	if republish {
		out.Next = time.Now().Add(republishPeriod)
	}
	records, err := p.readRecords(req.Pod.UID)
	if err != nil {
		return Mounted{}, err
	}
	out.Remounted = records[m.dir] != nil && p.IsPublished(out.Path, out.Block)
	if out.Remounted && !republish {
		return out, nil
	}
	publishContext, err := p.readAttachment(ctx, m)
	if err != nil {
		return Mounted{}, err
	}
	if err := m.record.writeTo(m.dir); err != nil {
		return Mounted{}, err
	}
	if err := p.requireReportedInUse(ctx, m); err != nil {
		return Mounted{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if m.record.Staged && !out.Remounted {
		if err := p.stageVolume(ctx, m, publishContext); err != nil {
			if records[m.dir] == nil && isRefusal(err) { // there is nothing to undo
				err = errors.Join(err, os.Remove(filepath.Join(m.dir, recordFile)))
			}
			return Mounted{}, err
		}
	}
	return out, p.publishVolume(ctx, m, publishContext)
}

// IsPublished reports whether a volume is still where [Plugins.Mount] has put it. It does not ask
// the driver.
func (p *Plugins) IsPublished(path string, block bool) bool {
	_, unmounted := p.unmountedTargets.Load(path)
	return unmounted || isPublished(path, block)
}

// isRefusal reports whether a driver's error means that it has not begun with the call.
func isRefusal(err error) bool {
	return slices.Contains([]codes.Code{codes.InvalidArgument, codes.NotFound, codes.PermissionDenied, codes.Unauthenticated}, status.Code(err))
}

// prepareMount finds the driver and collects the parameters of its calls.
func (p *Plugins) prepareMount(ctx context.Context, req Request) (*mounting, error) {
	m := &mounting{Request: req, attributes: map[string]string{}, podInfo: map[string]string{}}
	m.record.Node = p.cfg.NodeName
	if req.Volume != nil {
		m.setFromVolume(req.Volume)
	} else {
		m.setFromPodSpec()
	}
	var err error
	if m.driver, err = p.findDriver(m.record.Driver); err != nil {
		return nil, err
	}
	if m.spec, err = p.driverSpec(ctx, m.record.Driver); err != nil {
		return nil, err
	}
	if mode := storagev1.VolumeLifecycleMode(m.record.Mode); !slices.Contains(lifecycleModes(m.spec), mode) {
		return nil, fmt.Errorf("volume mode %q not supported by driver %s (only supports %q)", mode, m.record.Driver, lifecycleModes(m.spec))
	}
	m.record.Staged = m.driver.capabilities[csi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME] && req.Volume != nil
	m.record.Attached = req.Volume != nil && (m.spec.AttachRequired == nil || *m.spec.AttachRequired)
	m.dir = filepath.Join(p.podDir(req.Pod.UID), m.record.Name)
	if g := fsGroup(req.Pod); g != nil && m.driver.capabilities[csi.NodeServiceCapability_RPC_VOLUME_MOUNT_GROUP] {
		m.group = strconv.FormatInt(*g, 10)
	}
	if m.spec.PodInfoOnMount != nil && *m.spec.PodInfoOnMount {
		m.addPodInfo()
	}
	return m, p.addTokens(ctx, m)
}

// setFromVolume takes the parameters from a persistent volume.
func (m *mounting) setFromVolume(pv *corev1.PersistentVolume) {
	s := pv.Spec.CSI
	m.record.Driver, m.record.Handle, m.record.Name, m.record.Mode = s.Driver, s.VolumeHandle, pv.Name, string(storagev1.VolumeLifecyclePersistent)
	m.record.Block = pv.Spec.VolumeMode != nil && *pv.Spec.VolumeMode == corev1.PersistentVolumeBlock
	m.fsType, m.publishSecret, m.stageSecret = s.FSType, s.NodePublishSecretRef, s.NodeStageSecretRef
	m.ReadOnly = m.ReadOnly || s.ReadOnly
	maps.Copy(m.attributes, s.VolumeAttributes)
}

// setFromPodSpec takes the parameters from the pod's spec.
func (m *mounting) setFromPodSpec() {
	s := m.Inline
	m.record.Driver, m.record.Name, m.record.Mode = s.Driver, m.Name, string(storagev1.VolumeLifecycleEphemeral)
	m.record.Handle = "csi-" + hexHash(string(m.Pod.UID)+m.Name)
	if s.FSType != nil {
		m.fsType = *s.FSType
	}
	if s.NodePublishSecretRef != nil {
		m.publishSecret = &corev1.SecretReference{Namespace: m.Pod.Namespace, Name: s.NodePublishSecretRef.Name}
	}
	m.ReadOnly = m.ReadOnly || s.ReadOnly != nil && *s.ReadOnly
	maps.Copy(m.attributes, s.VolumeAttributes)
}

// driverSpec returns the spec of the driver's CSIDriver object. Without an
// object the API's defaults apply.
func (p *Plugins) driverSpec(ctx context.Context, name string) (*storagev1.CSIDriverSpec, error) {
	d, err := p.cfg.Client.StorageV1().CSIDrivers().Get(ctx, name, metav1.GetOptions{ResourceVersion: "0"})
	if apierrors.IsNotFound(err) {
		return &storagev1.CSIDriverSpec{}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read CSIDriver: %w", err)
	}
	return &d.Spec, nil
}

// lifecycleModes returns the kinds of volumes that the driver supports.
func lifecycleModes(s *storagev1.CSIDriverSpec) []storagev1.VolumeLifecycleMode {
	if len(s.VolumeLifecycleModes) == 0 {
		return []storagev1.VolumeLifecycleMode{storagev1.VolumeLifecyclePersistent}
	}
	return s.VolumeLifecycleModes
}

// readAttachment returns the attacher's parameters for the driver (publish
// context). It returns an error while the volume is not attached; the caller
// repeats the mount.
func (p *Plugins) readAttachment(ctx context.Context, m *mounting) (map[string]string, error) {
	if !m.record.Attached {
		return nil, nil
	}
	name := attachment.Name(m.record.Handle, m.record.Driver, p.cfg.NodeName)
	// Not from the local replica: it may show an attachment that is being ended.
	a, err := p.cfg.Client.StorageV1().VolumeAttachments().Get(ctx, name, metav1.GetOptions{})
	switch {
	case err != nil:
		return nil, fmt.Errorf("volume attachment does not exist yet: %w", err)
	case a.DeletionTimestamp != nil:
		return nil, fmt.Errorf("volume attachment %s is being deleted", name)
	case a.Status.AttachError != nil:
		return nil, p.explainAttachError(ctx, m, a.Status.AttachError)
	case !a.Status.Attached:
		return nil, fmt.Errorf("volume attachment %s is still in progress", name)
	}
	return a.Status.AttachmentMetadata, nil
}

// requireReportedInUse returns an error until the Node's status says that the volume is
// in use: only then will nobody detach it. The caller repeats the mount.
func (p *Plugins) requireReportedInUse(ctx context.Context, m *mounting) error {
	if !m.record.Attached {
		return nil
	}
	p.cfg.InUseChanged()
	node, err := p.cfg.Client.CoreV1().Nodes().Get(ctx, p.cfg.NodeName, metav1.GetOptions{ResourceVersion: "0"})
	if err != nil {
		return fmt.Errorf("read node: %w", err)
	}
	if !slices.Contains(node.Status.VolumesInUse, m.record.uniqueName()) {
		return errors.New("volume has not been added to the list of VolumesInUse in the node's volume status yet")
	}
	return nil
}

// stageVolume mounts the volume once for all pods of the node.
func (p *Plugins) stageVolume(ctx context.Context, m *mounting, publishContext map[string]string) error {
	secrets, err := p.readSecrets(ctx, m.stageSecret)
	if err != nil {
		return err
	}
	path := p.stagingPath(&m.record)
	if err := os.MkdirAll(path, 0o750); err != nil {
		return fmt.Errorf("create staging path: %w", err)
	}
	_, err = m.driver.node.NodeStageVolume(ctx, &csi.NodeStageVolumeRequest{
		VolumeId: m.record.Handle, PublishContext: publishContext, StagingTargetPath: path,
		VolumeCapability: m.volumeCapability(), Secrets: secrets, VolumeContext: m.attributes,
	})
	return driverError("NodeStageVolume", err)
}

// publishVolume mounts the volume for the pod.
func (p *Plugins) publishVolume(ctx context.Context, m *mounting, publishContext map[string]string) error {
	secrets, err := p.readSecrets(ctx, m.publishSecret)
	if err != nil {
		return err
	}
	about := maps.Clone(m.attributes)
	maps.Copy(about, m.podInfo)
	if m.tokens != "" {
		if m.spec.ServiceAccountTokenInSecrets != nil && *m.spec.ServiceAccountTokenInSecrets {
			secrets[tokensKey] = m.tokens
		} else {
			about[tokensKey] = m.tokens
		}
	}
	req := &csi.NodePublishVolumeRequest{
		VolumeId: m.record.Handle, PublishContext: publishContext, TargetPath: m.mountTarget(p),
		VolumeCapability: m.volumeCapability(), Readonly: m.ReadOnly, Secrets: secrets, VolumeContext: about,
	}
	if m.record.Staged {
		req.StagingTargetPath = p.stagingPath(&m.record)
	}
	if err := os.MkdirAll(filepath.Dir(req.TargetPath), 0o750); err != nil {
		return fmt.Errorf("create target path: %w", err)
	}
	_, err = m.driver.node.NodePublishVolume(ctx, req)
	if err == nil && !isPublished(req.TargetPath, m.record.Block) {
		p.unmountedTargets.Store(req.TargetPath, true)
	}
	return driverError("NodePublishVolume", err)
}

// driverError returns the driver's error in upstream's form, which users search
// for.
func driverError(call string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", call, status.Convert(err).Err())
}

// mountTarget returns the path at which the driver publishes the volume for the
// pod.
func (m *mounting) mountTarget(p *Plugins) string {
	return p.targetPath(m.dir, &m.record, string(m.Pod.UID))
}

// targetPath returns the path at which a volume is published for a pod.
func (p *Plugins) targetPath(dir string, r *volumeRecord, uid string) string {
	if r.Block {
		return filepath.Join(p.cfg.RootDir, "plugins", "kubernetes.io", "csi", "volumeDevices", "publish", r.Name, uid)
	}
	return filepath.Join(dir, "mount")
}

// stagingPath returns the path of the mount that all pods of the node share; it
// is upstream's.
func (p *Plugins) stagingPath(r *volumeRecord) string {
	root := filepath.Join(p.cfg.RootDir, "plugins", "kubernetes.io", "csi")
	if r.Block {
		return filepath.Join(root, "volumeDevices", "staging", r.Name)
	}
	return filepath.Join(root, r.Driver, hexHash(r.Handle), "globalmount")
}

// hexHash returns the SHA-256 of s in hexadecimal.
func hexHash(s string) string {
	sum := sha256.Sum256([]byte(s))
	return hex.EncodeToString(sum[:])
}

// readSecrets returns the content of a secret that the volume refers to.
func (p *Plugins) readSecrets(ctx context.Context, ref *corev1.SecretReference) (map[string]string, error) {
	out := map[string]string{}
	if ref == nil {
		return out, nil
	}
	s, err := p.cfg.Client.CoreV1().Secrets(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{ResourceVersion: "0"})
	if err != nil {
		return nil, fmt.Errorf("read secret %s/%s of the volume: %w", ref.Namespace, ref.Name, err)
	}
	for k, v := range s.Data {
		out[k] = string(v)
	}
	return out, nil
}
