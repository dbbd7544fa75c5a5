// Package kindrules merges, patches, defaults and validates one object. Built-in and custom kinds
// differ only here.
package kindrules

import (
	"context"
	"time"

	kubeschema "k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/agent/store/webhook"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Factory returns the rules of a kind.
type Factory struct {
	Now         func() time.Time
	UID         func() string
	Definitions *crd.Registry

	Hooks   Hooks
	Scaling Scaling
}

// Hooks calls webhooks; see package hooks.
type Hooks interface {
	AddWebhooks(w *request.Write, req *crd.Request, kind kubeschema.GroupVersionKind)
	Admitter() *webhook.Admitter
	Call(ctx context.Context, w *request.Write, old, next object.Object) (object.Object, error)
}

// Scaling applies autoscalers; see package scaling.
type Scaling interface {
	DeferToAutoscaler(m *manifest.Manifest, row *state.Row) ([]string, error)
	SleepAtZero(old, next object.Object) error
}

// For returns the rules for one write to an object of a kind.
func (f *Factory) For(kind string) request.KindRules {
	if request.IsExtension(kind) {
		return &extensionRules{Factory: f}
	}
	return builtinRules{f}
}

// builtinRules implements KindRules with the descriptors in package object.
type builtinRules struct{ *Factory }

func (s builtinRules) Merge(_ context.Context, w *request.Write) (err error) {
	m := w.Manifest
	action := manifest.Created
	var next object.Object
	if w.Before == nil {
		next, err = m.Create(s.UID(), s.Now())
	} else if w.Result.Warnings, err = s.Scaling.DeferToAutoscaler(m, w.Before); err == nil {
		next, action, err = m.Update(w.Unsealed)
	}
	w.SetNext(next, action)
	return err
}

func (builtinRules) Patch(_ context.Context, w *request.Write, _ string, req *skeinv1.PatchRequest) error {
	patched, err := manifest.Patch(w.Unsealed, req)
	if err == nil {
		w.SetNext(patched.Object, patched.Action)
		w.Requested = patched.Requested
		w.Result.Warnings = append(w.Result.Warnings, patched.Warnings...)
	}
	return err
}

func (s builtinRules) Replace(w *request.Write, obj object.Object, subresource string) error {
	given, err := manifest.FromObject(obj, subresource)
	if err != nil {
		return err
	}
	w.Result.Warnings = append(w.Result.Warnings, given.Warnings()...)
	if w.Before == nil {
		next, err := given.Create(s.UID(), s.Now())
		w.SetNext(next, manifest.Created)
		return err
	}
	next, action, err := given.Replace(w.Old)
	if err == nil && subresource == "" {
		err = s.Scaling.SleepAtZero(w.Old, next)
	}
	w.SetNext(next, action)
	return err
}

func (s builtinRules) Admit(ctx context.Context, w *request.Write) error {
	if w.Dirty {
		if err := w.CheckMayApply(); err != nil {
			return err
		}
		admitted, err := s.Hooks.Call(ctx, w, w.Old, w.Next)
		if err != nil {
			return err
		}
		if admitted != w.Next && w.Subresource != "" {
			if err := s.Replace(w, admitted, w.Subresource); err != nil {
				return reject.Errorf(reject.Invalid, "", "a mutating webhook has made the object invalid: %v", err)
			}
		} else if admitted != w.Next {
			next, action, ignored, err := manifest.Mutated(admitted, w.Next, w.Old)
			if err != nil {
				return reject.Errorf(reject.Invalid, "", "a mutating webhook has made the object invalid: %v", err)
			}
			w.SetNext(next, action)
			w.Result.Warnings = append(w.Result.Warnings, ignored...)
		}
	}
	if w.Before == nil {
		return nil
	}
	if w.Manifest != nil {
		if err := s.claimFields(w); err != nil {
			return err
		}
	}
	wakeForRollout(w.Old, w.Next)
	return nil
}

// claimFields records the conflicts between a manifest and the live object. It also lets the
// manifest take over the fields that another command has set to the same values. The values do not
// change in that case, but the next manifest can change them without a conflict.
func (s builtinRules) claimFields(w *request.Write) (err error) {
	if w.Conflicts, err = w.Manifest.Conflicts(w.Next, w.Old, w.By.Manager(true, s.Now())); err != nil {
		return err
	}
	if lookup.IsUnusedNamespace(w.Before) {
		w.Result.Action = manifest.Created
		w.Dirty = true
	}
	claimed, err := w.Manifest.Confirm(w.Next, w.By.Manager(true, s.Now()))
	w.Dirty = w.Dirty || claimed
	if !w.Dirty || err != nil {
		return err
	}
	return w.CheckMayApply()
}
