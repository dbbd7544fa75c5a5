package manifest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	jsonpatch "github.com/evanphx/json-patch/v5"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Patched is the result of patching an object.
type Patched struct {
	Object    object.Object
	Requested object.Object // Object before defaulting; nil means the same as Object
	Action    string        // Configured or Unchanged
	Warnings  []string      // about the ignored fields that the patch adds
}

// Patch applies the patch in req to the object in row. The result is validated as strictly as a
// manifest. A patch may change the spec, labels and annotations, but not fields that the cluster
// sets.
func Patch(row *state.Row, req *skeinv1.PatchRequest) (*Patched, error) {
	kind, ok := object.KindsByName[row.Key.Kind]
	if !ok || object.Schemas()[row.Key.Kind] == nil {
		return nil, &Error{Object: row.Key.String(), Msg: "cannot be changed"}
	}
	old, err := object.DecodeAny(row)
	if err != nil {
		return nil, err
	}
	object.Default(old) // a newly introduced default is not a change
	p := patcher{kind: kind, row: row}
	next, err := p.decodePatched(req)
	if err != nil {
		return nil, err
	}
	out := &Patched{Object: next, Warnings: Warnings([]Manifest{{Object: old, warnings: p.warnings}})}
	if len(p.List) == 0 {
		next.SetResourceVersion(old.GetResourceVersion())
		next.SetManagedFields(old.GetManagedFields())
		if service, ok := next.(*corev1.Service); ok {
			networking.DropService(service, old.(*corev1.Service))
		}
		if _, secret := next.(*corev1.Secret); !secret { // defaulting moves stringData to data
			out.Requested = clone(next)
		}
		object.Default(next)
		p.checkContainerNames(next, old)
		if len(p.List) == 0 {
			object.ValidateUpdate(next, old, &p.Problems)
			object.Validate(next, &p.Problems)
			p.checkClusterAnnotations(next, old)
		}
	}
	if len(p.List) > 0 {
		return nil, join(locateProblems(req.GetEdit().GetFilename(), title(old), 1, p.lines, p.List))
	}
	p.endSleep(next, req)
	out.Action, err = finishUpdate(next, old)
	return out, err
}

// checkContainerNames rejects a patch that would add a container without an image. Such a patch
// refers to a container name that does not exist.
func (p *patcher) checkContainerNames(next, old object.Object) {
	after, _ := object.PodTemplateOf(next)
	before, hasTemplate := object.PodTemplateOf(old)
	if !hasTemplate {
		return
	}
	for name, lists := range map[string][2][]corev1.Container{
		"containers":     {before.Spec.Containers, after.Spec.Containers},
		"initContainers": {before.Spec.InitContainers, after.Spec.InitContainers},
	} {
		var names []string
		for i := range lists[0] {
			names = append(names, lists[0][i].Name)
		}
		for i, c := range lists[1] {
			if c.Image == "" && c.Name != "" && !slices.Contains(names, c.Name) {
				p.Hint(schema.Indexed(schema.Dotted(schema.Dotted(after.Path, "spec"), name), i), "check the container name, or set an image to add a new container",
					"container %s not found; existing containers: %s", strconv.Quote(schema.Clip(c.Name)), cmp.Or(strings.Join(names, ", "), "none"))
			}
		}
	}
}

// A patcher applies a patch to the object in a row.
type patcher struct {
	schema.Problems
	kind  *object.Kind // nil for an untyped object
	row   *state.Row
	lines map[string]int // line of each path in the edited text

	warnings []schema.Problem
}

// decodePatched applies the patch and decodes the result.
func (p *patcher) decodePatched(req *skeinv1.PatchRequest) (object.Object, error) {
	var current map[string]any
	if err := object.DecodeMap(p.row.Body, &current); err != nil {
		return nil, fmt.Errorf("patch %s: %w", p.row.Key, err)
	}
	if meta, ok := current["metadata"].(map[string]any); ok {
		delete(meta, "managedFields") // cannot be patched and does not count toward limits
	}
	merged, err := p.apply(current, req)
	if err != nil || len(p.List) > 0 {
		return nil, err
	}
	p.checkImmutable(p.kind, current, merged)
	if len(p.List) > 0 {
		return nil, nil
	}
	body, err := json.Marshal(merged)
	if err != nil {
		return nil, fmt.Errorf("patch %s: %w", p.row.Key, err)
	}
	docs, err := readJSON(body)
	if err != nil {
		return nil, textError("", err)
	}
	r := decoder{stored: true}
	r.read(p.kind, docs[0])
	p.List = append(p.List, r.Problems.List...)
	p.warnings = p.newWarnings(r.warnings)
	next := p.kind.New()
	if len(p.List) == 0 {
		if err := json.Unmarshal(r.out, next); err != nil {
			return nil, fmt.Errorf("patch %s: %w", p.row.Key, err)
		}
	}
	return next, nil
}

// newWarnings removes the warnings that also apply to the object before the patch.
func (p *patcher) newWarnings(all []schema.Problem) []schema.Problem {
	if len(all) == 0 {
		return nil
	}
	before := decoder{stored: true}
	if docs, err := readJSON(p.row.Body); err == nil { // otherwise every warning is reported
		before.read(p.kind, docs[0])
	}
	return slices.DeleteFunc(all, func(w schema.Problem) bool { return slices.Contains(before.warnings, w) })
}

// apply returns the result of applying a patch of any type to current. It modifies neither current
// nor the patch.
func (p *patcher) apply(current map[string]any, req *skeinv1.PatchRequest) (map[string]any, error) {
	switch {
	case len(req.GetStrategicPatch()) > 0:
		patch, err := p.json(req.GetStrategicPatch(), mapping, "a single object as a strategic merge patch")
		if err != nil {
			return nil, err
		}
		return p.strategic(current, patch)
	case len(req.GetJsonPatch()) > 0:
		patch, err := p.json(req.GetJsonPatch(), list, "a list of operations as a JSON patch")
		if err != nil {
			return nil, err
		}
		return p.applyJSONPatch(current, patch)
	case req.GetEdit() != nil:
		patch, err := p.editPatch(req.GetEdit())
		if err != nil || len(p.List) > 0 {
			return nil, err
		}
		return p.strategic(current, patch)
	}
	patch, err := p.json(req.GetMergePatch(), mapping, "a single JSON object as a merge patch")
	if err != nil {
		return nil, err
	}
	return p.mergeWith(current, patch, jsonpatch.MergePatch)
}

// precondition removes the resourceVersion from patch, and returns an error if it differs from the
// version of row.
func precondition(row *state.Row, patch map[string]any) error {
	meta, ok := patch["metadata"].(map[string]any)
	if !ok {
		return nil
	}
	text, given := meta["resourceVersion"].(string)
	delete(meta, "resourceVersion")
	if !given || text == "" {
		return nil
	}
	want, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return &Error{Object: row.Key.String(), Path: "metadata.resourceVersion", Msg: fmt.Sprintf("%q is not a valid resourceVersion for this cluster", schema.Clip(text))}
	}
	if want != row.Version {
		return &state.ConflictError{Key: row.Key, Have: row.Version, Want: want}
	}
	return nil
}

// checkImmutable rejects changes to fields that a patch may not modify.
func (p *patcher) checkImmutable(kind *object.Kind, current, merged map[string]any) {
	if _, ok := merged["metadata"].(map[string]any); !ok {
		p.Add("metadata", "cannot be removed")
		return
	}
	for _, path := range []string{"apiVersion", "kind", "metadata.name", "metadata.namespace"} {
		if object.TextAt(current, path) != object.TextAt(merged, path) {
			p.Add(path, "cannot be changed")
		}
	}
	p.checkClusterFields("", object.Schemas()[kind.Name], current, merged)
}

// checkClusterFields rejects changes to fields that the cluster sets.
func (p *patcher) checkClusterFields(path string, f *schema.Field, before, after map[string]any) {
	for _, name := range slices.Sorted(maps.Keys(f.Children)) {
		child := f.Children[name]
		at := schema.Dotted(path, name)
		switch child.Verdict {
		case schema.ClusterSet:
			if !reflect.DeepEqual(before[name], after[name]) {
				p.Add(at, "cannot be changed: it is set by the cluster")
			}
		case schema.Nested:
			a, _ := before[name].(map[string]any)
			b, exists := after[name].(map[string]any)
			if a != nil && !exists {
				continue // the user removed the whole parent
			}
			p.checkClusterFields(at, child, a, b)
		}
	}
}

// checkClusterAnnotations rejects changes to annotations that the cluster sets.
func (p *patcher) checkClusterAnnotations(next, old object.Object) {
	after := next.GetAnnotations()
	before := old.GetAnnotations()
	union := maps.Clone(before)
	if union == nil {
		union = make(map[string]string)
	}
	maps.Copy(union, after)
	for _, key := range slices.Sorted(maps.Keys(union)) {
		if object.IsClusterAnnotation(key) && after[key] != before[key] {
			p.Add(schema.Keyed("metadata.annotations", key), "cannot be changed: it is set by the cluster")
		}
	}
}
