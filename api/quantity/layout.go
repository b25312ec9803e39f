package quantity

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"k8s.io/apimachinery/pkg/api/resource"
)

// Layout says where the values of a Go type have quantities. A list has the layout of its items.
// nil is that of a type without any. It is safe for concurrent use.
type Layout struct {
	isQuantity bool
	fields     []field // those that lead to a quantity
}

// field is one of a struct, or all keys or values of a map.
type field struct {
	name   string // in JSON; empty: its fields are inline
	number protowire.Number
	layout *Layout
}

// In protobuf a quantity is a message with its text, and a map a list of messages with key and value.
const (
	textNumber     = 1
	mapKeyNumber   = 1
	mapValueNumber = 2
	anyName        = "*"
)

// NewLayout returns the layout of t. It does not follow a type that contains itself.
func NewLayout(t reflect.Type) *Layout { return buildLayout(t, nil) }

func buildLayout(t reflect.Type, outer []reflect.Type) *Layout {
	var fields []field
	switch kind := t.Kind(); {
	case t == reflect.TypeFor[resource.Quantity]():
		return &Layout{isQuantity: true}
	case kind == reflect.Pointer || kind == reflect.Slice:
		return buildLayout(t.Elem(), outer)
	case kind == reflect.Map:
		if values := buildLayout(t.Elem(), outer); values != nil {
			fields = []field{{name: anyName, number: mapValueNumber, layout: values}, {name: anyName, number: mapKeyNumber}}
		}
	case kind == reflect.Struct && !slices.Contains(outer, t):
		outer = append(outer, t)
		for f := range t.Fields() {
			if below := buildLayout(f.Type, outer); below != nil {
				fields = append(fields, describeField(f, below))
			}
		}
	}
	if fields == nil {
		return nil
	}
	return &Layout{fields: fields}
}

// describeField reads tags such as json:"limits,omitempty" protobuf:"bytes,1,rep,name=limits".
func describeField(f reflect.StructField, layout *Layout) field {
	name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
	if !f.Anonymous {
		name = cmp.Or(name, f.Name)
	}
	_, rest, _ := strings.Cut(f.Tag.Get("protobuf"), ",")
	digits, _, _ := strings.Cut(rest, ",")
	number, _ := strconv.Atoi(digits) // none: 0, which no field has
	return field{name: name, number: protowire.Number(number), layout: layout}
}

// CheckJSON returns an error if an object, or a merge patch of one, has a vast quantity. It leaves
// data that are no JSON to the decoder, which then parses none of their values.
func (l *Layout) CheckJSON(data []byte) error {
	if l == nil || !json.Valid(data) { // which also bounds their depth
		return nil
	}
	d := json.NewDecoder(bytes.NewReader(data))
	d.UseNumber()
	return l.checkNextValue(d)
}

// checkNextValue goes by tokens: of two equal keys a map would keep one, but a decoder parses both.
func (l *Layout) checkNextValue(d *json.Decoder) error {
	if l == nil {
		return d.Decode(&json.RawMessage{})
	}
	token, err := d.Token()
	if err != nil {
		return err
	}
	opening, ok := token.(json.Delim)
	if !ok {
		if l.isQuantity {
			return CheckText(fmt.Sprint(token))
		}
		return nil
	}
	for d.More() {
		below := l
		if opening == '{' {
			key, _ := d.Token() // the data are valid
			below = l.findField(fmt.Sprint(key))
		}
		if err := below.checkNextValue(d); err != nil {
			return err
		}
	}
	_, err = d.Token()
	return err
}

// findField returns the layout below a key. It ignores case, as encoding/json does, and the
// directive in "$deleteFromPrimitiveList/resources", whose value a strategic merge patch merges.
func (l *Layout) findField(key string) *Layout {
	if strings.HasPrefix(key, "$") {
		_, key, _ = strings.Cut(key, "/")
	}
	for _, f := range l.fields {
		if f.name == "" {
			if inline := f.layout.findField(key); inline != nil {
				return inline
			}
		} else if f.name == anyName || strings.EqualFold(f.name, key) {
			return f.layout
		}
	}
	return nil
}

// CheckProtobuf returns an error if a message has a vast quantity, or is malformed on the way to
// one: generated decoders read a map's key and value as bytes, whichever type their tags name.
func (l *Layout) CheckProtobuf(message []byte) error {
	for l != nil && len(message) > 0 {
		number, wireType, size := protowire.ConsumeField(message)
		if size < 0 {
			return fmt.Errorf("read protobuf: %w", protowire.ParseError(size))
		}
		_, _, tagSize := protowire.ConsumeTag(message)
		value, _ := protowire.ConsumeBytes(message[tagSize:size]) // used only if it has that type
		message = message[size:]
		var err error
		switch i := slices.IndexFunc(l.fields, func(f field) bool { return f.number == number }); {
		case l.isQuantity && number == textNumber:
			err = CheckText(string(value))
		case i >= 0 && wireType != protowire.BytesType:
			err = fmt.Errorf("read protobuf: field %d has the wrong type", number)
		case i >= 0:
			err = l.fields[i].layout.CheckProtobuf(value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
