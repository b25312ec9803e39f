// Package quantity finds vast quantities in encoded objects, before they are decoded.
// resource.ParseQuantity writes out all digits of 1e-999999999, and Quantity.Cmp those of
// 1e999999999: either takes a core for hours, and cannot be cancelled.
//
// Its invariant: only what would be parsed as a quantity is refused. The same text in a label or a
// ConfigMap is not.
package quantity

import (
	"fmt"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"
)

// Within these bounds a quantity is parsed, compared and printed in microseconds.
const (
	maxLength   = 400
	maxExponent = 999
)

// Parse is resource.ParseQuantity for a text that may be vast.
func Parse(text string) (resource.Quantity, error) {
	if err := CheckText(text); err != nil {
		return resource.Quantity{}, err
	}
	return resource.ParseQuantity(text)
}

// CheckText refuses a vast quantity. What is no quantity at all it leaves to the library.
func CheckText(text string) error {
	text = strings.TrimSpace(text)
	if len(text) > maxLength {
		return fmt.Errorf("quantity %.20q...: must be at most %d characters", text, maxLength)
	}
	if at := strings.IndexAny(text, "eE"); at >= 0 {
		if exponent, err := strconv.ParseInt(text[at+1:], 10, 64); err == nil && (exponent > maxExponent || exponent < -maxExponent) {
			return fmt.Errorf("quantity %q: its exponent must be between -%d and %[2]d", text, maxExponent)
		}
	}
	return nil
}
