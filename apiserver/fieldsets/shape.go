// Package fieldsets gives new objects the managedFields of an earlier one of the same shape. Kubernetes' library finds
// them by comparing each object with an empty one, which takes a fifth of a create; the pods of one workload, or
// the events of one component, all get the same.
//
// Its invariant: an object gets the managedFields that the library would have given it.
package fieldsets

import (
	"encoding/binary"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

// appendShape appends bytes that differ for two values of a type if their field sets do. A field set names what is
// not empty, by field names, keys of maps, and values in lists (sigs.k8s.io/structured-merge-diff/fieldpath). So
// values count only in lists. That does not hold for a RawExtension, whose bytes are fields.
func appendShape(b []byte, v reflect.Value, inList bool) []byte {
	switch kind := v.Kind(); {
	case kind == reflect.Struct && v.Type() != reflect.TypeFor[time.Time]():
		for i := range v.NumField() { //nolint:modernize // to describe each field costs more than to look at it
			b = appendShape(b, v.Field(i), inList)
		}
		return b
	case v.IsZero():
		return append(b, 0)
	case kind == reflect.Struct: // a time may be the zero one in a zone
		return appendText(append(b, 1), strconv.FormatBool(v.Interface().(time.Time).IsZero()))
	case kind == reflect.Pointer:
		return appendShape(append(b, 1), v.Elem(), inList)
	case kind == reflect.Map:
		keys := v.MapKeys()
		slices.SortFunc(keys, func(a, b reflect.Value) int { return strings.Compare(a.String(), b.String()) })
		b = binary.AppendUvarint(append(b, 1), uint64(len(keys)))
		for _, key := range keys {
			b = appendShape(appendText(b, key.String()), v.MapIndex(key), inList)
		}
		return b
	case kind == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
		return append(b, 1, byte(min(v.Len(), 1)))
	case kind == reflect.Slice:
		b = binary.AppendUvarint(append(b, 1), uint64(v.Len()))
		for i := range v.Len() {
			b = appendShape(b, v.Index(i), true)
		}
		return b
	case inList && kind == reflect.String:
		return appendText(append(b, 1), v.String())
	case inList && v.CanInt():
		return binary.AppendVarint(append(b, 1), v.Int())
	}
	return append(b, 1)
}

func appendText(b []byte, text string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(text))), text...)
}
