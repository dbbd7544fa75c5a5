// Package wire passes a value to another process of the same program. The value arrives as it would
// by encoding/json, which analyses every type that a value could hold before it decodes the first:
// that is a tenth of the CPU time of "runc init". Here a field is known by its index, and only those
// that are set are looked at. Nothing may be stored in this format.
//
// It is compiled into runc's module: see ../../serve.go.
package wire

import (
	"encoding"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
)

// Append appends the encoding of what the pointer p points to. It returns errors.ErrUnsupported
// for a value that takes encoding/json: one with an interface, a float or a marshaler that is set.
func Append(b []byte, p any) ([]byte, error) {
	e := encoder{out: b}
	e.value(reflect.ValueOf(p).Elem())
	return e.out, e.err
}

type encoder struct {
	out []byte
	err error
}

func (e *encoder) number(n uint64) { e.out = binary.AppendUvarint(e.out, n) }

func (e *encoder) flag(set bool) bool {
	if e.number(0); set {
		e.out[len(e.out)-1] = 1
	}
	return set
}

func (e *encoder) value(v reflect.Value) {
	kind := v.Kind()
	if marshals(v.Type()) && (kind != reflect.Map || v.Len() > 0) {
		kind = reflect.Invalid
	}
	switch {
	case kind == reflect.Invalid:
		e.err = fmt.Errorf("%w: %s has a marshaler", errors.ErrUnsupported, v.Type())
	case kind == reflect.Bool:
		e.flag(v.Bool())
	case v.CanInt():
		e.number(uint64(v.Int())) //nolint:gosec // the bits are kept
	case v.CanUint():
		e.number(v.Uint())
	case kind == reflect.String:
		e.number(uint64(len(v.String())))
		e.out = append(e.out, v.String()...)
	case kind == reflect.Struct:
		e.fields(v)
	case kind == reflect.Array:
		e.elements(v)
	case kind == reflect.Pointer, kind == reflect.Slice, kind == reflect.Map:
		if e.flag(!v.IsNil()) {
			e.content(v)
		}
	default:
		e.err = fmt.Errorf("%w: %s", errors.ErrUnsupported, v.Type())
	}
}

// content writes what a pointer, a slice or a map holds.
func (e *encoder) content(v reflect.Value) {
	if v.Kind() == reflect.Pointer {
		e.value(v.Elem())
		return
	}
	e.number(uint64(v.Len())) //nolint:gosec // a length
	switch {
	case v.Kind() == reflect.Map:
		for key, value := range v.Seq2() {
			e.value(key)
			e.value(value)
		}
	case v.Type().Elem().Kind() == reflect.Uint8:
		e.out = append(e.out, v.Bytes()...)
	default:
		e.elements(v)
	}
}

func (e *encoder) elements(v reflect.Value) {
	for i := range v.Len() {
		e.value(v.Index(i))
	}
}

// fields writes each field that is set after its index plus one, and a zero at the end.
func (e *encoder) fields(v reflect.Value) {
	for i := range v.NumField() {
		value := v.Field(i)
		if value.IsZero() {
			continue
		}
		field := v.Type().Field(i)
		tag := field.Tag.Get("json")
		empty := (value.Kind() == reflect.Slice || value.Kind() == reflect.Map) && value.Len() == 0
		switch {
		case tag == "-", empty && strings.Contains(tag, ",omitempty"):
		case field.IsExported():
			e.number(uint64(i) + 1)
			e.value(value)
		case field.Anonymous:
			e.err = fmt.Errorf("%w: %s embeds %s", errors.ErrUnsupported, v.Type(), field.Type)
		}
	}
	e.number(0)
}

func marshals(t reflect.Type) bool {
	if t.PkgPath() == "" { // it has no name, or is built in
		return false
	}
	t = reflect.PointerTo(t)
	return t.Implements(reflect.TypeFor[json.Marshaler]()) || t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

// ErrMalformed is the error for bytes that Append has not made of that type.
var ErrMalformed = errors.New("malformed encoding")

// Decode sets the zero value that p points to. It keeps no reference to b.
func Decode(b []byte, p any) error {
	d := decoder{in: b}
	if d.value(reflect.ValueOf(p).Elem()); d.bad || len(d.in) > 0 {
		return ErrMalformed
	}
	return nil
}

// A decoder reads zeros once its input is bad.
type decoder struct {
	in  []byte
	bad bool
}

func (d *decoder) fail() { d.in, d.bad = nil, true }

func (d *decoder) number() uint64 {
	n, size := binary.Uvarint(d.in)
	if size <= 0 {
		d.fail()
		return 0
	}
	d.in = d.in[size:]
	return n
}

// length reads how many elements follow, each of which takes a byte at least.
func (d *decoder) length() int {
	n := d.number()
	if n > uint64(len(d.in)) {
		d.fail()
		return 0
	}
	return int(n) //nolint:gosec // no more than a length
}

func (d *decoder) take(n int) (b []byte) {
	b, d.in = d.in[:n], d.in[n:]
	return b
}

func (d *decoder) value(v reflect.Value) {
	switch kind := v.Kind(); {
	case !v.CanSet():
		d.fail()
	case kind == reflect.Bool:
		v.SetBool(d.number() != 0)
	case v.CanInt():
		v.SetInt(int64(d.number())) //nolint:gosec // the bits are kept
	case v.CanUint():
		v.SetUint(d.number())
	case kind == reflect.String:
		v.SetString(string(d.take(d.length())))
	case kind == reflect.Struct:
		for n := d.number(); n > 0; n = d.number() {
			if n > uint64(v.NumField()) { //nolint:gosec // a count
				d.fail()
				return
			}
			d.value(v.Field(int(n) - 1)) //nolint:gosec // an index
		}
	case kind == reflect.Array:
		d.elements(v)
	case kind == reflect.Pointer, kind == reflect.Slice, kind == reflect.Map:
		if d.number() != 0 {
			d.content(v)
		}
	default:
		d.fail()
	}
}

// content makes a pointer, a slice or a map, and reads what it holds.
func (d *decoder) content(v reflect.Value) {
	t := v.Type()
	if t.Kind() == reflect.Pointer {
		v.Set(reflect.New(t.Elem()))
		d.value(v.Elem())
		return
	}
	n := d.length()
	if t.Kind() == reflect.Map {
		v.Set(reflect.MakeMap(t))
		for range n {
			key, value := reflect.New(t.Key()).Elem(), reflect.New(t.Elem()).Elem()
			d.value(key)
			d.value(value)
			v.SetMapIndex(key, value)
		}
		return
	}
	v.Set(reflect.MakeSlice(t, n, n))
	if t.Elem().Kind() == reflect.Uint8 {
		copy(v.Bytes(), d.take(n))
	} else {
		d.elements(v)
	}
}

func (d *decoder) elements(v reflect.Value) {
	for i := range v.Len() {
		d.value(v.Index(i))
	}
}
