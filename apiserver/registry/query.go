package registry

import (
	"fmt"
	"maps"
	"net/url"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/conversion"
	"k8s.io/apimachinery/pkg/runtime"
)

// addQueryConversions registers the conversions from URL queries to the options of
// pods/log, pods/exec and the like. Upstream generates them for its internal
// types only.
func addQueryConversions(s *runtime.Scheme) error {
	for _, options := range []runtime.Object{
		&corev1.PodLogOptions{}, &corev1.PodExecOptions{}, &corev1.PodAttachOptions{}, &corev1.PodPortForwardOptions{},
		&corev1.PodProxyOptions{}, &corev1.NodeProxyOptions{}, &corev1.ServiceProxyOptions{},
	} {
		if err := s.AddConversionFunc((*url.Values)(nil), options, convertQuery); err != nil {
			return err
		}
	}
	return nil
}

func convertQuery(in, out any, scope conversion.Scope) error {
	query, fields := *in.(*url.Values), mapQueryFields(out)
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if values := query[name]; len(values) > 0 {
			if err := convertParameter(values, fields[name], scope); err != nil {
				return fmt.Errorf("parameter %s: %w", name, err)
			}
		}
	}
	return nil
}

// mapQueryFields returns pointers to the fields of options, by the names of their parameters.
func mapQueryFields(options any) map[string]any {
	switch o := options.(type) {
	case *corev1.PodLogOptions:
		return map[string]any{
			"container": &o.Container, "follow": &o.Follow, "previous": &o.Previous, "sinceSeconds": &o.SinceSeconds, "sinceTime": &o.SinceTime,
			"timestamps": &o.Timestamps, "tailLines": &o.TailLines, "limitBytes": &o.LimitBytes, "stream": &o.Stream,
			"insecureSkipTLSVerifyBackend": &o.InsecureSkipTLSVerifyBackend,
		}
	case *corev1.PodExecOptions:
		return map[string]any{"stdin": &o.Stdin, "stdout": &o.Stdout, "stderr": &o.Stderr, "tty": &o.TTY, "container": &o.Container, "command": &o.Command}
	case *corev1.PodAttachOptions:
		return map[string]any{"stdin": &o.Stdin, "stdout": &o.Stdout, "stderr": &o.Stderr, "tty": &o.TTY, "container": &o.Container}
	case *corev1.PodPortForwardOptions:
		return map[string]any{"ports": &o.Ports}
	case *corev1.PodProxyOptions:
		return map[string]any{"path": &o.Path}
	case *corev1.NodeProxyOptions:
		return map[string]any{"path": &o.Path}
	case *corev1.ServiceProxyOptions:
		return map[string]any{"path": &o.Path}
	}
	return nil
}

// convertParameter sets a field by the function that upstream's generated code calls for its
// type: clients rely on their details, as Python's does on "False". values is not empty.
func convertParameter(values []string, field any, scope conversion.Scope) error {
	switch out := field.(type) {
	case *bool:
		return runtime.Convert_Slice_string_To_bool(&values, out, scope)
	case **int64:
		return runtime.Convert_Slice_string_To_Pointer_int64(&values, out, scope)
	case *[]int32:
		return metav1.Convert_Slice_string_To_Slice_int32(&values, out, scope)
	case **metav1.Time:
		if values[0] != "" {
			return metav1.Convert_Slice_string_To_Pointer_v1_Time(&values, out, scope)
		}
	case **string:
		if values[0] != "" {
			*out = &values[0]
		}
	case *string:
		*out = values[0]
	case *[]string:
		*out = values
	default:
		return fmt.Errorf("no conversion to %T", field)
	}
	return nil
}
