package registry

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"unicode/utf8"

	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	clientscheme "k8s.io/client-go/kubernetes/scheme"
)

// Wire returns the serializer of requests and responses. It refuses protobuf
// with strings that are not UTF-8: JSON would change them, and clients in other
// languages could not read a list with such an object. And it refuses vast quantities.
func (s *Scheme) Wire() runtime.NegotiatedSerializer {
	w := wire{CodecFactory: s.Codecs, scheme: s, infos: slices.Clone(s.Codecs.SupportedMediaTypes())}
	for i, info := range w.infos {
		if p, ok := info.Serializer.(*protobuf.Serializer); ok {
			w.infos[i].Serializer, w.infos[i].StrictSerializer = utf8Protobuf{p}, utf8Protobuf{p} // strict decoding is the same in protobuf
		}
	}
	return w
}

type wire struct {
	serializer.CodecFactory

	scheme *Scheme
	infos  []runtime.SerializerInfo
}

// SupportedMediaTypes implements runtime.NegotiatedSerializer.
func (w wire) SupportedMediaTypes() []runtime.SerializerInfo { return w.infos }

// DecoderToVersion implements runtime.NegotiatedSerializer.
func (w wire) DecoderToVersion(d runtime.Decoder, gv runtime.GroupVersioner) runtime.Decoder {
	return versionedDecoder{w.CodecFactory.DecoderToVersion(d, gv), w.scheme}
}

// versionedDecoder refuses vast quantities, and gives upstream's error for objects in a version
// that the API once had.
type versionedDecoder struct {
	runtime.Decoder

	scheme *Scheme
}

// Decode implements runtime.Decoder.
func (v versionedDecoder) Decode(data []byte, defaults *schema.GroupVersionKind, into runtime.Object) (runtime.Object, *schema.GroupVersionKind, error) {
	if err := v.scheme.CheckQuantities(data, v.listExpectedKinds(defaults, into)...); err != nil {
		return nil, defaults, err
	}
	obj, gvk, err := v.Decoder.Decode(data, defaults, into)
	if runtime.IsNotRegisteredError(err) && gvk != nil && defaults != nil && clientscheme.Scheme.Recognizes(*gvk) {
		err = fmt.Errorf("the API version in the data (%s) does not match the expected API version (%s)",
			gvk.GroupVersion(), defaults.GroupVersion())
	}
	return obj, gvk, err
}

func (v versionedDecoder) listExpectedKinds(defaults *schema.GroupVersionKind, into runtime.Object) (kinds []string) {
	if defaults != nil {
		kinds = append(kinds, defaults.Kind)
	}
	if into != nil {
		registered, _, _ := v.scheme.ObjectKinds(into) // the API's handlers decode into no other
		for _, gvk := range registered {
			kinds = append(kinds, gvk.Kind)
		}
	}
	return kinds
}

// utf8Protobuf decodes protobuf and refuses strings that are not UTF-8.
type utf8Protobuf struct{ *protobuf.Serializer }

// Decode implements runtime.Decoder.
func (l utf8Protobuf) Decode(data []byte, defaults *schema.GroupVersionKind, into runtime.Object) (runtime.Object, *schema.GroupVersionKind, error) {
	obj, gvk, err := l.Serializer.Decode(data, defaults, into)
	if err == nil && !isText(reflect.ValueOf(obj)) {
		return nil, gvk, errors.New("a string is not valid UTF-8")
	}
	return obj, gvk, err
}

// isText reports whether every string below v is UTF-8.
func isText(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.String:
		return utf8.ValidString(v.String())
	case reflect.Pointer, reflect.Interface:
		return v.IsNil() || isText(v.Elem())
	case reflect.Struct:
		switch v.Type() {
		case reflect.TypeFor[metav1.Time](), reflect.TypeFor[metav1.MicroTime](), reflect.TypeFor[resource.Quantity]():
			return true // parsed already
		}
		for i := range v.NumField() { //nolint:modernize // to describe each field costs more than to look at it
			if !isText(v.Field(i)) {
				return false
			}
		}
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return true
		}
		for i := range v.Len() {
			if !isText(v.Index(i)) {
				return false
			}
		}
	case reflect.Map:
		for k, e := range v.Seq2() {
			if !isText(k) || !isText(e) {
				return false
			}
		}
	default: // a number or a bool
	}
	return true
}
