// Package apifields converts the structs of the Kubernetes API to the fields that they set.
package apifields

import (
	"encoding/base64"
	"maps"
	"reflect"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// Encode returns the fields that a struct of the Kubernetes API sets. The result is applied and
// hashed, so any difference in it changes the ownership of a field or restarts a service.
//
// It follows the JSON tags, but "omitempty" also omits a struct that sets nothing, such as status.
// A pointer sets its field even to an empty value.
func Encode(value any) map[string]any {
	fields := map[string]any{}
	for field, v := range reflect.Indirect(reflect.ValueOf(value)).Fields() {
		name, options, _ := strings.Cut(field.Tag.Get("json"), ",")
		optional := strings.Contains(options, "omit")
		switch {
		case name == "": // inline
			maps.Copy(fields, Encode(v.Interface()))
		case !optional || !IsEmpty(v):
			fields[name] = encodeValue(v)
		}
	}

	// A variable has either a value, which may be empty, or a source.
	if variable, ok := value.(corev1.EnvVar); ok && variable.ValueFrom == nil {
		fields["value"] = variable.Value
	}
	return fields
}

// EncodeValue is like Encode for the value of one field.
func EncodeValue(value any) any { return encodeValue(reflect.ValueOf(value)) }

func encodeValue(v reflect.Value) any {
	switch value := v.Interface().(type) {
	case []byte:
		return base64.StdEncoding.EncodeToString(value)
	case resource.Quantity:
		return spelling(value)
	case intstr.IntOrString:
		if value.Type == intstr.String {
			return value.StrVal
		}
		return int(value.IntVal)
	}

	switch v.Kind() {
	case reflect.Pointer:
		if v.IsNil() {
			return nil
		}
		return encodeValue(v.Elem())
	case reflect.Struct:
		return Encode(v.Interface())
	case reflect.Map:
		entries := map[string]any{}
		for key, entry := range v.Seq2() {
			entries[key.String()] = encodeValue(entry)
		}
		return entries
	case reflect.Slice:
		items := []any{}
		for _, item := range v.Seq2() {
			items = append(items, encodeValue(item))
		}
		return items
	case reflect.String:
		return v.String()
	case reflect.Int32, reflect.Int64:
		return int(v.Int())
	}
	return v.Interface()
}

// IsEmpty reports whether v is zero, or consists only of empty maps and lists.
func IsEmpty(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Map, reflect.Slice:
		return v.Len() == 0
	case reflect.Struct:
		for _, field := range v.Fields() {
			if !IsEmpty(field) {
				return false
			}
		}
		return true
	}
	return v.IsZero()
}

// spelledAs starts the Format of a Quantity that keeps its spelling. A Quantity prints 1000m as 1
// and 1.5Gi as 1536Mi, which would change the hash of a Pod template. Format is its only exported
// field, and Quantity treats an unknown one as a decimal format.
const spelledAs = "spelled as "

// Quantity returns a Quantity that is encoded as text. It does not validate text.
func Quantity(text string) resource.Quantity {
	q, _ := resource.ParseQuantity(text)
	q.Format = resource.Format(spelledAs + text)
	return q
}

func spelling(q resource.Quantity) string {
	if text, ok := strings.CutPrefix(string(q.Format), spelledAs); ok {
		return text
	}
	return q.String()
}
