package manifest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strconv"

	jsonpatch "github.com/evanphx/json-patch/v5"
	"k8s.io/apimachinery/pkg/util/strategicpatch"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/inputsize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// maxOperations limits the length of a JSON patch, as in Kubernetes.
const maxOperations = 10_000

// json parses a JSON or YAML patch and returns it as JSON.
func (p *patcher) json(patch []byte, want shape, desc string) ([]byte, error) {
	docs, err := readUnique(patch)
	if err != nil {
		return nil, textError("", err)
	}
	if len(patch) > maxDocument || len(docs) != 1 || docs[0].shape != want {
		return nil, &Error{Object: p.row.Key.String(), Msg: "expected " + desc}
	}
	if p.kind == nil {
		return p.untypedJSON(docs[0])
	}
	coerce(docs[0], p.kind.Type)
	var r decoder
	r.copy(docs[0])
	if !json.Valid(r.out) { // YAML has more number formats
		return nil, &Error{Object: p.row.Key.String(), Msg: "the patch contains a number that is not valid JSON; use decimal notation"}
	}
	return r.out, nil
}

// strategic applies a strategic merge patch, which merges keyed lists item by item.
func (p *patcher) strategic(current map[string]any, patch []byte) (map[string]any, error) {
	if p.kind == nil {
		return p.mergeWith(current, patch, jsonpatch.MergePatch)
	}
	return p.mergeWith(current, patch, func(body, patch []byte) ([]byte, error) {
		return strategicpatch.StrategicMergePatch(body, patch, p.zeroObject())
	})
}

// mergeWith checks the resourceVersion in a patch, and then calls merge to apply the rest of the
// patch.
func (p *patcher) mergeWith(current map[string]any, patch []byte, merge func(body, patch []byte) ([]byte, error)) (map[string]any, error) {
	var want map[string]any
	if err := object.DecodeMap(patch, &want); err != nil {
		return nil, fmt.Errorf("patch %s: %w", p.row.Key, err)
	}
	if err := precondition(p.row, want); err != nil {
		return nil, err
	}
	patch, err := json.Marshal(want)
	if err != nil {
		return nil, fmt.Errorf("patch %s: %w", p.row.Key, err)
	}
	return p.transform(current, func(body []byte) ([]byte, error) { return merge(body, patch) })
}

// applyJSONPatch applies a JSON patch. Its test operations may refer to the resourceVersion.
func (p *patcher) applyJSONPatch(current map[string]any, text []byte) (map[string]any, error) {
	if _, err := inputsize.JSONPatch(text); err != nil {
		return nil, p.patchError(err)
	}
	patch, err := jsonpatch.DecodePatch(text)
	switch {
	case err != nil:
		return nil, p.patchError(err)
	case len(patch) > maxOperations:
		return nil, p.patchError(fmt.Errorf("more than %d operations", maxOperations))
	}
	opt := jsonpatch.NewApplyOptions()
	opt.AccumulatedCopySizeLimit = int64(inputsize.MaxCopied)
	meta, _ := current["metadata"].(map[string]any)
	meta["resourceVersion"] = strconv.FormatUint(p.row.Version, 10)
	defer delete(meta, "resourceVersion")
	merged, err := p.transform(current, func(body []byte) ([]byte, error) { return patch.ApplyWithOptions(body, opt) })
	if err != nil {
		return nil, err
	}
	return merged, precondition(p.row, merged)
}

// transform applies change to the JSON encoding of an object.
func (p *patcher) transform(current map[string]any, change func([]byte) ([]byte, error)) (map[string]any, error) {
	body, err := json.Marshal(current)
	if err != nil {
		return nil, fmt.Errorf("patch %s: %w", p.row.Key, err)
	}
	if body, err = change(body); err != nil {
		return nil, p.patchError(err)
	}
	if len(body) > 2*maxDocument {
		return nil, p.patchError(errors.New("the object would be too large"))
	}
	var merged map[string]any
	if err := object.DecodeMap(body, &merged); err != nil {
		return nil, p.patchError(errors.New("the result is not an object"))
	}
	return merged, nil
}

func (p *patcher) patchError(err error) error {
	return &Error{Object: p.row.Key.String(), Msg: "cannot apply the patch: " + err.Error()}
}

// zeroObject returns a zero object of the kind. Its struct tags define how lists are merged.
func (p *patcher) zeroObject() any { return reflect.Zero(p.kind.Type).Interface() }

// editPatch returns the strategic merge patch between the two texts of an edit. Problems in the
// edited text are recorded with their lines.
func (p *patcher) editPatch(edit *skeinv1.Edit) ([]byte, error) {
	var both [2]*value
	for i, text := range [][]byte{edit.GetBefore(), edit.GetAfter()} {
		docs, err := readUnique(text)
		if err != nil {
			return nil, textError(edit.GetFilename(), err)
		}
		if len(docs) != 1 || docs[0].shape != mapping {
			return nil, &Error{File: edit.GetFilename(), Line: 1, Msg: "the file must contain only the object being edited"}
		}
		both[i] = docs[0]
	}
	if p.kind == nil {
		return p.untypedEditPatch(both)
	}
	var sides [2][]byte
	for i, doc := range both {
		var r decoder // ignores cluster-set fields, as when parsing a manifest
		r.read(p.kind, doc)
		sides[i] = r.out
		p.lines = r.lines
		p.List = r.Problems.List
	}
	if len(p.List) > 0 || bytes.Equal(sides[0], sides[1]) {
		return []byte("{}"), nil
	}
	patch, err := strategicpatch.CreateTwoWayMergePatch(sides[0], sides[1], p.zeroObject())
	if err != nil {
		return nil, p.patchError(err)
	}
	return patch, nil
}
