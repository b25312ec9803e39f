package registry

import (
	"bytes"
	"encoding/json"
	"math"
	"reflect"
	"slices"

	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	jsonserializer "k8s.io/apimachinery/pkg/runtime/serializer/json"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"sigs.k8s.io/yaml"

	"skein.dev/skein/api/quantity"
)

// protobufMagic begins an object in protobuf, and nothing in JSON or YAML.
const protobufMagic = "k8s\x00"

// CheckQuantities returns an error if an object in protobuf, JSON or YAML, or a merge patch of one,
// has a vast quantity. A decoder goes by the kind that the data name, else by an expected one: so
// the data are checked as each of them.
func (s *Scheme) CheckQuantities(data []byte, expectedKinds ...string) error {
	data, kind, check := unwrapObject(data)
	for _, kind := range slices.Compact(append(slices.Clip(expectedKinds), kind)) {
		for _, layout := range s.findLayouts(kind) {
			if err := check(layout, data); err != nil {
				return err
			}
		}
	}
	return nil
}

// unwrapObject returns an object's bare data, the kind that they name, and the check of their
// encoding. What it cannot read, the decoder refuses.
func unwrapObject(data []byte) (bare []byte, kind string, check func(*quantity.Layout, []byte) error) {
	if message, ok := bytes.CutPrefix(data, []byte(protobufMagic)); ok {
		var envelope runtime.Unknown
		_ = envelope.Unmarshal(message)
		return envelope.Raw, envelope.Kind, (*quantity.Layout).CheckProtobuf
	}
	if !json.Valid(data) {
		data, _ = yaml.YAMLToJSON(data)
	}
	if named, err := jsonserializer.DefaultMetaFactory.Interpret(data); err == nil {
		kind = named.Kind
	}
	return data, kind, (*quantity.Layout).CheckJSON
}

// findLayouts returns those of a kind's Go types, in all groups and versions.
func (s *Scheme) findLayouts(kind string) []*quantity.Layout {
	if known, ok := s.layouts.Load(kind); ok {
		return known.([]*quantity.Layout)
	}
	var types []reflect.Type
	var layouts []*quantity.Layout
	for gvk, t := range s.AllKnownTypes() {
		if gvk.Kind == kind && !slices.Contains(types, t) {
			types, layouts = append(types, t), append(layouts, quantity.NewLayout(t))
		}
	}
	if layouts != nil || kind == "" { // users invent kinds
		s.layouts.Store(kind, layouts)
	}
	return layouts
}

// quantityCheckingCodec refuses JSON with a vast quantity, which the schema of a custom resource lets in.
type quantityCheckingCodec struct {
	runtime.Codec

	layout *quantity.Layout
}

// Decode implements runtime.Decoder.
func (c quantityCheckingCodec) Decode(data []byte, defaults *schema.GroupVersionKind, into runtime.Object) (runtime.Object, *schema.GroupVersionKind, error) {
	if err := c.layout.CheckJSON(data); err != nil {
		return nil, nil, err
	}
	return c.Codec.Decode(data, defaults, into)
}

func (s strategy) refuseVastQuantity() field.ErrorList {
	return field.ErrorList{field.Forbidden(field.NewPath(s.kind.Kind), "quantities must not exceed 1e308")}
}

// hasVastQuantity reports whether a quantity below v is beyond a float64. None such may be stored:
// Quantity.Cmp and Add write out all digits of 1e999999999, which would hang every controller that met it.
// Requests are checked before they are decoded; this is for what a webhook puts in.
func hasVastQuantity(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Pointer:
		return hasVastQuantity(v.Elem())
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[resource.Quantity]() {
			q, _ := reflect.TypeAssert[resource.Quantity](v)
			f := q.AsApproximateFloat64()
			return math.IsInf(f, 0) || math.IsNaN(f)
		}
		for i := range v.NumField() { //nolint:modernize // to describe each field costs more than to look at it
			if f := v.Field(i); f.CanInterface() && hasVastQuantity(f) {
				return true
			}
		}
	case reflect.Slice:
		for i := 0; v.Type().Elem().Kind() == reflect.Struct && i < v.Len(); i++ {
			if hasVastQuantity(v.Index(i)) {
				return true
			}
		}
	case reflect.Map:
		for entry := v.MapRange(); v.Type().Elem().Kind() != reflect.String && entry.Next(); {
			if hasVastQuantity(entry.Value()) {
				return true
			}
		}
	default: // it holds none
	}
	return false
}
