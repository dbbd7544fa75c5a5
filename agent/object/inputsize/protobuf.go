package inputsize

import (
	"reflect"
	"strconv"
	"strings"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
)

// Protobuf measures an encoded message that will be decoded into a struct of type t. The encoding
// alone does not distinguish messages from strings, so Protobuf reads the struct tags that both
// Kubernetes and protoc-gen-go write. The error reports a malformed message.
func Protobuf(data []byte, t reflect.Type) (Size, error) {
	var s Size
	err := s.message(Position{}, data, t)
	return s, err
}

type protoField struct {
	name     string
	repeated bool
	element  reflect.Type // not a pointer; a struct of the key and the value for a map
}

var protoFields sync.Map // by struct type

func fieldsOf(t reflect.Type) map[protowire.Number]protoField {
	if known, ok := protoFields.Load(t); ok {
		return known.(map[protowire.Number]protoField)
	}
	fields := map[protowire.Number]protoField{}
	for f := range t.Fields() {
		tag := strings.Split(f.Tag.Get("protobuf"), ",")
		if len(tag) < 2 {
			continue
		}
		number, err := strconv.ParseInt(tag[1], 10, 32)
		if err != nil {
			continue
		}
		field := protoField{name: f.Name, element: f.Type}
		if f.Type.Kind() == reflect.Map {
			field.element = reflect.StructOf([]reflect.StructField{
				{Name: "Key", Type: f.Type.Key(), Tag: `protobuf:"bytes,1"`},
				{Name: "Value", Type: f.Type.Elem(), Tag: `protobuf:"bytes,2"`},
			})
		} else {
			field.repeated = isList(f.Type)
			if field.repeated {
				field.element = f.Type.Elem()
			}
		}
		if field.element.Kind() == reflect.Pointer {
			field.element = field.element.Elem()
		}
		fields[protowire.Number(number)] = field
	}
	protoFields.Store(t, fields)
	return fields
}

func isList(t reflect.Type) bool {
	return t.Kind() == reflect.Slice && t.Elem().Kind() != reflect.Uint8
}

func (s *Size) message(at Position, data []byte, t reflect.Type) error {
	// Kubernetes encodes a named list type as a message with one repeated field.
	if isList(t) {
		t = reflect.StructOf([]reflect.StructField{{Name: "Items", Type: t, Tag: `protobuf:"bytes,1"`}})
	}
	fields := fieldsOf(t)
	s.Mapping(at)
	for len(data) > 0 && s.Depth <= MaxDepth && s.Values <= MaxValues {
		number, wire, n := protowire.ConsumeField(data)
		if n < 0 {
			return protowire.ParseError(n)
		}
		_, _, tagLength := protowire.ConsumeTag(data)
		value := data[tagLength:n]
		data = data[n:]
		field, known := fields[number]
		if wire == protowire.BytesType {
			value, _ = protowire.ConsumeBytes(value)
		}
		// Kubernetes encodes empty fields too, but JSON omits them.
		if !known || !field.repeated && (len(value) == 0 || len(value) == 1 && value[0] == 0) {
			continue
		}
		child := at.Field(field.name)
		if field.repeated {
			child = at.Item()
		}
		switch kind := field.element.Kind(); {
		case wire != protowire.BytesType:
			s.Scalar(child, "0")
		case kind == reflect.Struct || isList(field.element):
			if err := s.message(child, value, field.element); err != nil {
				return err
			}
		case kind == reflect.Slice && field.name == "Raw": // managed fields and defaults are JSON
			s.json(child, value)
		case kind == reflect.Slice:
			s.add(child, len(value))
		case kind == reflect.String:
			s.Scalar(child, string(value))
		default: // packed numbers
			s.add(child, len(value))
			s.Values += len(value)
		}
	}
	return nil
}
