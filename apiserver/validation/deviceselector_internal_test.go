package validation

import (
	"testing"

	"k8s.io/apimachinery/pkg/util/validation/field"
)

func TestNoSelectorMakesTheSchedulerParseAVastQuantity(t *testing.T) {
	t.Parallel()
	for text, accepted := range map[string]bool{
		`device.capacity["a.io"].memory.compareTo(quantity("4Gi")) >= 0`: true,
		`isQuantity(device.attributes["a.io"].size)`:                     true,
		`isQuantity("many")`:                                                     true,
		`quantity("1e-999999999").isInteger()`:                                   false,
		`.quantity("1e-999999999").isInteger()`:                                  false,
		`[1].all(i, isQuantity("1e-999999999"))`:                                 false,
		`isQuantity("1e-" + "999999999")`:                                        false,
		`isQuantity({"a": "1e-999999999"}["a"])`:                                 false,
		`cel.bind(device, {"a": "1e-999999999"}, isQuantity(device.a))`:          false,
		`["1e-999999999"].all(device, isQuantity(device))`:                       false,
		`optional.of("1e-999999999").optMap(device, isQuantity(device)).value()`: false,
	} {
		var p problems
		checkDeviceExpression(&p, field.NewPath("expression"), text)
		if got := len(p.list) == 0; got != accepted {
			t.Errorf("%s: got %v, want accepted: %v", text, p.list, accepted)
		}
	}
}
