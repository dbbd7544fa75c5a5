package kube

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	kjson "sigs.k8s.io/json"

	"github.com/skein-dev/skein/agent/internal/nearest"
)

// suggestingSerializer adds the most similar field name to the errors for unknown fields.
type suggestingSerializer struct{ runtime.Serializer }

func (s suggestingSerializer) Decode(data []byte, defaults *schema.GroupVersionKind, into runtime.Object) (runtime.Object, *schema.GroupVersionKind, error) {
	obj, kind, err := s.Serializer.Decode(data, defaults, into)
	strict, ok := runtime.AsStrictDecodingError(err)
	if !ok || obj == nil {
		return obj, kind, err
	}
	all := slices.Clone(strict.Errors())
	for i, e := range all {
		var field kjson.FieldError
		if !errors.As(e, &field) {
			continue
		}
		if name := similarField(reflect.TypeOf(obj), field.FieldPath()); name != "" {
			all[i] = fmt.Errorf("%w; did you mean %s?", e, name)
		}
	}
	return obj, kind, runtime.NewStrictDecodingError(all)
}

// undeclaredField matches the error of server-side apply for an unknown field. A path looks like
// .spec.containers[name="web"].imag.
var undeclaredField = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\.(\S+): field not declared in schema`) })

// suggestDeclared adds the most similar field name of t to each such error in a message.
func suggestDeclared(t reflect.Type, message string) string {
	return undeclaredField().ReplaceAllStringFunc(message, func(match string) string {
		if name := similarField(t, undeclaredField().FindStringSubmatch(match)[1]); name != "" {
			return match + "; did you mean " + name + "?"
		}
		return match
	})
}

// similarField returns the field of t that resembles the first unknown name in a path such as
// "spec.containers[0].imag". It returns "" if there is none.
func similarField(t reflect.Type, path string) string {
	for name := range strings.SplitSeq(path, ".") {
		name, _, _ = strings.Cut(name, "[")
		fields := jsonFields(t)
		t = fields[name]
		if t == nil {
			return nearest.Name(name, slices.Sorted(maps.Keys(fields)))
		}
	}
	return ""
}

// jsonFields returns the types of the fields of a struct, or of a list's elements, by JSON name.
func jsonFields(t reflect.Type) map[string]reflect.Type {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct {
		return nil
	}
	out := map[string]reflect.Type{}
	for i := range t.NumField() {
		f := t.Field(i)
		switch name, _, _ := strings.Cut(f.Tag.Get("json"), ","); {
		case name == "" && f.Anonymous:
			maps.Copy(out, jsonFields(f.Type))
		case name != "" && name != "-":
			out[name] = f.Type
		}
	}
	return out
}
