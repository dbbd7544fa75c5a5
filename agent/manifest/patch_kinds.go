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
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// maxOperations bounds a JSON patch, as Kubernetes does.
const maxOperations = 10_000

// json reads a patch, which people write as JSON or as YAML, and returns its JSON.
func (p *patcher) json(patch []byte, want shape, what string) ([]byte, error) {
	docs, err := readUnique(patch)
	if err != nil {
		return nil, textError("", err)
	}
	if len(patch) > maxDocument || len(docs) != 1 || docs[0].shape != want {
		return nil, &Error{Object: p.row.Key.String(), Msg: "want " + what}
	}
	coerce(docs[0], p.kind.Type)
	var r decoder
	r.copy(docs[0])
	if !json.Valid(r.out) { // YAML has other ways to write numbers
		return nil, &Error{Object: p.row.Key.String(), Msg: "the patch has a number that JSON has not: write it in decimal"}
	}
	return r.out, nil
}

// strategic merges as Kubernetes does: lists whose items have a key by that key.
func (p *patcher) strategic(have map[string]any, patch []byte) (map[string]any, error) {
	return p.mergeWith(have, patch, func(body, patch []byte) ([]byte, error) {
		return strategicpatch.StrategicMergePatch(body, patch, p.like())
	})
}

// mergeWith checks the resourceVersion of a patch and applies the rest of it with merge.
func (p *patcher) mergeWith(have map[string]any, patch []byte, merge func(body, patch []byte) ([]byte, error)) (map[string]any, error) {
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
	return p.rewritten(have, func(body []byte) ([]byte, error) { return merge(body, patch) })
}

// operations carries out a JSON patch. Its tests may ask for a resourceVersion.
func (p *patcher) operations(have map[string]any, text []byte) (map[string]any, error) {
	patch, err := jsonpatch.DecodePatch(text)
	switch {
	case err != nil:
		return nil, p.fault(err)
	case len(patch) > maxOperations:
		return nil, p.fault(fmt.Errorf("it has more than %d operations", maxOperations))
	}
	opt := jsonpatch.NewApplyOptions()
	opt.AccumulatedCopySizeLimit = maxDocument
	meta, _ := have["metadata"].(map[string]any)
	meta["resourceVersion"] = strconv.FormatUint(p.row.Version, 10)
	defer delete(meta, "resourceVersion")
	merged, err := p.rewritten(have, func(body []byte) ([]byte, error) { return patch.ApplyWithOptions(body, opt) })
	if err != nil {
		return nil, err
	}
	return merged, precondition(p.row, merged)
}

// rewritten passes an object through a library that changes its JSON.
func (p *patcher) rewritten(have map[string]any, change func([]byte) ([]byte, error)) (map[string]any, error) {
	body, err := json.Marshal(have)
	if err != nil {
		return nil, fmt.Errorf("patch %s: %w", p.row.Key, err)
	}
	if body, err = change(body); err != nil {
		return nil, p.fault(err)
	}
	if len(body) > 2*maxDocument {
		return nil, p.fault(errors.New("the object would be too large"))
	}
	var merged map[string]any
	if err := object.DecodeMap(body, &merged); err != nil {
		return nil, p.fault(errors.New("it leaves no object"))
	}
	return merged, nil
}

func (p *patcher) fault(err error) error {
	return &Error{Object: p.row.Key.String(), Msg: "the patch cannot be applied: " + err.Error()}
}

// like is an object of the kind, whose type says how its lists are merged.
func (p *patcher) like() any { return reflect.Zero(p.kind.Type).Interface() }

// edited returns the strategic merge patch that leads from one text to another. What
// is wrong with the second is told by its lines.
func (p *patcher) edited(edit *skeinv1.Edit) ([]byte, error) {
	var sides [2][]byte
	for i, text := range [][]byte{edit.GetBefore(), edit.GetAfter()} {
		docs, err := readUnique(text)
		if err != nil {
			return nil, textError(edit.GetFilename(), err)
		}
		if len(docs) != 1 || docs[0].shape != mapping {
			return nil, &Error{File: edit.GetFilename(), Line: 1, Msg: "want the one object that was there to edit"}
		}
		var r decoder // it reads past what the cluster writes, as of a manifest
		r.read(p.kind, docs[0])
		sides[i], p.lines, p.List = r.out, r.lines, r.Problems.List
	}
	if len(p.List) > 0 || bytes.Equal(sides[0], sides[1]) {
		return []byte("{}"), nil
	}
	patch, err := strategicpatch.CreateTwoWayMergePatch(sides[0], sides[1], p.like())
	if err != nil {
		return nil, p.fault(err)
	}
	return patch, nil
}
