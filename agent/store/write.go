package store

import (
	"context"
	"strconv"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Subresources through which clients write.
const (
	SubresourceStatus = manifest.SubresourceStatus
	SubresourceScale  = manifest.SubresourceScale
)

// A WriteRequest creates or replaces one object.
type WriteRequest struct {
	// Object is the complete object in its stored form, with its final managedFields. Write does
	// not modify it.
	Object      object.Object
	Subresource string // empty, SubresourceStatus or SubresourceScale
	Expect      uint64 // version that Object is based on; 0 creates it
	DryRun      bool   // run all checks but do not commit
}

// Write creates or replaces one object. It ignores the fields that the cluster sets, and the status
// unless the request is for that subresource. A write that changes nothing keeps the object's
// version. If the object's version is not req.Expect, the error is a [*state.ConflictError].
//
// A custom object must come from [crd.Registry.Prepare], which determines its status and generation.
func (s *Store) Write(ctx context.Context, by Writer, req WriteRequest) (Result, error) {
	kind := object.KindOf(req.Object)
	if kind != nil && isExtension(kind) {
		return s.writeExtension(ctx, by, req)
	}
	if kind == nil || kind.Fields == nil && kind.Name != object.KindEvent {
		return Result{}, errorf(MethodNotAllowed, "", "only the cluster writes objects of this kind")
	}
	if req.Expect == 0 && kind.Name == object.KindNode {
		msg, hint := object.RefusedKind(kind.Name)
		return Result{}, errorf(MethodNotAllowed, hint, "%s", msg)
	}
	if err := checkSystemNamespace(by, object.KeyOf(req.Object)); err != nil {
		return Result{}, err
	}
	if kind.Name == object.KindEvent {
		if err := s.eventRates.admit(by.Name, s.cfg.Now()); err != nil {
			return Result{}, err
		}
	}
	given, err := manifest.FromObject(req.Object, req.Subresource)
	if err != nil {
		return Result{}, err
	}
	var out Result
	index, err := s.commitKinds(ctx, allocates(kind.Name), func() (*logv1.Txn, error) {
		out = Result{Key: given.Key(), Settles: settles(kind.Name), Warnings: given.Warnings()}
		txn, err := s.planRequest(by, req, given, &out)
		if err == nil && req.DryRun {
			_, err = CheckCounts(s.state(), txn.GetOps())
			return &logv1.Txn{}, err
		}
		return txn, err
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

// planRequest returns the transaction for a request and fills in out.
func (s *Store) planRequest(by Writer, req WriteRequest, given *manifest.Complete, out *Result) (*logv1.Txn, error) {
	key, txn := given.Key(), &logv1.Txn{}
	w := &write{by: by, tracked: true}
	row, exists := s.state().Get(key)
	var err error
	switch {
	case req.Expect == 0 && (exists || key.Kind == object.KindPriorityClass && len(systemClasses(key.Name)) > 0):
		return nil, errorf(AlreadyExists, "", "%s already exists", describeKey(key))
	case req.Expect == 0:
		if err := s.checkNamespace(key.Namespace, nil); err != nil {
			return nil, err
		}
		out.Action = manifest.Created
		w.next, err = given.Create(s.cfg.UID(), s.cfg.Now())
	case !exists:
		return nil, NotFoundError(*object.KindOf(req.Object), key.Namespace, key.Name)
	case row.Version != req.Expect:
		return nil, &state.ConflictError{Key: key, Have: row.Version, Want: req.Expect}
	default:
		w.before, out.Version = row, row.Version
		out.Action, err = s.planReplace(w, given, out)
	}
	if err != nil {
		return nil, err
	}
	out.Object, out.Generation = w.next, w.next.GetGeneration()
	if out.Action == manifest.Unchanged {
		return txn, nil
	}
	op, err := s.planSingle(w, out)
	txn.Ops = append(txn.Ops, op)
	if err != nil || exists {
		return txn, err
	}
	events, err := s.reportMissingAccount(w.next, out)
	txn.Ops = append(txn.Ops, events...)
	return txn, err
}

// planReplace sets the old and the next object of a write to an existing row.
func (s *Store) planReplace(w *write, given *manifest.Complete, out *Result) (action string, err error) {
	unsealed, err := s.Unsealed(w.before)
	if err != nil {
		return "", err
	}
	if w.old, err = object.DecodeAny(unsealed); err != nil {
		return "", err
	}
	object.Default(w.old) // a newly introduced default is not a change
	autoscaler, err := s.findAutoscaler(w.before.Key)
	if err != nil {
		return "", err
	}
	if autoscaler != nil {
		var requested *int32
		if given, requested = given.KeepReplicas(w.old); requested != nil {
			out.Warnings = append(out.Warnings, warnKeptReplicas(autoscaler, w.old, *requested)...)
		}
	}
	if w.next, action, err = given.Replace(w.old); err != nil {
		return "", err
	}
	wakeForRollout(w.old, w.next)
	return action, nil
}
