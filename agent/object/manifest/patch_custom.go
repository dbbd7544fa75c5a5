package manifest

import (
	"encoding/json"

	jsonpatch "github.com/evanphx/json-patch/v5"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	kubejson "k8s.io/apimachinery/pkg/util/json"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A PatchedUntyped is a custom object or a definition after a patch. It has not been validated.
type PatchedUntyped struct {
	Object *unstructured.Unstructured

	file, title string
	lines       map[string]int
}

// RejectAll returns an error that locates the problems in the edited text, if there is one.
func (u *PatchedUntyped) RejectAll(list []schema.Problem) error {
	return join(locateProblems(u.file, u.title, 1, u.lines, list))
}

// PatchUntyped is like [Patch] for live, which is the custom object or the definition in row. Such
// objects have no merge keys, so a strategic merge patch is applied as a merge patch.
func PatchUntyped(row *state.Row, live *unstructured.Unstructured, req *skeinv1.PatchRequest) (*PatchedUntyped, error) {
	current := live.DeepCopy()
	current.SetManagedFields(nil)
	current.SetResourceVersion("")
	p := patcher{row: row}
	merged, err := p.apply(current.Object, req)
	if err != nil {
		return nil, err
	}
	out := &PatchedUntyped{
		Object: &unstructured.Unstructured{}, file: req.GetEdit().GetFilename(), lines: p.lines,
		title: namedTitle(QualifiedName(live.GroupVersionKind().GroupKind()), live.GetName()),
	}
	if len(p.List) == 0 {
		if err := reencode(merged, &out.Object.Object); err != nil { // merged holds json.Number values
			return nil, p.patchError(err)
		}
		p.checkImmutable(object.KindsByName[object.KindConfigMap], current.Object, out.Object.Object) // all kinds have the same rules for metadata
		p.checkClusterAnnotations(out.Object, current)
	}
	if len(p.List) > 0 {
		return nil, out.RejectAll(p.List)
	}
	out.Object.SetManagedFields(live.GetManagedFields())
	out.Object.SetResourceVersion(live.GetResourceVersion())
	return out, nil
}

func reencode(from any, to *map[string]any) error {
	body, err := json.Marshal(from)
	if err != nil {
		return err
	}
	return kubejson.Unmarshal(body, to)
}

// untypedJSON returns a patch for an untyped object as JSON.
func (p *patcher) untypedJSON(doc *value) ([]byte, error) {
	d := decoder{lines: map[string]int{}}
	patch := d.plain(doc, "", maxLocatedDepth)
	if len(d.List) > 0 {
		return nil, &Error{Object: p.row.Key.String(), Msg: d.List[0].Msg}
	}
	return json.Marshal(patch)
}

// untypedEditPatch returns the merge patch between the two documents of an edit.
func (p *patcher) untypedEditPatch(docs [2]*value) ([]byte, error) {
	var sides [2][]byte
	for i, doc := range docs {
		d := decoder{lines: map[string]int{}}
		body, err := json.Marshal(d.untyped(doc, &object.Custom{}))
		if err != nil {
			return nil, p.patchError(err)
		}
		sides[i] = body
		p.lines = d.lines
		p.List = d.List
	}
	patch, err := jsonpatch.CreateMergePatch(sides[0], sides[1])
	if err != nil {
		return nil, p.patchError(err)
	}
	return patch, nil
}
