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

// MergePatch is a [Patch] by a JSON merge patch (RFC 7386).
func MergePatch(row *state.Row, patch []byte) (object.Object, string, error) {
	out, err := Patch(row, &skeinv1.PatchRequest{MergePatch: patch})
	if err != nil {
		return nil, "", err
	}
	return out.Object, out.Action, nil
}

// A Patched is what a change makes of one object.
type Patched struct {
	Object object.Object
	Asked  object.Object // as Object, without what the cluster filled in; nil: Object is all asked for
	Action string        // Configured or Unchanged
}

// Patch returns what the object in a row becomes by the patch that a request holds.
// The result is checked as strictly as
// a manifest. A patch may change what people write: spec, labels and annotations,
// and nothing that the cluster does.
func Patch(row *state.Row, req *skeinv1.PatchRequest) (*Patched, error) {
	kind, ok := object.KindsByName[row.Key.Kind]
	if !ok || object.Schemas()[row.Key.Kind] == nil {
		return nil, &Error{Object: row.Key.String(), Msg: "cannot be changed"}
	}
	old, err := object.DecodeAny(row)
	if err != nil {
		return nil, err
	}
	object.Default(old) // a default that came later is no change
	p := patcher{kind: kind, row: row}
	next, err := p.patched(req)
	if err != nil {
		return nil, err
	}
	out := &Patched{Object: next}
	if len(p.List) == 0 {
		next.SetResourceVersion(old.GetResourceVersion())
		next.SetManagedFields(old.GetManagedFields())
		if service, ok := next.(*corev1.Service); ok {
			networking.DropService(service, old.(*corev1.Service))
		}
		if _, secret := next.(*corev1.Secret); !secret { // its stringData becomes data
			out.Asked = clone(next)
		}
		object.Default(next)
		if p.containersKnown(next, old); len(p.List) == 0 {
			object.ValidateUpdate(next, old, &p.Problems)
			object.Validate(next, &p.Problems)
			p.annotationsKept(next, old)
		}
	}
	if len(p.List) > 0 {
		return nil, join(place(req.GetEdit().GetFilename(), title(old), 1, p.lines, p.List))
	}
	out.Action, err = settle(next, old)
	return out, err
}

// containersKnown refuses a container that a patch would add without an image: its name is
// that of no container that there is.
func (p *patcher) containersKnown(next, old object.Object) {
	is, _ := object.PodTemplateOf(next)
	was, makes := object.PodTemplateOf(old)
	if !makes {
		return
	}
	for name, lists := range map[string][2][]corev1.Container{
		"containers":     {was.Spec.Containers, is.Spec.Containers},
		"initContainers": {was.Spec.InitContainers, is.Spec.InitContainers},
	} {
		var names []string
		for i := range lists[0] {
			names = append(names, lists[0][i].Name)
		}
		for i, c := range lists[1] {
			if c.Image == "" && c.Name != "" && !slices.Contains(names, c.Name) {
				p.Hint(schema.Indexed(schema.Dotted(schema.Dotted(is.Path, "spec"), name), i), "a new one needs an image",
					"there is no container %s, but %s", strconv.Quote(schema.Clip(c.Name)), cmp.Or(strings.Join(names, ", "), "none"))
			}
		}
	}
}

// A patcher changes the object in a row.
type patcher struct {
	schema.Problems
	kind  *object.Kind
	row   *state.Row
	lines map[string]int // of every path that an edited text gives
}

// patched reads the row with the patch merged into it.
func (p *patcher) patched(req *skeinv1.PatchRequest) (object.Object, error) {
	var have map[string]any
	if err := object.DecodeMap(p.row.Body, &have); err != nil {
		return nil, fmt.Errorf("patch %s: %w", p.row.Key, err)
	}
	if meta, ok := have["metadata"].(map[string]any); ok {
		delete(meta, "managedFields") // no patch touches it, and it counts towards no limit
	}
	merged, err := p.merged(have, req)
	if err != nil || len(p.List) > 0 {
		return nil, err
	}
	p.kept(p.kind, have, merged)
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
	next := p.kind.New()
	if len(p.List) == 0 {
		if err := json.Unmarshal(r.out, next); err != nil {
			return nil, fmt.Errorf("patch %s: %w", p.row.Key, err)
		}
	}
	return next, nil
}

// merged is what a patch, of whichever sort, makes of an object. It changes neither.
func (p *patcher) merged(have map[string]any, req *skeinv1.PatchRequest) (map[string]any, error) {
	switch {
	case len(req.GetStrategicPatch()) > 0:
		patch, err := p.json(req.GetStrategicPatch(), mapping, "one object as a strategic merge patch")
		if err != nil {
			return nil, err
		}
		return p.strategic(have, patch)
	case len(req.GetJsonPatch()) > 0:
		patch, err := p.json(req.GetJsonPatch(), list, "a list of operations as a JSON patch")
		if err != nil {
			return nil, err
		}
		return p.operations(have, patch)
	case req.GetEdit() != nil:
		patch, err := p.edited(req.GetEdit())
		if err != nil || len(p.List) > 0 {
			return nil, err
		}
		return p.strategic(have, patch)
	}
	patch, err := p.json(req.GetMergePatch(), mapping, "one JSON object as a merge patch")
	if err != nil {
		return nil, err
	}
	return p.mergeWith(have, patch, jsonpatch.MergePatch)
}

// precondition takes the resourceVersion out of a patch and checks it.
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
		return &Error{Object: row.Key.String(), Path: "metadata.resourceVersion", Msg: fmt.Sprintf("%q is no version of this cluster", schema.Clip(text))}
	}
	if want != row.Version {
		return &state.ConflictError{Key: row.Key, Have: row.Version, Want: want}
	}
	return nil
}

// kept refuses a patch of what a patch may not touch.
func (p *patcher) kept(kind *object.Kind, have, merged map[string]any) {
	if _, ok := merged["metadata"].(map[string]any); !ok {
		p.Add("metadata", "cannot be removed")
		return
	}
	for _, path := range []string{"apiVersion", "kind", "metadata.name", "metadata.namespace"} {
		if object.TextAt(have, path) != object.TextAt(merged, path) {
			p.Add(path, "cannot be changed")
		}
	}
	p.same("", object.Schemas()[kind.Name], have, merged)
}

// same tells which of the fields that the cluster writes differ.
func (p *patcher) same(path string, f *schema.Field, was, is map[string]any) {
	for _, name := range slices.Sorted(maps.Keys(f.Children)) {
		child, at := f.Children[name], schema.Dotted(path, name)
		switch child.Verdict {
		case schema.ClusterSet:
			if !reflect.DeepEqual(was[name], is[name]) {
				p.Add(at, "cannot be changed: the cluster writes it")
			}
		case schema.Nested:
			a, _ := was[name].(map[string]any)
			b, there := is[name].(map[string]any)
			if a != nil && !there {
				continue // a person has removed all of it
			}
			p.same(at, child, a, b)
		}
	}
}

// annotationsKept refuses a patch of the annotations that the cluster writes.
func (p *patcher) annotationsKept(next, old object.Object) {
	is, was := next.GetAnnotations(), old.GetAnnotations()
	union := maps.Clone(was)
	if union == nil {
		union = make(map[string]string)
	}
	maps.Copy(union, is)
	for _, key := range slices.Sorted(maps.Keys(union)) {
		if object.IsClusterAnnotation(key) && is[key] != was[key] {
			p.Add(schema.Keyed("metadata.annotations", key), "cannot be changed: the cluster writes it")
		}
	}
}
