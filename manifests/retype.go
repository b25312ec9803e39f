package manifests

import (
	"context"
	"encoding/json"
	"errors"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/util/csaupgrade"
)

// applyBody applies the body of o over live. Where the file changes the type of a union, such as a
// Deployment's strategy, it first drops what the former type has left: server-side apply cannot
// remove a default, which nobody owns.
func applyBody(ctx context.Context, client dynamic.ResourceInterface, o, live *unstructured.Unstructured, body []byte) (*unstructured.Unstructured, error) {
	// What an earlier round has patched must become the file's alone, or it would stay when the file drops it.
	adoption, err := csaupgrade.UpgradeManagedFieldsPatch(live, sets.New(fieldManager), fieldManager)
	if err == nil && adoption != nil {
		_, err = client.Patch(ctx, o.GetName(), types.JSONPatchType, adoption, metav1.PatchOptions{FieldManager: fieldManager})
	}
	if err != nil {
		return nil, err
	}
	options := metav1.PatchOptions{FieldManager: fieldManager, Force: new(true), FieldValidation: metav1.FieldValidationStrict}
	now, err := client.Patch(ctx, o.GetName(), types.ApplyPatchType, body, options)
	patch := planRetyping(o, live, err)
	if patch == nil {
		return now, err
	}
	if _, err := client.Patch(ctx, o.GetName(), types.MergePatchType, patch, metav1.PatchOptions{FieldManager: fieldManager}); err != nil {
		return nil, err
	}
	return client.Patch(ctx, o.GetName(), types.ApplyPatchType, body, options)
}

// planRetyping returns a merge patch that sets the new types and removes the refused fields. It
// returns nil unless each such field is one that o lacks, beside a field "type" that o changes.
func planRetyping(o, live *unstructured.Unstructured, refusal error) []byte {
	status, ok := errors.AsType[*apierrors.StatusError](refusal)
	if !ok || !apierrors.IsInvalid(refusal) || status.ErrStatus.Details == nil || len(status.ErrStatus.Details.Causes) == 0 {
		return nil
	}
	patch := map[string]any{}
	for _, cause := range status.ErrStatus.Details.Causes {
		field := strings.Split(cause.Field, ".")
		discriminator := strings.Split(cause.Field, ".")
		discriminator[len(field)-1] = "type"
		_, inFile, _ := unstructured.NestedFieldNoCopy(o.Object, field...)
		_, inLive, _ := unstructured.NestedFieldNoCopy(live.Object, field...)
		want, _, _ := unstructured.NestedString(o.Object, discriminator...)
		have, _, _ := unstructured.NestedString(live.Object, discriminator...)
		if inFile || !inLive || want == "" || want == have ||
			unstructured.SetNestedField(patch, want, discriminator...) != nil || unstructured.SetNestedField(patch, nil, field...) != nil {
			return nil
		}
	}
	raw, _ := json.Marshal(patch) // of maps and texts
	return raw
}
