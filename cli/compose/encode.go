package compose

import (
	"encoding/base64"
	"maps"
	"math"
	"reflect"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// encode returns the fields that a struct of the Kubernetes API sets. The result is applied and
// hashed, so any difference in it changes the ownership of a field or restarts a service.
//
// It follows the JSON tags, but "omitempty" also omits a struct that sets nothing, such as status.
// A pointer sets its field even to an empty value.
func encode(value any) object {
	fields := object{}
	for field, v := range reflect.Indirect(reflect.ValueOf(value)).Fields() {
		name, options, _ := strings.Cut(field.Tag.Get("json"), ",")
		optional := strings.Contains(options, "omit")
		switch {
		case name == "": // inline
			maps.Copy(fields, encode(v.Interface()))
		case !optional || !isEmpty(v):
			fields[name] = encodeValue(v)
		}
	}

	// A variable has either a value, which may be empty, or a source.
	if variable, ok := value.(corev1.EnvVar); ok && variable.ValueFrom == nil {
		fields["value"] = variable.Value
	}
	return fields
}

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
		return encode(v.Interface())
	case reflect.Map:
		entries := object{}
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

// isEmpty reports whether v is zero, or consists only of empty maps and lists.
func isEmpty(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Map, reflect.Slice:
		return v.Len() == 0
	case reflect.Struct:
		for _, field := range v.Fields() {
			if !isEmpty(field) {
				return false
			}
		}
		return true
	}
	return v.IsZero()
}

// optional returns a pointer to value, or nil if value is empty. It is for the pointer fields that
// the converter sets only if the file does.
func optional[T any](value T) *T {
	if isEmpty(reflect.ValueOf(value)) {
		return nil
	}
	return &value
}

// toInt32 limits n to the range of an API field, so that a large number does not wrap around.
func toInt32[N ~int | ~int64 | ~uint32](n N) int32 {
	return int32(min(max(int64(n), math.MinInt32), math.MaxInt32))
}

// spelledAs starts the Format of a Quantity that keeps its spelling. A Quantity prints 1000m as 1
// and 1.5Gi as 1536Mi, which would change the hash of a Pod template. Format is its only exported
// field, and Quantity treats an unknown one as a decimal format.
const spelledAs = "spelled as "

// quantity returns a Quantity that is encoded as text. Call checkQuantity for a text from the file.
func quantity(text string) resource.Quantity {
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

// checkQuantity refuses a result of sizeToQuantity that is not a quantity.
func (c *converter) checkQuantity(at, size string) {
	if _, err := resource.ParseQuantity(size); size != "" && err != nil {
		c.refuse(at, "use a size such as 64m or 5g", "%s is not a size", quote(size))
	}
}
