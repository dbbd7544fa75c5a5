package printer

import (
	"bytes"
	"fmt"
	"maps"

	"github.com/rogpeppe/go-internal/diff"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
)

// Diff returns as a unified diff of YAML what becomes of an object: was is nil for
// one that is made, is for one that goes. What the cluster writes is left out, and
// of a Secret's values the size alone is told.
func Diff(was, is object.Object) (string, error) {
	before, err := wanted(was)
	if err != nil {
		return "", err
	}
	after, err := wanted(is)
	if err != nil {
		return "", err
	}
	hide(before, after, was, is)
	a, err := diffText(before)
	if err != nil {
		return "", err
	}
	b, err := diffText(after)
	if err != nil || bytes.Equal(a, b) {
		return "", err
	}
	// Drop the leading "diff OLD NEW" line.
	_, unified, _ := bytes.Cut(diff.Diff(heading(was, is), a, heading(is, was), b), []byte("\n"))
	return string(unified), nil
}

// heading names one side of a diff.
func heading(obj, other object.Object) string {
	if obj == nil {
		return heading(other, nil) + " (not there)"
	}
	out := object.KindOf(obj).Singular + "/" + obj.GetName()
	if ns := obj.GetNamespace(); ns != "" && ns != object.DefaultNamespace {
		out += " in namespace " + ns
	}
	return out
}

// wanted is what of an object people write.
func wanted(obj object.Object) (map[string]any, error) {
	if obj == nil {
		return nil, nil
	}
	enc, err := object.EncodeClear(obj)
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
		"uid", "resourceVersion", "generation", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "ownerReferences", "managedFields",
	} {
		delete(meta, name)
	}
	notes, _ := meta["annotations"].(map[string]any)
	maps.DeleteFunc(notes, func(key string, _ any) bool { return object.IsClusterAnnotation(key) })
	if len(notes) == 0 {
		delete(meta, "annotations")
	}
	return body, nil
}

// hide puts sizes in the place of a Secret's values.
func hide(before, after map[string]any, was, is object.Object) {
	old, _ := was.(*corev1.Secret)
	next, _ := is.(*corev1.Secret)
	size := func(s *corev1.Secret, body map[string]any, other *corev1.Secret) {
		if s == nil {
			return
		}
		data, _ := body["data"].(map[string]any)
		for key, value := range s.Data {
			said := fmt.Sprintf("(%d bytes)", object.ClearSize(value))
			if other != nil {
				if had, there := other.Data[key]; there && !bytes.Equal(had, value) {
					said = fmt.Sprintf("(changed, %d bytes)", object.ClearSize(value))
				}
			}
			data[key] = said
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
