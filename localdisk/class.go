package localdisk

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	// localPathClass is the default class of k3s, which many manifests name.
	localPathClass = "local-path"

	// parameterProvisioning of a StorageClass says when a volume takes its place on the disk.
	parameterProvisioning = "provisioning"
	provisionReserved     = "reserved" // when it is made; the default
	provisionThin         = "thin"     // as it is written to
	// parameterRootMode is the mode of a new file system's root, in octal. Volumes have it as an attribute.
	parameterRootMode = "rootMode"

	// These annotations of a class stand in for the parameters. The built-in classes use them, because
	// older peers make no volume for a class with a parameter that they do not know.
	annotationProvisioning = DriverName + "/provisioning"
	annotationRootMode     = DriverName + "/root-mode"
)

// parametersOf returns the parameters of a class that are meant for the driver.
func parametersOf(class *storagev1.StorageClass) map[string]string {
	out := map[string]string{}
	for name, annotation := range map[string]string{parameterProvisioning: annotationProvisioning, parameterRootMode: annotationRootMode} {
		if value, ok := class.Annotations[annotation]; ok {
			out[name] = value
		}
	}
	maps.Copy(out, withoutReserved(class.Parameters))
	return out
}

// checkParameters says what is wrong with the parameters of a storage class.
func checkParameters(all map[string]string) error {
	for name, value := range all {
		var err error
		switch name {
		case parameterGrace:
			_, err = parseGrace(value)
		case parameterRootMode:
			_, err = parseRootMode(value)
		case parameterProvisioning:
			if value != provisionThin && value != provisionReserved {
				err = fmt.Errorf("parameter %s %q: want %s or %s", name, value, provisionThin, provisionReserved)
			}
		default:
			err = fmt.Errorf("unknown parameter %q", name)
		}
		if err != nil {
			return status.Error(codes.InvalidArgument, err.Error())
		}
	}
	return nil
}

// parseRootMode reads the permissions of a volume's root.
func parseRootMode(text string) (os.FileMode, error) {
	mode, err := strconv.ParseUint(text, 8, 9)
	if err != nil {
		return 0, fmt.Errorf(`parameter %s %q: want permissions in octal, such as "0755" or "0777"`, parameterRootMode, text)
	}
	return os.FileMode(mode), nil
}

// attributesOf returns what a volume that was made with these parameters must be told when it is staged.
func attributesOf(parameters map[string]string) map[string]string {
	if mode, ok := parameters[parameterRootMode]; ok {
		return map[string]string{parameterRootMode: mode}
	}
	return nil
}

// newClass returns one of the built-in classes. As with the default classes of k3s, kind and minikube, a
// claim's size is not set aside, and every user can write to a new volume.
func newClass(name string) *storagev1.StorageClass {
	return &storagev1.StorageClass{
		ObjectMeta:  metav1.ObjectMeta{Name: name, Annotations: map[string]string{annotationProvisioning: provisionThin, annotationRootMode: "0777"}},
		Provisioner: DriverName, VolumeBindingMode: new(storagev1.VolumeBindingWaitForFirstConsumer),
		ReclaimPolicy: new(corev1.PersistentVolumeReclaimDelete), AllowVolumeExpansion: new(true),
	}
}

// newDefaultObjects returns the driver's own object and a storage class for it,
// which is the default one if the cluster has none.
func newDefaultObjects(classes []*storagev1.StorageClass) (*storagev1.CSIDriver, *storagev1.StorageClass) {
	const isDefault = "storageclass.kubernetes.io/is-default-class"
	no, yes, policy := false, true, storagev1.FileFSGroupPolicy
	driver := &storagev1.CSIDriver{ObjectMeta: metav1.ObjectMeta{Name: DriverName}, Spec: storagev1.CSIDriverSpec{
		AttachRequired: &no, PodInfoOnMount: &no, StorageCapacity: &yes, FSGroupPolicy: &policy,
		VolumeLifecycleModes: []storagev1.VolumeLifecycleMode{storagev1.VolumeLifecyclePersistent},
	}}
	class := newClass(ClassName)
	if !slices.ContainsFunc(classes, func(c *storagev1.StorageClass) bool { return c.Annotations[isDefault] == "true" }) {
		class.Annotations[isDefault] = "true"
	}
	return driver, class
}

// EnsureClass creates the driver's object and the storage classes skein-local and local-path in
// a cluster that does not have the driver yet. A class that somebody deleted later stays away.
func (p *Provisioner) EnsureClass(ctx context.Context) error {
	client := p.kit.Client.StorageV1()
	if _, err := client.CSIDrivers().Get(ctx, DriverName, metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		return err //nolint:wrapcheck // the caller says what it was for
	}
	classes, err := client.StorageClasses().List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list storage classes: %w", err)
	}
	all := make([]*storagev1.StorageClass, len(classes.Items))
	for i := range classes.Items {
		all[i] = &classes.Items[i]
	}
	driver, class := newDefaultObjects(all)
	for _, c := range []*storagev1.StorageClass{class, newClass(localPathClass)} {
		if err := p.createClass(ctx, c); err != nil {
			return err
		}
	}
	// Last: it says that the classes have been made.
	if _, err := client.CSIDrivers().Create(ctx, driver, metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
		return fmt.Errorf("create CSIDriver: %w", err)
	}
	return nil
}

// createClass creates a storage class, unless there is one of its name.
func (p *Provisioner) createClass(ctx context.Context, class *storagev1.StorageClass) error {
	if _, err := p.kit.Client.StorageV1().StorageClasses().Create(ctx, class, metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
		return fmt.Errorf("create storage class %s: %w", class.Name, err)
	}
	return nil
}

// waitsForLocalPath reports whether a claim names the class local-path, and no provisioner was asked for its volume yet.
func waitsForLocalPath(c *corev1.PersistentVolumeClaim) bool {
	return classOf(c) == localPathClass && c.Spec.VolumeName == "" && provisionerOf(c) == ""
}

// ensureLocalPath creates the class local-path if there is none: the cluster may be older than that class.
// Whoever may make a claim causes this, so it is not done where an administrator has removed skein-local.
func (p *Provisioner) ensureLocalPath(ctx context.Context) error {
	if _, err := p.classes.Get(localPathClass); err == nil {
		return nil
	}
	builtIn, err := p.kit.Client.StorageV1().StorageClasses().Get(ctx, ClassName, metav1.GetOptions{ResourceVersion: "0"})
	if apierrors.IsNotFound(err) || err == nil && builtIn.Provisioner != DriverName {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read storage class %s: %w", ClassName, err)
	}
	return p.createClass(ctx, newClass(localPathClass))
}
