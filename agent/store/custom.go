package store

import (
	"context"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Definitions returns the registry of custom kinds.
func (s *Store) Definitions() *crd.Registry { return s.definitions }

// ReadCustom returns the custom objects in rows as a client sees them in one version.
func (s *Store) ReadCustom(ctx context.Context, def *crd.Definition, version string, rows ...*state.Row) ([]*unstructured.Unstructured, error) {
	objs, err := s.definitions.Read(ctx, s.webhooks().Call, def, version, rows...)
	if err != nil {
		return nil, errorf(Refused, "", "%v", err)
	}
	return objs, nil
}

// checkCustomMetadata rejects invalid metadata, which would corrupt the row's key or indexes.
func checkCustomMetadata(w *write) error {
	if _, custom := w.next.(*object.Custom); !custom {
		return nil // the validation of a definition reports all problems at once
	}
	var p schema.Problems
	object.Validate(w.next, &p)
	if w.old != nil {
		object.ValidateUpdate(w.next, w.old, &p)
	}
	if len(p.List) == 0 {
		return nil
	}
	first := p.List[0]
	return withField(first.Path, errorf(Invalid, "", "%s: %s: %s%s", describeKey(object.KeyOf(w.next)), first.Path, first.Msg, nothingChanged))
}

// invalidError returns the error for an object that Kubernetes' validation rejects.
func invalidError(key state.Key, causes field.ErrorList) error {
	return &Error{
		Reason: Invalid, Field: causes[0].Field, Causes: causes,
		Message: describeKey(key) + " is invalid: " + crd.Summarize(causes) + nothingChanged,
	}
}

// guardDefinitions rejects the creation of a custom object whose kind does not exist or is being
// deleted. It returns the checks that make a transaction fail if a definition changes first.
func (s *Store) guardDefinitions(batch *changeSet, ops []*logv1.Op) ([]*logv1.Op, error) {
	var checks []*logv1.Op
	var set *crd.Set
	seen := map[string]bool{}
	for i := range batch.given {
		if key := batch.given[i].Key(); key.Kind == object.KindCustomResourceDefinition && batch.DryRun {
			seen[key.Name] = true // a real run would have stored it
		}
	}
	for _, op := range ops {
		if key := op.GetKey(); key.GetKind() == object.KindCustomResourceDefinition {
			seen[key.GetName()] = true // the transaction already depends on this row
		}
	}
	for _, op := range ops {
		key := state.KeyOf(op.GetKey())
		if op.GetPut() == nil || !object.IsCustom(key.Kind) || seen[key.Kind] {
			continue
		}
		if set == nil {
			set = s.definitions.Current()
		}
		def := set.Named(key.Kind)
		switch {
		case op.GetExpect() != 0: // an existing object can always lose its finalizers
			continue
		case def == nil:
			return nil, errorf(NotFound, "install its CustomResourceDefinition first", "the resource %s does not exist%s", key.Kind, nothingChanged)
		case def.Terminating:
			return nil, errorf(Forbidden, "", "create not allowed while custom resource definition is terminating")
		case def.Namespaced != (key.Namespace != ""):
			return nil, withField("metadata.namespace", errorf(Invalid, "", "%s does not match the scope of its CustomResourceDefinition%s", describeKey(key), nothingChanged))
		}
		seen[key.Kind] = true
		checks = append(checks, object.Check(state.Key{Kind: object.KindCustomResourceDefinition, Name: def.Name}, def.RowVersion))
	}
	return checks, nil
}
