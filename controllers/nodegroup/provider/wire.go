package provider

import (
	"bytes"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
)

// message is a message of protocol buffers as it is on the wire. The few that are spoken here
// are not worth generated code, which every peer would register at its start.
type message []byte

func (m message) withText(field protowire.Number, text string) message {
	return protowire.AppendString(protowire.AppendTag(m, field, protowire.BytesType), text)
}

func (m message) withNumber(field protowire.Number, n int32) message {
	return protowire.AppendVarint(protowire.AppendTag(m, field, protowire.VarintType), uint64(n))
}

func (m message) withMap(field protowire.Number, all map[string]string) message {
	for _, key := range slices.Sorted(maps.Keys(all)) {
		m = m.withText(field, string(message{}.withText(1, key).withText(2, all[key])))
	}
	return m
}

// scanFields calls f with each field and its encoded value, up to the first that is malformed.
func (m message) scanFields(f func(field int, t protowire.Type, value []byte)) error {
	for len(m) > 0 {
		field, t, n := protowire.ConsumeField(m)
		if n < 0 {
			return fmt.Errorf("decode message: %w", protowire.ParseError(n))
		}
		_, _, tag := protowire.ConsumeTag(m)
		f(int(field), t, m[tag:n])
		m = m[n:]
	}
	return nil
}

// readValues returns the values of a field that has strings or messages.
func (m message) readValues(field int) (values []message) {
	_ = m.scanFields(func(at int, t protowire.Type, value []byte) { // what is malformed is missing
		if at == field && t == protowire.BytesType {
			v, _ := protowire.ConsumeBytes(value)
			values = append(values, v)
		}
	})
	return values
}

// readLastValue returns the value of a field that has one string or message, empty if it is not set.
func (m message) readLastValue(field int) message {
	if all := m.readValues(field); len(all) > 0 {
		return all[len(all)-1]
	}
	return nil
}

// readNumber returns the value of an int32 or an enum.
func (m message) readNumber(field int) (n int32) {
	_ = m.scanFields(func(at int, t protowire.Type, value []byte) { // as above
		if at == field && t == protowire.VarintType {
			v, _ := protowire.ConsumeVarint(value)
			n = int32(v)
		}
	})
	return n
}

// wireCodec passes messages on as they are. It implements gRPC's encoding.Codec for *message.
type wireCodec struct{}

// Name implements encoding.Codec.
func (wireCodec) Name() string { return "proto" }

// Marshal implements encoding.Codec.
func (wireCodec) Marshal(v any) ([]byte, error) { return *v.(*message), nil }

// Unmarshal implements encoding.Codec. Half a list of machines is an error.
func (wireCodec) Unmarshal(data []byte, v any) error {
	*v.(*message) = bytes.Clone(data)
	return message(data).scanFields(func(int, protowire.Type, []byte) {})
}
