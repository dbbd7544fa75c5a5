package store

import (
	"context"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// kindRules holds what differs between built-in and custom kinds: how an object is merged,
// defaulted and validated. One of the first three methods is called for a write, and then admit.
type kindRules interface {
	// merge applies w.manifest to the live object.
	merge(context.Context, *write) error
	// patch patches the live object. version selects one of a custom kind's versions.
	patch(ctx context.Context, w *write, version string, req *skeinv1.PatchRequest) error
	// replace replaces the live object with a complete one that has its final managedFields.
	replace(w *write, obj object.Object, subresource string) error
	// admit calls the webhooks and validates their result.
	admit(context.Context, *write) error
}

func (s *Store) rulesFor(kind string) kindRules {
	if isExtension(kind) {
		return &extensionRules{Store: s}
	}
	return builtinRules{s}
}

// builtinRules implements kindRules with the descriptors in package object.
type builtinRules struct{ *Store }

func (s builtinRules) merge(_ context.Context, w *write) (err error) {
	m := w.manifest
	action := manifest.Created
	var next object.Object
	if w.before == nil {
		next, err = m.Create(s.cfg.UID(), s.cfg.Now())
	} else if w.result.Warnings, err = s.deferToAutoscaler(m, w.before); err == nil {
		next, action, err = m.Update(w.unsealed)
	}
	w.setNext(next, action)
	return err
}

func (builtinRules) patch(_ context.Context, w *write, _ string, req *skeinv1.PatchRequest) error {
	patched, err := manifest.Patch(w.unsealed, req)
	if err == nil {
		w.setNext(patched.Object, patched.Action)
		w.requested = patched.Requested
		w.result.Warnings = append(w.result.Warnings, patched.Warnings...)
	}
	return err
}

func (s builtinRules) replace(w *write, obj object.Object, subresource string) error {
	given, err := manifest.FromObject(obj, subresource)
	if err != nil {
		return err
	}
	w.result.Warnings = append(w.result.Warnings, given.Warnings()...)
	if w.before == nil {
		next, err := given.Create(s.cfg.UID(), s.cfg.Now())
		w.setNext(next, manifest.Created)
		return err
	}
	next, action, err := given.Replace(w.old)
	if err == nil && subresource == "" {
		err = s.sleepAtZero(w.old, next)
	}
	w.setNext(next, action)
	return err
}

func (s builtinRules) admit(ctx context.Context, w *write) error {
	if w.dirty {
		if err := w.checkMayApply(); err != nil {
			return err
		}
		admitted, err := s.callWebhooks(ctx, w, w.old, w.next)
		if err != nil {
			return err
		}
		if admitted != w.next && w.Subresource != "" {
			if err := s.replace(w, admitted, w.Subresource); err != nil {
				return errorf(Invalid, "", "a mutating webhook has made the object invalid: %v", err)
			}
		} else if admitted != w.next {
			next, action, ignored, err := manifest.Mutated(admitted, w.next, w.old)
			if err != nil {
				return errorf(Invalid, "", "a mutating webhook has made the object invalid: %v", err)
			}
			w.setNext(next, action)
			w.result.Warnings = append(w.result.Warnings, ignored...)
		}
	}
	if w.before == nil {
		return nil
	}
	if w.manifest != nil {
		if err := s.claimFields(w); err != nil {
			return err
		}
	}
	wakeForRollout(w.old, w.next)
	return nil
}

// claimFields records the conflicts between a manifest and the live object. It also lets the
// manifest take over the fields that another command has set to the same values. The values do not
// change in that case, but the next manifest can change them without a conflict.
func (s builtinRules) claimFields(w *write) (err error) {
	if w.conflicts, err = w.manifest.Conflicts(w.next, w.old, s.manager(w.by, true)); err != nil {
		return err
	}
	if IsUnusedNamespace(w.before) {
		w.result.Action = manifest.Created
		w.dirty = true
	}
	claimed, err := w.manifest.Confirm(w.next, s.manager(w.by, true))
	w.dirty = w.dirty || claimed
	if !w.dirty || err != nil {
		return err
	}
	return w.checkMayApply()
}
