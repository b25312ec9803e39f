package spec

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"skein.dev/skein/api/clusterset"
)

// Objects reads the config maps and secrets that a pod refers to. Both methods
// return apimachinery's NotFound for missing ones. The caller must not change
// the objects.
type Objects interface {
	ConfigMap(ctx context.Context, namespace, name string) (*corev1.ConfigMap, error)
	Secret(ctx context.Context, namespace, name string) (*corev1.Secret, error)
}

// Env is a container's environment: variables in order, each name once.
type Env struct {
	names  []string
	values map[string]string
}

// setVar sets a variable; one that is set again keeps its place.
func (e *Env) setVar(name, value string) {
	if e.values == nil {
		e.values = map[string]string{}
	}
	if _, ok := e.values[name]; !ok {
		e.names = append(e.names, name)
	}
	e.values[name] = value
}

// EnvInput is the input of [MakeEnv].
type EnvInput struct {
	Pod         *corev1.Pod // with the addresses it has now
	Container   *corev1.Container
	Services    []*corev1.Service // of the pod's namespace, and default/kubernetes
	Objects     Objects
	Allocatable corev1.ResourceList
	// ReadVolume reads a file in one of the pod's volumes. For a missing file
	// it returns fs.ErrNotExist.
	ReadVolume func(volume, path string) ([]byte, error)
}

// MakeEnv returns the environment of a container. Later sources override
// earlier ones: envFrom, then env; the variables of services are added only
// where the name is free.
func MakeEnv(ctx context.Context, in EnvInput) (*Env, error) {
	e := &Env{}
	if err := e.addEnvFrom(ctx, in); err != nil {
		return nil, err
	}
	services := ServiceVars(in.Services)
	known := maps.Clone(services)
	maps.Copy(known, e.values)
	for i := range in.Container.Env {
		v := &in.Container.Env[i]
		value, skip, err := in.resolveVar(ctx, v, known)
		if err != nil {
			return nil, err
		}
		if skip {
			continue
		}
		e.setVar(v.Name, value)
		known[v.Name] = value
	}
	for _, name := range slices.Sorted(maps.Keys(services)) {
		if _, ok := e.values[name]; !ok {
			e.setVar(name, services[name])
		}
	}
	return e, nil
}

// addEnvFrom adds the variables of envFrom.
func (e *Env) addEnvFrom(ctx context.Context, in EnvInput) error {
	for _, from := range in.Container.EnvFrom {
		data := map[string]string{}
		switch {
		case from.ConfigMapRef != nil:
			cm, err := in.Objects.ConfigMap(ctx, in.Pod.Namespace, from.ConfigMapRef.Name)
			if isOptionalMissing(err, from.ConfigMapRef.Optional) {
				continue
			}
			if err != nil {
				return describeReadError("configmap", from.ConfigMapRef.Name, err)
			}
			data = cm.Data
		case from.SecretRef != nil:
			s, err := in.Objects.Secret(ctx, in.Pod.Namespace, from.SecretRef.Name)
			if isOptionalMissing(err, from.SecretRef.Optional) {
				continue
			}
			if err != nil {
				return describeReadError("secret", from.SecretRef.Name, err)
			}
			for k, b := range s.Data {
				data[k] = string(b)
			}
		}
		for _, k := range slices.Sorted(maps.Keys(data)) {
			if name := from.Prefix + k; !strings.ContainsAny(name, "=\x00") && name != "" {
				e.setVar(name, data[k])
			}
		}
	}
	return nil
}

// isOptionalMissing reports whether err only says that an optional object does
// not exist.
func isOptionalMissing(err error, optional *bool) bool {
	return apierrors.IsNotFound(err) && optional != nil && *optional
}

// resolveVar returns the value of one variable. skip is set for an optional
// variable whose source does not exist.
func (in EnvInput) resolveVar(ctx context.Context, v *corev1.EnvVar, known map[string]string) (value string, skip bool, err error) {
	src := v.ValueFrom
	if src == nil {
		return Expand(v.Value, known), false, nil
	}
	switch {
	case src.FieldRef != nil:
		value, err = Field(in.Pod, src.FieldRef.FieldPath)
	case src.ResourceFieldRef != nil:
		value, err = Resource(in.Pod, in.Container.Name, src.ResourceFieldRef, in.Allocatable)
	case src.ConfigMapKeyRef != nil:
		ref := src.ConfigMapKeyRef
		cm, err := in.Objects.ConfigMap(ctx, in.Pod.Namespace, ref.Name)
		if err != nil {
			return "", isOptionalMissing(err, ref.Optional), errorUnless(isOptionalMissing(err, ref.Optional), describeReadError("configmap", ref.Name, err))
		}
		s, ok := cm.Data[ref.Key]
		if !ok {
			opt := ref.Optional != nil && *ref.Optional
			return "", opt, errorUnless(opt, fmt.Errorf("couldn't find key %v in ConfigMap %v/%v", ref.Key, in.Pod.Namespace, ref.Name))
		}
		value = s
	case src.SecretKeyRef != nil:
		ref := src.SecretKeyRef
		sec, err := in.Objects.Secret(ctx, in.Pod.Namespace, ref.Name)
		if err != nil {
			return "", isOptionalMissing(err, ref.Optional), errorUnless(isOptionalMissing(err, ref.Optional), describeReadError("secret", ref.Name, err))
		}
		b, ok := sec.Data[ref.Key]
		if !ok {
			opt := ref.Optional != nil && *ref.Optional
			return "", opt, errorUnless(opt, fmt.Errorf("couldn't find key %v in Secret %v/%v", ref.Key, in.Pod.Namespace, ref.Name))
		}
		value = string(b)
	case src.FileKeyRef != nil:
		return in.readFileVar(src.FileKeyRef)
	default:
		err = fmt.Errorf("variable %s has a source that this kubelet does not know", v.Name)
	}
	return value, false, err
}

// describeReadError names the object that could not be read. A missing one is reported in upstream's words.
func describeReadError(kind, name string, err error) error {
	if apierrors.IsNotFound(err) {
		return apierrors.NewNotFound(schema.GroupResource{Resource: kind}, name)
	}
	return fmt.Errorf("%s %q: %w", kind, name, err)
}

// errorUnless returns nil if ok, otherwise err.
func errorUnless(ok bool, err error) error {
	if ok {
		return nil
	}
	return err
}

// ServiceVars returns the environment variables that describe services
// ({NAME}_SERVICE_HOST and the older ones of Docker links). Headless services
// have none, nor do imported ones: a linked mesh could make the environment too large for execve.
func ServiceVars(services []*corev1.Service) map[string]string {
	vars := map[string]string{}
	for _, s := range services {
		if s.Spec.ClusterIP == "" || s.Spec.ClusterIP == corev1.ClusterIPNone || len(s.Spec.Ports) == 0 || clusterset.FindImport(s) != "" {
			continue
		}
		name := envName(s.Name)
		ip := s.Spec.ClusterIP
		vars[name+"_SERVICE_HOST"] = ip
		vars[name+"_SERVICE_PORT"] = strconv.Itoa(int(s.Spec.Ports[0].Port))
		for i, p := range s.Spec.Ports {
			port, proto := strconv.Itoa(int(p.Port)), string(p.Protocol)
			if proto == "" {
				proto = string(corev1.ProtocolTCP)
			}
			url := strings.ToLower(proto) + "://" + net.JoinHostPort(ip, port)
			if p.Name != "" {
				vars[name+"_SERVICE_PORT_"+envName(p.Name)] = port
			}
			if i == 0 {
				vars[name+"_PORT"] = url
			}
			prefix := name + "_PORT_" + port + "_" + strings.ToUpper(proto)
			vars[prefix] = url
			vars[prefix+"_PROTO"] = strings.ToLower(proto)
			vars[prefix+"_PORT"] = port
			vars[prefix+"_ADDR"] = ip
		}
	}
	return vars
}

// envName converts a service's name to the form of a variable's name.
func envName(s string) string { return strings.ToUpper(strings.ReplaceAll(s, "-", "_")) }
