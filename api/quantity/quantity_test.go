package quantity_test

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/scheme"
	"sigs.k8s.io/randfill"

	"skein.dev/skein/api/quantity"
)

func TestOnlyVastTextsAreRefused(t *testing.T) {
	for text, refused := range map[string]bool{
		"100m": false, "8Ei": false, "1E": false, "1e-999": false, "1e999": false,
		"1e1000": true, "1E-0001000": true, "e+1000": true, "1e4294967297": true, "1" + strings.Repeat("0", 400): true,
	} {
		if _, err := quantity.Parse(text); (err != nil) != refused {
			t.Errorf("%.20s: got %v", text, err)
		}
	}
}

func TestEachQuantityOfEveryKindIsFound(t *testing.T) {
	const harmless, vast = "7654321", "7e-9999"
	filler := randfill.NewWithSeed(1).NilChance(0).NumElements(1, 1).Funcs(
		func(q *resource.Quantity, _ randfill.Continue) { *q = resource.MustParse(harmless) },
		func(*metav1.ObjectMeta, randfill.Continue) {}, func(*runtime.RawExtension, randfill.Continue) {},
		func(*int64, randfill.Continue) {}, func(*int32, randfill.Continue) {},
	)
	tried := 0
	for gvk, goType := range scheme.Scheme.AllKnownTypes() {
		obj, ok := reflect.TypeAssert[interface{ Marshal() ([]byte, error) }](reflect.New(goType))
		if !ok || strings.HasSuffix(gvk.Kind, "List") || !strings.HasPrefix(goType.PkgPath(), "k8s.io/api/") {
			continue
		}
		filler.Fill(obj)
		text, _ := json.Marshal(obj)
		message, _ := obj.Marshal()
		layout := quantity.NewLayout(goType)
		for i, check := range []func([]byte) error{layout.CheckJSON, layout.CheckProtobuf} {
			data := [][]byte{text, message}[i]
			if err := check(data); err != nil {
				t.Errorf("%s: %v", gvk, err)
			}
			for at := range data {
				if bytes.HasPrefix(data[at:], []byte(harmless)) {
					tried++
					if copy(data[at:], vast); check(data) == nil {
						t.Errorf("%s: not found after %q", gvk, data[max(0, at-40):at])
					}
					copy(data[at:], harmless)
				}
			}
		}
	}
	if tried < 500 {
		t.Errorf("only %d quantities were tried", tried)
	}
}

func TestAVastQuantityCannotHide(t *testing.T) {
	layout := quantity.NewLayout(reflect.TypeFor[corev1.ResourceQuota]())
	for text, refused := range map[string]bool{
		`{"metadata": {"labels": {"commit": "1e99999"}}}`:                  false,
		`{"spec": {"hard": {"cpu": 1e-99999}}}`:                            true,
		`{"spec": {"hard": {"cpu": " 1\u0065-99999 "}}}`:                   true,
		`{"spec": {"hard": {"cpu": "1e-99999"}}, "spec": {}}`:              true,
		`{"SPEC": {"hard": {"cpu": "1e-99999"}}}`:                          true,
		`{"$deleteFromPrimitiveList/spec": {"hard": {"cpu": "1e-99999"}}}`: true,
	} {
		if err := layout.CheckJSON([]byte(text)); (err != nil) != refused {
			t.Errorf("%s: got %v", text, err)
		}
	}
	for what, message := range map[string]string{
		"a value that is said to be a number": "\x12\x0e\x0a\x0c\x10\x0a\x0a\x081e-99999",
		"a key that is said to be one":        "\x12\x12\x0a\x10\x08\x02\x1a\x0c\x12\x0a\x0a\x081e-99999",
	} {
		if layout.CheckProtobuf([]byte(message)) == nil {
			t.Errorf("%s hides it", what)
		}
	}
}
