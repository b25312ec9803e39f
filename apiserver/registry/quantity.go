package registry

import (
	"math"
	"reflect"

	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

func (s strategy) refuseVastQuantity() field.ErrorList {
	return field.ErrorList{field.Forbidden(field.NewPath(s.kind.Kind), "no quantity may be beyond 1e308")}
}

// hasVastQuantity reports whether a quantity below v is beyond a float64. None such may be stored:
// Quantity.Cmp and Add write out all digits of 1e999999999, which would hang every controller that met it.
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
