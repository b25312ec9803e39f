package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/dynamic"
)

// newMonitoring makes the verbs for the built-in monitoring.
func newMonitoring(c Config) *cobra.Command {
	const example = "  skein monitoring install-crds               # before a chart with serviceMonitor.enabled"
	cmd := &cobra.Command{Use: "monitoring", Short: "Set up the built-in monitoring", Example: example}
	cmd.AddCommand(&cobra.Command{
		Use: "install-crds", Short: "Install the ServiceMonitor, PodMonitor and PrometheusRule CRDs", Args: cobra.NoArgs, Example: example,
		Long: "install-crds installs the prometheus-operator CRDs that the built-in monitoring supports: ServiceMonitor, PodMonitor and PrometheusRule. " +
			"It downloads nothing and leaves existing CRDs unchanged. The CRDs accept any field; prometheus-operator's own can be applied over them later.",
		RunE: func(cmd *cobra.Command, _ []string) error { return c.installMonitoringCRDs(cmd.Context()) },
	})
	return cmd
}

const monitoringManager = "skein-monitoring"

func (c Config) installMonitoringCRDs(ctx context.Context) error {
	cfg, err := c.clientConfig()
	if err != nil {
		return err
	}
	client, err := dynamic.NewForConfig(cfg)
	if err != nil {
		return fmt.Errorf("make client: %w", err)
	}
	definitions := client.Resource(schema.GroupVersionResource{Group: "apiextensions.k8s.io", Version: "v1", Resource: "customresourcedefinitions"})
	for _, crd := range []*unstructured.Unstructured{
		describeMonitoringCRD("ServiceMonitor", "smon"), describeMonitoringCRD("PodMonitor", "pmon"), describeMonitoringCRD("PrometheusRule", "promrule"),
	} {
		what, outcome := "install "+crd.GetName(), "created"
		if err := c.showProgress(ctx, what, func(ctx context.Context, _ io.Writer) error {
			_, err := definitions.Create(ctx, crd, metav1.CreateOptions{FieldManager: monitoringManager})
			if apierrors.IsAlreadyExists(err) {
				outcome, err = "exists, unchanged", nil
			}
			if err == nil {
				err = completeCRD(ctx, definitions, crd.GetName())
			}
			if err != nil {
				return c.explainRefusal(cfg, meshRequest{what: what}, nil, err)
			}
			return nil
		}); err != nil {
			return err
		}
		if _, err := fmt.Fprintf(c.Streams.Out, "customresourcedefinition.apiextensions.k8s.io/%s %s\n", crd.GetName(), outcome); err != nil {
			return err
		}
	}
	return nil
}

// describeMonitoringCRD returns a definition with prometheus-operator's names. It keeps all fields, so that
// none is lost for an operator that comes later; an event on an object names those that have no effect here.
func describeMonitoringCRD(kind, shortName string) *unstructured.Unstructured {
	const group = "monitoring.coreos.com"
	type object = map[string]any
	singular, anything := strings.ToLower(kind), object{"type": "object", "x-kubernetes-preserve-unknown-fields": true}
	return &unstructured.Unstructured{Object: object{
		"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": object{"name": singular + "s." + group},
		"spec": object{
			"group": group, "scope": "Namespaced",
			"names": object{"kind": kind, "singular": singular, "plural": singular + "s", "shortNames": []any{shortName}, "categories": []any{"prometheus-operator"}},
			"versions": []any{object{
				"name": "v1", "served": true, "storage": true, "subresources": object{"status": object{}},
				"schema": object{"openAPIV3Schema": object{
					"description": kind + " of prometheus-operator, as Skein's built-in monitoring reads it. Its fields are not checked when it is written; an event names those that have no effect.",
					"type":        "object", "required": []any{"spec"}, "properties": object{"spec": anything, "status": anything},
				}},
			}},
		},
	}}
}

// completeCRD waits until a kind is served. If this command has made its definition, now or in a run that was
// cut off, it gives up the fields: a server-side apply of the real one would be in conflict with their owner. It keeps
// one on which all agree, because the fields of an object without any owner count as somebody else's.
func completeCRD(ctx context.Context, definitions dynamic.ResourceInterface, name string) error {
	const kept = `{"f:spec":{"f:group":{}}}`
	return wait.PollUntilContextCancel(ctx, 50*time.Millisecond, true, func(ctx context.Context) (bool, error) {
		crd, err := definitions.Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return false, err
		}
		conditions, _, _ := unstructured.NestedSlice(crd.Object, "status", "conditions")
		if !slices.ContainsFunc(conditions, func(c any) bool {
			fields, _ := c.(map[string]any)
			return fields["type"] == "Established" && fields["status"] == "True"
		}) {
			return false, nil
		}
		i := slices.IndexFunc(crd.GetManagedFields(), func(f metav1.ManagedFieldsEntry) bool {
			return f.Manager == monitoringManager && f.FieldsV1 != nil && string(f.FieldsV1.GetRawBytes()) != kept
		})
		if i < 0 {
			return true, nil
		}
		patch := fmt.Appendf(nil, `[{"op":"replace","path":"/metadata/resourceVersion","value":%q},{"op":"replace","path":"/metadata/managedFields/%d/fieldsV1","value":%s}]`,
			crd.GetResourceVersion(), i, kept)
		_, err = definitions.Patch(ctx, name, types.JSONPatchType, patch, metav1.PatchOptions{FieldManager: monitoringManager})
		if apierrors.IsConflict(err) {
			return false, nil
		}
		return err == nil, err
	})
}
