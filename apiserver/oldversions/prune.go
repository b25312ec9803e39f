package oldversions

// protectFromPruning annotates an object of Helm or Flux so that they do not prune it. They take
// the old name and the present one for two objects: when a manifest moves from one to the other,
// they update it under the second and delete it under the first, unless they read this annotation
// there. Responses get it for the way to the present version, requests for the way back (decision 26).
func protectFromPruning(o object) {
	meta := findObject(o, "metadata")
	for _, tool := range []struct{ ownerField, ownerKey, key, value string }{
		{"annotations", "meta.helm.sh/release-name", "helm.sh/resource-policy", "keep"},
		{"labels", "kustomize.toolkit.fluxcd.io/name", "kustomize.toolkit.fluxcd.io/prune", "disabled"},
	} {
		if findObject(meta, tool.ownerField)[tool.ownerKey] == nil {
			continue
		}
		if meta["annotations"] == nil {
			meta["annotations"] = object{}
		}
		annotations := findObject(meta, "annotations") // nil: of a wrong type, which the server refuses
		if _, isSet := annotations[tool.key]; annotations != nil && !isSet {
			annotations[tool.key] = tool.value
		}
	}
}
