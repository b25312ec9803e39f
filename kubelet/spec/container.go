package spec

import (
	"encoding/json"
	"fmt"
	"path"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"skein.dev/skein/kubelet/cri"
	"skein.dev/skein/kubelet/lifecycle"
	"skein.dev/skein/kubelet/userns"
)

// ContainerInput is the input of [MakeContainer].
type ContainerInput struct {
	Pod       *corev1.Pod
	Container *corev1.Container
	Attempt   int
	// ImageRef is the runtime's id of the image.
	ImageRef string
	User     ImageUser
	Env      *Env
	Mounts   []*runtimeapi.Mount
	Devices  []*runtimeapi.Device
	Edits    *DeviceEdits // may be nil
	Node     Node
	// Target is the id of the container whose process namespace this one joins;
	// empty except for ephemeral containers with a target.
	Target string
}

// MakeContainer returns the configuration of a container for the runtime. Its
// errors are caused by the pod's spec; they appear as
// CreateContainerConfigError.
func MakeContainer(in ContainerInput) (*runtimeapi.ContainerConfig, error) {
	c := in.Container
	sc, err := containerSecurity(in.Pod, c, in.User, in.Node)
	if err != nil {
		return nil, err
	}
	if in.Target != "" {
		sc.NamespaceOptions.Pid, sc.NamespaceOptions.TargetId = runtimeapi.NamespaceMode_TARGET, in.Target
	}
	in.Env.addDeviceEnv(in.Edits)
	cfg := &runtimeapi.ContainerConfig{
		Metadata:    &runtimeapi.ContainerMetadata{Name: c.Name, Attempt: uint32(in.Attempt)},
		Image:       &runtimeapi.ImageSpec{Image: in.ImageRef, UserSpecifiedImage: c.Image},
		WorkingDir:  c.WorkingDir,
		Envs:        in.Env.keyValues(),
		Mounts:      in.Mounts,
		Devices:     in.Devices,
		Labels:      podLabels(in.Pod, in.Node.Name),
		Annotations: containerAnnotations(in),
		LogPath:     path.Join(c.Name, strconv.Itoa(in.Attempt)+".log"),
		Stdin:       c.Stdin, StdinOnce: c.StdinOnce, Tty: c.TTY,
		Linux: &runtimeapi.LinuxContainerConfig{
			Resources:       in.Node.ContainerResources(in.Pod, c),
			SecurityContext: sc,
		},
	}
	addDeviceFiles(cfg, in.Edits)
	for _, m := range cfg.Mounts { // files have the same owners inside and outside
		m.UidMappings, m.GidMappings = userns.Mapping(in.Node.FirstID), userns.Mapping(in.Node.FirstID)
	}
	if len(c.Command) > 0 {
		cfg.Command = expandAll(c.Command, in.Env.values)
	}
	if len(c.Args) > 0 {
		cfg.Args = expandAll(c.Args, in.Env.values)
	}
	if l := c.Lifecycle; l != nil && l.StopSignal != nil {
		cfg.StopSignal = runtimeapi.Signal(runtimeapi.Signal_value[string(*l.StopSignal)])
	}
	cfg.Labels[cri.LabelContainerName] = c.Name
	return cfg, nil
}

// keyValues returns the environment in CRI's form.
func (e *Env) keyValues() []*runtimeapi.KeyValue {
	out := make([]*runtimeapi.KeyValue, 0, len(e.names))
	for _, n := range e.names {
		out = append(out, &runtimeapi.KeyValue{Key: n, Value: []byte(e.values[n])})
	}
	return out
}

// Get returns one variable.
func (e *Env) Get(name string) (string, bool) {
	v, ok := e.values[name]
	return v, ok
}

// Vars returns all variables, for the expansion of references. The caller must
// not change the map.
func (e *Env) Vars() map[string]string { return e.values }

// containerAnnotations returns the annotations from which a restarted kubelet
// recognises the container.
func containerAnnotations(in ContainerInput) map[string]string {
	c := in.Container
	a := map[string]string{
		cri.AnnotationHash:          lifecycle.Hash(c),
		cri.AnnotationRestartCount:  strconv.Itoa(in.Attempt),
		cri.AnnotationMessagePath:   c.TerminationMessagePath,
		cri.AnnotationMessagePolicy: string(c.TerminationMessagePolicy),
		cri.AnnotationGrace:         graceSeconds(in.Pod),
	}
	if l := c.Lifecycle; l != nil && l.PreStop != nil {
		if b, err := json.Marshal(l.PreStop); err == nil {
			a[cri.AnnotationPreStop] = string(b)
		}
	}
	return a
}

// Propagation converts the API's mode to CRI's.
func Propagation(p *corev1.MountPropagationMode) (runtimeapi.MountPropagation, error) {
	if p == nil {
		return runtimeapi.MountPropagation_PROPAGATION_PRIVATE, nil
	}
	switch *p {
	case corev1.MountPropagationNone:
		return runtimeapi.MountPropagation_PROPAGATION_PRIVATE, nil
	case corev1.MountPropagationHostToContainer:
		return runtimeapi.MountPropagation_PROPAGATION_HOST_TO_CONTAINER, nil
	case corev1.MountPropagationBidirectional:
		return runtimeapi.MountPropagation_PROPAGATION_BIDIRECTIONAL, nil
	default:
		return 0, fmt.Errorf("unknown mount propagation %q", *p)
	}
}
