package store

import (
	"context"
	"slices"

	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A Change is the requested change to one object. Its functions are called again after a conflict.
type Change struct {
	Key       state.Key
	Expect    uint64 // required version; 0 means any
	MustExist bool   // a missing object is an error
	// Subresource is the Pod subresource through which the change is made, or empty. See
	// [manifest.IsPodSubresource].
	Subresource string

	// Edit returns the desired object, or nil to leave it as it is. live is a decrypted copy that
	// Edit may modify, or nil if the object does not exist.
	Edit func(live object.Object) (object.Object, error)
	// Delete, if not nil, deletes the object instead.
	Delete *DeleteOptions
	// Also, if not nil, returns the consequences of the change for other rows. It is called once
	// the change has passed admission, and its operations are part of the same transaction.
	Also func(*Result) ([]*logv1.Op, error)

	// draft replaces Edit for the changes that this package describes, such as merges and patches.
	draft func(context.Context, *write) error
}

// Creation returns the change that stores a new object with the metadata that it has.
func Creation(obj object.Object) Change {
	return Change{Key: object.KeyOf(obj), Edit: func(live object.Object) (object.Object, error) {
		if live != nil {
			return nil, errorf(AlreadyExists, "", "%s already exists", describeKey(object.KeyOf(obj)))
		}
		return obj, nil
	}}
}

// Options controls how changes are committed.
type Options struct {
	DryRun bool // run all checks but do not commit
	// IgnoreFailedWebhooks turns a failed call into a warning. A refusal still counts.
	IgnoreFailedWebhooks bool
}

// Change admits a change and commits it.
func (s *Store) Change(ctx context.Context, by Writer, opt Options, c Change) (Result, error) {
	set := newChangeSet(by, opt, c)
	if err := s.run(ctx, set); err != nil {
		return Result{}, err
	}
	return set.writes[0].result, nil
}

// ChangeAll admits several changes and commits them in one transaction.
func (s *Store) ChangeAll(ctx context.Context, by Writer, opt Options, changes []Change) ([]Result, error) {
	set := newChangeSet(by, opt, changes...)
	if err := s.run(ctx, set); err != nil {
		return nil, err
	}
	return set.results(), nil
}

// A changeSet holds the changes of one request, which are committed in one transaction.
type changeSet struct {
	Options
	by Writer
	// changes lists the changes for one attempt.
	changes func() ([]Change, error)
	// finish, if not nil, completes the operations of the admitted changes.
	finish func([]*logv1.Op) ([]*logv1.Op, error)
	// trial admits the changes for a later commit. Unlike in a dry run, webhooks are not told.
	trial bool
	// reviewed holds the changes for which webhooks have been called or schemas compiled. They are
	// reused for as long as their object keeps its version.
	reviewed map[state.Key]*write
	hooks    *hookState

	apply     ApplyOptions
	manifests []manifest.Manifest
	// given holds the objects that the rules treat as existing: the manifests with the namespaces'
	// new privileges, or the prerequisites of a restore.
	given       []manifest.Manifest
	allowed     map[string][]violation     // newly granted privileges, by namespace
	definitions map[string]*crd.Definition // the changed definitions among the manifests
	restore     *restoreSet                // nil unless the set is part of a restore

	// The remaining fields belong to one attempt.
	writes        []*write
	out           *Applied           // the objects that are not deleted
	changedConfig map[state.Key]bool // ConfigMaps and Secrets whose contents change
	resolver      *sites.Resolver    // created for the first Ingress
	// edited is the previous state of the object whose warnings are being collected, if the set does
	// not come from a manifest. Otherwise it is nil.
	edited object.Object
	// rechecked is set once an attempt has found that a namespace is closed.
	rechecked bool
}

func newChangeSet(by Writer, opt Options, changes ...Change) *changeSet {
	return &changeSet{Options: opt, by: by, reviewed: map[state.Key]*write{}, changes: func() ([]Change, error) { return changes, nil }}
}

func (set *changeSet) results() []Result {
	out := make([]Result, len(set.writes))
	for i, w := range set.writes {
		out[i] = w.result
	}
	return out
}

// A write is one Change on its way through the stages.
type write struct {
	Change
	by    Writer
	batch *changeSet
	rules kindRules

	before   *state.Row    // nil for a new object
	unsealed *state.Row    // before, with Secret values decrypted
	old      object.Object // the defaulted object in unsealed
	next     object.Object // Secret values unencrypted; steps modify it in place
	// requested is next as it was before defaults were applied, or nil.
	requested object.Object
	manifest  *manifest.Manifest // the source of next, or nil
	saved     *manifest.Saved    // the source of next in a restore, or nil
	conflicts []*manifest.Error  // fields that other writers have set and that would be overwritten
	tracked   bool               // next already has its final managedFields
	dirty     bool               // next must be stored
	reviewed  bool               // see changeSet.reviewed
	committed bool               // a definition that is already stored; see applyDefinitions

	kind   *object.Kind
	stored object.Object // the form of next that enters the log
	result Result
	err    error // why the change was rejected before the rules were applied
}

// maxAttempts limits how often a request starts over after a conflict.
const maxAttempts = 10

// run is the write path. Every change that a user requests passes through it, in these stages:
//
//  1. prepare reads the row and checks the preconditions.
//  2. The change turns the live object into the desired one. The kind's rules restore the fields
//     that only the cluster sets, apply defaults and validate the result.
//  3. The kind's rules call the mutating webhooks, the admission policies and the validating webhooks.
//  4. commit runs the steps that depend on the writer or on other objects, and records who owns
//     each field.
//  5. commit checks the quotas and the projects' operations, and commits one transaction, unless the
//     request is a dry run.
//
// Stages 1 to 3 hold no lock, so they can wait for a webhook. After a conflict, run starts again at
// stage 1. The table exemptions lists the rules that some writers skip.
func (s *Store) run(ctx context.Context, set *changeSet) error {
	if !s.cfg.Log.IsLeader() {
		return consensus.ErrNotLeader
	}
	for range maxAttempts {
		changes, err := set.changes()
		if err != nil {
			return err
		}
		set.writes = nil
		for _, c := range changes {
			w := s.prepare(ctx, set, c)
			if stopsRequest(w.err) {
				return w.err
			}
			set.writes = append(set.writes, w)
		}
		commit := s.commit
		if set.resizes() {
			commit = s.commitResize
		}
		done, err := commit(ctx, set)
		if s.awaitFreePort(ctx, set.by, err) {
			continue
		}
		if done || err != nil {
			return err
		}
	}
	return errorf(Conflict, "try again", "too many concurrent changes to these objects"+nothingChanged)
}

// prepare runs the stages that hold no lock. It reports a rejection in the err field of the result.
func (s *Store) prepare(ctx context.Context, set *changeSet, c Change) *write {
	row, _ := s.state().Get(c.Key)
	if w := set.reviewed[c.Key]; w != nil && (w.committed || versionOf(w.before) == versionOf(row)) {
		return w.copyFor(set)
	}
	w := &write{Change: c, by: set.by, batch: set, before: row, rules: s.rulesFor(c.Key.Kind)}
	w.result = Result{Key: c.Key, Action: manifest.Unchanged, Version: versionOf(row), Settles: settles(c.Key.Kind)}
	w.err = s.read(w)
	if w.err != nil {
		return w
	}
	if c.draft != nil {
		w.err = c.draft(ctx, w)
	} else if c.Edit != nil {
		w.err = edit(w)
	}
	if w.err == nil && w.by.Limit != nil {
		w.err = w.by.Limit(w.Key, w.old, w.next)
	}
	if w.err == nil && c.Delete != nil {
		w.err = s.admitDeletion(ctx, w)
	} else if w.err == nil {
		w.err = w.rules.admit(ctx, w)
	}
	if w.err == nil && w.reviewed {
		set.reviewed[c.Key] = w.copyFor(set)
	}
	return w
}

// read checks the preconditions of a write, and decodes the live object unless it is to be deleted.
func (s *Store) read(w *write) (err error) {
	if err := checkSystemNamespace(w.by, w.Key); err != nil {
		return err
	}
	switch {
	case w.before == nil && w.MustExist:
		kind, _ := object.KindNamed(w.Key.Kind)
		return s.Missing(kind, w.Key.Namespace, w.Key.Name)
	case w.before == nil:
		return nil
	case w.Expect != 0 && w.Expect != w.before.Version:
		return &state.ConflictError{Key: w.Key, Have: w.before.Version, Want: w.Expect}
	case w.Delete != nil:
		return nil
	}
	if w.unsealed, err = s.Unsealed(w.before); err == nil {
		w.old, err = decodeLive(w.unsealed)
	}
	return err
}

// decodeLive returns the defaulted object in a row, so that a newly introduced default is no change.
func decodeLive(row *state.Row) (object.Object, error) {
	obj, err := object.DecodeAny(row)
	if err == nil {
		object.Default(obj)
	}
	return obj, err
}

// edit calls the Edit function of a write.
func edit(w *write) (err error) {
	var live object.Object
	if w.before != nil {
		if live, err = decodeLive(w.unsealed); err != nil {
			return err
		}
	}
	next, err := w.Edit(live)
	if next == nil || err != nil {
		w.next = w.old
		return err
	}
	if w.Subresource != "" {
		return w.rules.replace(w, next, w.Subresource)
	}
	action, err := manifest.Edited(next, w.old)
	w.setNext(next, action)
	return err
}

// setNext records the desired object and whether it is new, changed or unchanged.
func (w *write) setNext(next object.Object, action string) {
	w.next = next
	w.result.Action = action
	w.dirty = action != manifest.Unchanged
}

// copyFor returns a copy of w that the steps of one attempt can modify.
func (w *write) copyFor(set *changeSet) *write {
	out := *w
	out.batch = set
	out.result.Warnings = slices.Clone(w.result.Warnings)
	if w.next != nil && isExtension(w.Key.Kind) {
		out.next = object.KindOf(w.next).Shallow(w.next) // they may be large, and steps only replace fields
	} else if next, ok := w.next.(runtime.Object); ok { // no step modifies the other kinds
		out.next = next.DeepCopyObject().(object.Object)
	}
	return &out
}

func versionOf(row *state.Row) uint64 {
	if row == nil {
		return 0
	}
	return row.Version
}
