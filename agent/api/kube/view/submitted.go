package view

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	jsonpatch "github.com/evanphx/json-patch/v5"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/object"
)

// skein stores some defaults that Kubernetes does not have. For example, it copies a template's
// limits to its requests. Controllers compare what they read with what they wrote, so the view must
// omit such a value, but only if the client did not set it. object.AnnotationSubmitted therefore
// holds a JSON patch that reverts these defaults.

// maxSubmitted limits the size of the patch. The view of an object with a larger one shows skein's
// defaults.
const maxSubmitted = 32 << 10

type operation struct {
	Op    string `json:"op"`
	Path  string `json:"path"`
	Value any    `json:"value,omitzero"`
}

// recordSubmitted annotates stored with the patch that turns it into submitted.
func recordSubmitted(stored, submitted object.Object) error {
	if equal(stored, submitted) {
		return nil
	}
	from, err := runtime.DefaultUnstructuredConverter.ToUnstructured(stored)
	if err != nil {
		return fmt.Errorf("record submitted fields: %w", err)
	}
	to, err := runtime.DefaultUnstructuredConverter.ToUnstructured(submitted)
	if err != nil {
		return fmt.Errorf("record submitted fields: %w", err)
	}
	ops := diff(nil, "", from, to)
	patch, err := json.Marshal(ops)
	if err != nil {
		return fmt.Errorf("record submitted fields: %w", err)
	}
	if len(ops) > 0 && len(patch) <= maxSubmitted {
		stored.SetAnnotations(with(stored.GetAnnotations(), object.AnnotationSubmitted, string(patch)))
	}
	return nil
}

var pointerEscaper = strings.NewReplacer("~", "~0", "/", "~1")

// diff appends the operations that turn the JSON value from into to.
func diff(ops []operation, path string, from, to any) []operation {
	switch from := from.(type) {
	case map[string]any:
		to, ok := to.(map[string]any)
		if !ok {
			break
		}
		keys := maps.Clone(from)
		maps.Copy(keys, to)
		for _, key := range slices.Sorted(maps.Keys(keys)) {
			ops = diff(ops, path+"/"+pointerEscaper.Replace(key), from[key], to[key])
		}
		return ops
	case []any:
		to, ok := to.([]any)
		if !ok || len(from) != len(to) {
			break
		}
		for i := range from {
			ops = diff(ops, path+"/"+strconv.Itoa(i), from[i], to[i])
		}
		return ops
	}
	switch {
	case reflect.DeepEqual(from, to):
		return ops
	case to == nil:
		return append(ops, operation{Op: "remove", Path: path})
	case from == nil:
		return append(ops, operation{Op: "add", Path: path, Value: to})
	}
	return append(ops, operation{Op: "replace", Path: path, Value: to})
}

// asSubmitted removes the annotation from obj and returns the object that the client submitted.
func asSubmitted(obj object.Object) object.Object {
	patch, ok := obj.GetAnnotations()[object.AnnotationSubmitted]
	if !ok {
		return obj
	}
	delete(obj.GetAnnotations(), object.AnnotationSubmitted)
	return revertDefaults(obj, patch, "/")
}

// revertDefaults applies the operations of patch whose paths start with prefix. It returns obj
// itself unless skein's defaults turn the result back into obj. A patch can therefore never hide a
// value, even after another writer has changed the object.
func revertDefaults(obj object.Object, patch, prefix string) object.Object {
	ops, err := jsonpatch.DecodePatch([]byte(patch))
	if err != nil {
		return obj
	}
	ops = slices.DeleteFunc(ops, func(op jsonpatch.Operation) bool {
		path, err := op.Path()
		return err != nil || !strings.HasPrefix(path, prefix) || !slices.Contains([]string{"add", "remove", "replace"}, op.Kind())
	})
	body, err := json.Marshal(obj)
	if err != nil {
		return obj
	}
	reverted := object.KindOf(obj).New()
	if body, err = ops.Apply(body); err != nil || json.Unmarshal(body, reverted) != nil {
		return obj
	}
	again := clone(reverted)
	object.Default(again)
	if !equal(again, obj) {
		return obj
	}
	return reverted
}
