package store

import (
	"bytes"
	"context"
	"strconv"
	"time"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Definitions returns the registry of custom kinds.
func (s *Store) Definitions() *crd.Registry { return s.definitions }

// isExtension reports whether k is a custom kind or CustomResourceDefinition. Kubernetes' libraries
// validate these kinds, so skein's field rules do not apply.
func isExtension(k *object.Kind) bool {
	return object.IsCustom(k.Name) || k.Name == object.KindCustomResourceDefinition
}

// writeExtension implements Write for custom objects and their definitions.
func (s *Store) writeExtension(ctx context.Context, by Writer, req WriteRequest) (Result, error) {
	if err := checkSystemNamespace(by, object.KeyOf(req.Object)); err != nil {
		return Result{}, err
	}
	if _, ok := req.Object.(*apiextensionsv1.CustomResourceDefinition); ok {
		select {
		case s.definitionTurn <- struct{}{}:
			defer func() { <-s.definitionTurn }()
		case <-ctx.Done():
			return Result{}, context.Cause(ctx)
		}
	}
	var out Result
	index, err := s.Commit(ctx, func() (*logv1.Txn, error) {
		op, err := s.planExtension(by, req, &out)
		if err != nil || op == nil {
			return &logv1.Txn{}, err
		}
		ops := []*logv1.Op{op}
		if !req.DryRun {
			return &logv1.Txn{Ops: ops}, nil
		}
		if _, err := s.guardDefinitions(ops); err != nil {
			return nil, err
		}
		_, err = CheckCounts(s.state(), ops)
		return &logv1.Txn{}, err
	})
	if err != nil {
		return Result{}, err
	}
	if !req.DryRun && out.Action != manifest.Unchanged {
		out.Version = index
	}
	if out.Version != 0 {
		out.Object.SetResourceVersion(strconv.FormatUint(out.Version, 10))
	}
	return out, nil
}

// planExtension returns the operation for a request, or nil if the request changes nothing. It
// fills in out.
func (s *Store) planExtension(by Writer, req WriteRequest, out *Result) (*logv1.Op, error) {
	kind, key := object.KindOf(req.Object), object.KeyOf(req.Object)
	w := &write{by: by, tracked: true, next: kind.Shallow(req.Object)}
	*out = Result{Key: key, Action: manifest.Created}
	row, exists := s.state().Get(key)
	var err error
	switch {
	case req.Expect == 0 && exists:
		return nil, errorf(AlreadyExists, "", "%s already exists", describeKey(key))
	case req.Expect == 0:
		err = s.checkNamespace(key.Namespace, nil)
		keepSystemFields(w.next, &metav1.ObjectMeta{UID: types.UID(s.cfg.UID()), CreationTimestamp: metav1.NewTime(s.cfg.Now().UTC().Truncate(time.Second))})
		w.next.SetGeneration(1)
	case !exists:
		return nil, NotFoundError(*kind, key.Namespace, key.Name)
	case row.Version != req.Expect:
		return nil, &state.ConflictError{Key: key, Have: row.Version, Want: req.Expect}
	default:
		w.before, out.Version, out.Action = row, row.Version, manifest.Configured
		if w.old, err = object.DecodeAny(row); err == nil {
			keepSystemFields(w.next, w.old)
			w.next.SetGeneration(min(max(w.next.GetGeneration(), w.old.GetGeneration()), w.old.GetGeneration()+1))
		}
	}
	if err != nil {
		return nil, err
	}
	if next, ok := w.next.(*apiextensionsv1.CustomResourceDefinition); ok {
		old, _ := w.old.(*apiextensionsv1.CustomResourceDefinition)
		w.next = mergeDefinition(next, old, req.Subresource)
	}
	keepGatewayAnnotations(w.next, w.old)
	out.Object, out.Generation = w.next, w.next.GetGeneration()
	if exists {
		encoded, err := object.Encode(w.next)
		if err != nil || bytes.Equal(encoded.GetBody(), row.Body) {
			out.Action = manifest.Unchanged
			return nil, err
		}
	}
	if err := checkExtensionMetadata(w); err != nil {
		return nil, err
	}
	return s.planSingle(w, out)
}

// keepSystemFields copies the metadata that clients cannot set from old to next.
func keepSystemFields(next, old metav1.Object) {
	next.SetUID(old.GetUID())
	next.SetResourceVersion(old.GetResourceVersion())
	next.SetCreationTimestamp(old.GetCreationTimestamp())
	next.SetDeletionTimestamp(old.GetDeletionTimestamp())
	next.SetDeletionGracePeriodSeconds(old.GetDeletionGracePeriodSeconds())
	next.SetSelfLink("")
}

// checkExtensionMetadata rejects invalid metadata, which would corrupt the row's key or indexes.
func checkExtensionMetadata(w *write) error {
	if _, custom := w.next.(*object.Custom); !custom {
		return nil // admitDefinition reports all problems at once
	}
	var p schema.Problems
	if object.Validate(w.next, &p); w.old != nil {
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
func (s *Store) guardDefinitions(ops []*logv1.Op) ([]*logv1.Op, error) {
	var checks []*logv1.Op
	var set *crd.Set
	seen := map[string]bool{}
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
