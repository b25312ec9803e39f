package oldversions

import (
	networkingv1 "k8s.io/api/networking/v1"
)

// object is decoded JSON. Objects are converted in this form, not as Go types: so a patch, which
// has only some fields, is converted like a whole object, and fields that no version has reach the
// server's own validation.
type object = map[string]any

// findObject returns the object below o, nil if there is none.
func findObject(o object, path ...string) object {
	for _, name := range path {
		o, _ = o[name].(object)
	}
	return o
}

// listObjects returns the objects in the list that is a field of o.
func listObjects(o object, name string) (out []object) {
	list, _ := o[name].([]any)
	for _, item := range list {
		if one, ok := item.(object); ok {
			out = append(out, one)
		}
	}
	return out
}

func renameField(o object, from, to string) {
	if v, ok := o[from]; ok {
		delete(o, from)
		o[to] = v
	}
}

func listPaths(spec object) (out []object) {
	for _, rule := range listObjects(spec, "rules") {
		out = append(out, listObjects(findObject(rule, "http"), "paths")...)
	}
	return out
}

// upgradeObject converts an object, or with isPatch a merge patch, to the present version. What has
// the present form already stays: tutorials mix the two. findSelector returns the selector of the
// object that is being replaced, nil if there is none.
func (a alias) upgradeObject(o object, isPatch bool, findSelector func() object) {
	if o["apiVersion"] == a.old.String() {
		o["apiVersion"] = a.present.String()
	}
	protectFromPruning(o)
	spec := findObject(o, "spec")
	if a.kind == ingressKind {
		if isPatch && spec["defaultBackend"] == nil {
			// kubectl deletes it if the last manifest was of the present version, and says nothing
			// of a backend that stays.
			delete(spec, "defaultBackend")
		}
		renameField(spec, "backend", "defaultBackend")
		upgradeBackend(findObject(spec, "defaultBackend"), isPatch)
		for _, path := range listPaths(spec) { // a patch has all rules or none
			upgradeBackend(findObject(path, "backend"), false)
			if path["pathType"] == nil {
				path["pathType"] = string(networkingv1.PathTypeImplementationSpecific)
			}
		}
		return
	}
	delete(spec, "templateGeneration") // of DaemonSets: the server counted it
	// The old versions took these two from the template.
	if labels := findObject(spec, "template", "metadata", "labels"); len(labels) > 0 && !isPatch {
		if spec["selector"] == nil {
			spec["selector"] = object{"matchLabels": labels}
			if stored := findSelector(); stored != nil { // today it is immutable
				spec["selector"] = stored
			}
		}
		if meta := findObject(o, "metadata"); meta != nil && len(findObject(meta, "labels")) == 0 {
			meta["labels"] = labels
		}
	}
}

// upgradeBackend moves serviceName and servicePort below service.
func upgradeBackend(b object, isPatch bool) {
	name, hasName := b["serviceName"]
	port, hasPort := b["servicePort"]
	if !hasName && !hasPort {
		return
	}
	delete(b, "serviceName")
	delete(b, "servicePort")
	service := findObject(b, "service")
	if service == nil && name == nil && port == nil {
		b["service"] = nil // a patch that puts a resource in its place
		return
	}
	if service == nil {
		service = object{}
		b["service"] = service
	}
	if name != nil {
		service["name"] = name
	}
	if port == nil {
		return
	}
	field, other := "number", "name"
	if _, named := port.(string); named {
		field, other = other, field
	}
	now := object{field: port}
	if isPatch {
		now[other] = nil
	}
	service["port"] = now
}

// downgradeResponse converts an object, a list or a watch event of the present version to the old
// one. It leaves all else as it is, such as a Status, a Table or a Scale.
func (a alias) downgradeResponse(o object) {
	if event := findObject(o, "object"); event != nil {
		o = event
	}
	if o["apiVersion"] != a.present.String() {
		return
	}
	o["apiVersion"] = a.old.String()
	for _, item := range append(listObjects(o, "items"), o) {
		protectFromPruning(item)
		if a.kind != ingressKind {
			continue
		}
		spec := findObject(item, "spec")
		renameField(spec, "defaultBackend", "backend")
		downgradeBackend(findObject(spec, "backend"))
		for _, path := range listPaths(spec) {
			downgradeBackend(findObject(path, "backend"))
		}
	}
}

func downgradeBackend(b object) {
	service := findObject(b, "service")
	if service == nil {
		return
	}
	delete(b, "service")
	b["serviceName"] = service["name"]
	for _, nameOrNumber := range findObject(service, "port") {
		b["servicePort"] = nameOrNumber
	}
}
