package store

import (
	"context"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store/internal/addresses"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
)

// Creation returns the change that stores a new object with the metadata that it has.
func Creation(obj object.Object) Change {
	return Change{Key: object.KeyOf(obj), Edit: func(live object.Object) (object.Object, error) {
		if live != nil {
			return nil, reject.Errorf(AlreadyExists, "", "%s already exists", describe.Key(object.KeyOf(obj)))
		}
		return obj, nil
	}}
}

// Change admits a change and commits it.
func (s *Store) Change(ctx context.Context, by Writer, opt Options, c Change) (Result, error) {
	set := request.NewSet(by, opt, c)
	if err := s.run(ctx, set); err != nil {
		return Result{}, err
	}
	return set.Writes[0].Result, nil
}

// ChangeAll admits several changes and commits them in one transaction.
func (s *Store) ChangeAll(ctx context.Context, by Writer, opt Options, changes []Change) ([]Result, error) {
	set := request.NewSet(by, opt, changes...)
	if err := s.run(ctx, set); err != nil {
		return nil, err
	}
	return set.Results(), nil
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
// stage 1. The table exemptions in package request lists the rules that some writers skip.
func (s *Store) run(ctx context.Context, set *request.Set) error {
	if !s.cfg.Log.IsLeader() {
		return consensus.ErrNotLeader
	}
	for range maxAttempts {
		changes, err := set.Changes()
		if err != nil {
			return err
		}
		set.Writes = nil
		for _, c := range changes {
			w := s.prepare(ctx, set, c)
			if reject.StopsRequest(w.Err) {
				return w.Err
			}
			set.Writes = append(set.Writes, w)
		}
		commit := s.commit
		if set.Resizes() {
			commit = s.commitResize
		}
		done, err := commit(ctx, set)
		if addresses.AwaitFreePort(s.state(), ctx, set.By, err) {
			continue
		}
		if done || err != nil {
			return err
		}
	}
	return reject.Errorf(Conflict, "try again", "too many concurrent changes to these objects"+reject.NothingChanged)
}

// prepare runs the stages that hold no lock. It reports a rejection in the Err field of the result.
func (s *Store) prepare(ctx context.Context, set *request.Set, c Change) *request.Write {
	row, _ := s.state().Get(c.Key)
	if w := set.Reviewed[c.Key]; w != nil && (w.Committed || lookup.VersionOf(w.Before) == lookup.VersionOf(row)) {
		return w.CopyFor(set)
	}
	w := &request.Write{Change: c, By: set.By, Set: set, Before: row, Rules: s.kindRules.For(c.Key.Kind)}
	w.Result = Result{Key: c.Key, Action: manifest.Unchanged, Version: lookup.VersionOf(row), Settles: settles(c.Key.Kind)}
	w.Err = s.read(w)
	if w.Err != nil {
		return w
	}
	if c.Draft != nil {
		w.Err = c.Draft(ctx, w)
	} else if c.Edit != nil {
		w.Err = edit(w)
	}
	if w.Err == nil && w.By.Limit != nil {
		w.Err = w.By.Limit(w.Key, w.Old, w.Next)
	}
	if w.Err == nil && c.Delete != nil {
		w.Err = s.admitDeletion(ctx, w)
	} else if w.Err == nil {
		w.Err = w.Rules.Admit(ctx, w)
	}
	if w.Err == nil && w.Reviewed {
		set.Reviewed[c.Key] = w.CopyFor(set)
	}
	return w
}

// read checks the preconditions of a write, and decodes the live object unless it is to be deleted.
func (s *Store) read(w *request.Write) (err error) {
	if err := checkSystemNamespace(w.By, w.Key); err != nil {
		return err
	}
	switch {
	case w.Before == nil && w.MustExist:
		kind, _ := object.KindNamed(w.Key.Kind)
		return s.Missing(kind, w.Key.Namespace, w.Key.Name)
	case w.Before == nil:
		return nil
	case w.Expect != 0 && w.Expect != w.Before.Version:
		return &state.ConflictError{Key: w.Key, Have: w.Before.Version, Want: w.Expect}
	case w.Delete != nil:
		return nil
	}
	if w.Unsealed, err = s.secrets.Unsealed(w.Before); err == nil {
		w.Old, err = lookup.DecodeLive(w.Unsealed)
	}
	return err
}

// edit calls the Edit function of a write.
func edit(w *request.Write) (err error) {
	var live object.Object
	if w.Before != nil {
		if live, err = lookup.DecodeLive(w.Unsealed); err != nil {
			return err
		}
	}
	next, err := w.Edit(live)
	if next == nil || err != nil {
		w.Next = w.Old
		return err
	}
	if w.Subresource != "" {
		return w.Rules.Replace(w, next, w.Subresource)
	}
	action, err := manifest.Edited(next, w.Old)
	w.SetNext(next, action)
	return err
}

// Deletion returns the change that deletes an object. Result.Object is the object's last state, and
// Result.Gone reports whether its row was removed. The row stays while the object has finalizers, a
// Pod is stopping, a claim is in use or a namespace has contents.
func Deletion(key state.Key, opt DeleteOptions) Change {
	return Change{Key: key, MustExist: true, Delete: &opt}
}

// admitDeletion checks the preconditions of a deletion and calls the webhooks.
func (s *Store) admitDeletion(ctx context.Context, w *request.Write) error {
	protected := []string{DefaultNamespace, metav1.NamespaceSystem, metav1.NamespacePublic}
	switch {
	case w.By.ProtectNamespaces && w.Key.Kind == object.KindNamespace && slices.Contains(protected, w.Key.Name):
		return reject.Errorf(Forbidden, "", "namespaces %q is forbidden: this namespace may not be deleted", w.Key.Name)
	case w.Before == nil:
		return nil
	case w.Delete.UID != "" && w.Delete.UID != w.Before.UID:
		return reject.Errorf(Conflict, "", "Precondition failed: UID in precondition: %s, UID in object meta: %s", w.Delete.UID, w.Before.UID)
	case s.hooks.HookWrite(w) == nil:
		return nil
	}
	old, err := s.secrets.DecodeDeleted(w.Before)
	if err == nil {
		_, err = s.hooks.Call(ctx, w, old, nil)
	}
	return err
}

// checkCompare returns an error unless the writer may learn how a manifest compares with the
// cluster. Permission to read is enough, so that a manifest can include an unchanged object that the
// writer may not change.
func checkCompare(by Writer, key state.Key, exists bool) error {
	err := request.CheckApply(by, key, exists)
	if err != nil && !IsSystem(key) && by.Check(authz.OnKey("get", key)) == nil {
		return nil
	}
	return err
}

// IsSystem reports whether key identifies the system namespace or an object in it. That namespace
// holds the router's private keys, so changing it needs a separate permission.
func IsSystem(key state.Key) bool {
	return key.Namespace == ingress.SystemNamespace || key.Kind == object.KindNamespace && key.Name == ingress.SystemNamespace
}

// checkSystemNamespace rejects a write to the system namespace by a writer that may not use it. It
// must run before the existing object is read, because even a write that changes nothing returns a
// Secret's values.
func checkSystemNamespace(by Writer, key state.Key) error {
	if IsSystem(key) {
		return by.Check(authz.UseSystemNamespace())
	}
	return nil
}
