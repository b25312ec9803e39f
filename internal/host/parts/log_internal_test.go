package parts

import (
	"context"
	"errors"
	"testing"

	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
)

func TestAClientThatLeavesIsNoError(t *testing.T) {
	for text, want := range map[string]bool{
		"apiserver was unable to write a fallback application/json response: http2: stream closed":             false,
		"apiserver received an error that is not an metav1.Status: x: in-process response: the reader is gone": false,
		"apiserver received an error that is not an metav1.Status: x: no space left on device":                 true,
		"call webhook: http2: stream closed": true,
	} {
		got := false
		skipGoneClients([]utilruntime.ErrorHandler{func(context.Context, error, string, ...any) { got = true }})[0](t.Context(), errors.New(text), "")
		if got != want {
			t.Errorf("%q is logged: %v, want %v", text, got, want)
		}
	}
}
