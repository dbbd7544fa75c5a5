package printer

import (
	"bytes"
	"fmt"
	"maps"

	"github.com/rogpeppe/go-internal/diff"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
)

// Diff returns a unified YAML diff between two versions of an object. oldObj is nil for a creation,
// and newObj for a deletion. Fields written by the cluster are omitted, and Secret values are
// replaced by their sizes.
func Diff(oldObj, newObj object.Object) (string, error) {
	before, err := userFields(oldObj)
	if err != nil {
		return "", err
	}
	after, err := userFields(newObj)
	if err != nil {
		return "", err
	}
	redactSecret(before, after, oldObj, newObj)
	a, err := diffText(before)
	if err != nil {
		return "", err
	}
	b, err := diffText(after)
	if err != nil || bytes.Equal(a, b) {
		return "", err
	}
	// Drop the leading "diff OLD NEW" line.
	_, unified, _ := bytes.Cut(diff.Diff(heading(oldObj, newObj), a, heading(newObj, oldObj), b), []byte("\n"))
	return string(unified), nil
}

// heading returns the label for one side of a diff.
func heading(obj, other object.Object) string {
	if obj == nil {
		return heading(other, nil) + " (does not exist)"
	}
	out := object.KindOf(obj).Singular + "/" + obj.GetName()
	if ns := obj.GetNamespace(); ns != "" && ns != object.DefaultNamespace {
		out += " in namespace " + ns
	}
	return out
}

// userFields returns the fields of an object that users can set.
func userFields(obj object.Object) (map[string]any, error) {
	if obj == nil {
		return nil, nil
	}
	enc, err := object.EncodePlaintext(obj)
	if err != nil {
		return nil, err
	}
	var body map[string]any
	if err := object.DecodeMap(enc.GetBody(), &body); err != nil {
		return nil, fmt.Errorf("decode %s: %w", object.KeyOf(obj), err)
	}
	delete(body, "status")
	meta, _ := body["metadata"].(map[string]any)
	for _, name := range []string{
		"uid", "resourceVersion", "generation", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "managedFields",
	} {
		delete(meta, name)
	}
	annotations, _ := meta["annotations"].(map[string]any)
	maps.DeleteFunc(annotations, func(key string, _ any) bool { return object.IsClusterAnnotation(key) })
	delete(annotations, corev1.LastAppliedConfigAnnotation) // on a Secret, it contains the values
	if len(annotations) == 0 {
		delete(meta, "annotations")
	}
	return body, nil
}

// redactSecret replaces a Secret's values with their sizes.
func redactSecret(before, after map[string]any, oldObj, newObj object.Object) {
	old, _ := oldObj.(*corev1.Secret)
	next, _ := newObj.(*corev1.Secret)
	size := func(s *corev1.Secret, body map[string]any, other *corev1.Secret) {
		if s == nil {
			return
		}
		data, _ := body["data"].(map[string]any)
		for key, value := range s.Data {
			placeholder := fmt.Sprintf("(%d bytes)", object.PlaintextSize(value))
			if other != nil {
				if prev, ok := other.Data[key]; ok && !bytes.Equal(prev, value) {
					placeholder = fmt.Sprintf("(changed, %d bytes)", object.PlaintextSize(value))
				}
			}
			data[key] = placeholder
		}
	}
	size(old, before, nil)
	size(next, after, old)
}

// diffText returns one side of a diff as YAML. It is empty if the object does not exist.
func diffText(body map[string]any) ([]byte, error) {
	if body == nil {
		return nil, nil
	}
	return asYAML(body)
}
