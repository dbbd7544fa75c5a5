package request

import (
	"context"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Set holds the changes of one request, which are committed in one transaction.
type Set struct {
	Options
	By Writer
	// Changes lists the changes for one attempt.
	Changes func() ([]Change, error)
	// Finish, if not nil, completes the operations of the admitted changes.
	Finish func([]*logv1.Op) ([]*logv1.Op, error)
	// Trial admits the changes for a later commit. Unlike in a dry run, webhooks are not told.
	Trial bool
	// Reviewed holds the changes for which webhooks have been called or schemas compiled. They are
	// reused for as long as their object keeps its version.
	Reviewed map[state.Key]*Write
	Hooks    *HookState

	Apply     ApplyOptions
	Manifests []manifest.Manifest
	// Given holds the objects that the rules treat as existing: the manifests with the namespaces'
	// new privileges, or the prerequisites of a restore.
	Given       []manifest.Manifest
	Allowed     map[string][]reject.Violation // newly granted privileges, by namespace
	Definitions map[string]*crd.Definition    // the changed definitions among the manifests
	Restore     *RestoreSet                   // nil unless the set is part of a restore

	// The remaining fields belong to one attempt.
	Writes        []*Write
	Out           *Applied           // the objects that are not deleted
	ChangedConfig map[state.Key]bool // ConfigMaps and Secrets whose contents change
	Resolver      *sites.Resolver    // created for the first Ingress
	// Edited is the previous state of the object whose warnings are being collected, if the set does
	// not come from a manifest. Otherwise it is nil.
	Edited object.Object
	// Rechecked is set once an attempt has found that a namespace is closed.
	Rechecked bool
}

// NewSet returns a set that has the same changes in each attempt.
func NewSet(by Writer, opt Options, changes ...Change) *Set {
	return &Set{Options: opt, By: by, Reviewed: map[state.Key]*Write{}, Changes: func() ([]Change, error) { return changes, nil }}
}

// Results returns the result of each write.
func (set *Set) Results() []Result {
	out := make([]Result, len(set.Writes))
	for i, w := range set.Writes {
		out[i] = w.Result
	}
	return out
}

// A Write is one Change on its way through the stages.
type Write struct {
	Change
	By    Writer
	Set   *Set
	Rules KindRules

	Before   *state.Row    // nil for a new object
	Unsealed *state.Row    // Before, with Secret values decrypted
	Old      object.Object // the defaulted object in Unsealed
	Next     object.Object // Secret values unencrypted; steps modify it in place
	// Requested is Next as it was before defaults were applied, or nil.
	Requested object.Object
	Manifest  *manifest.Manifest // the source of Next, or nil
	Saved     *manifest.Saved    // the source of Next in a restore, or nil
	Conflicts []*manifest.Error  // fields that other writers have set and that would be overwritten
	Tracked   bool               // Next already has its final managedFields
	Dirty     bool               // Next must be stored
	Reviewed  bool               // see Set.Reviewed
	Committed bool               // a definition that is already stored, ahead of the rest of its set

	Kind   *object.Kind
	Stored object.Object // the form of Next that enters the log
	Result Result
	Err    error // why the change was rejected before the rules were applied
}

// SetNext records the desired object and whether it is new, changed or unchanged.
func (w *Write) SetNext(next object.Object, action string) {
	w.Next = next
	w.Result.Action = action
	w.Dirty = action != manifest.Unchanged
}

// CopyFor returns a copy of w that the steps of one attempt can modify.
func (w *Write) CopyFor(set *Set) *Write {
	out := *w
	out.Set = set
	out.Result.Warnings = slices.Clone(w.Result.Warnings)
	if w.Next != nil && IsExtension(w.Key.Kind) {
		out.Next = object.KindOf(w.Next).Shallow(w.Next) // they may be large, and steps only replace fields
	} else if next, ok := w.Next.(runtime.Object); ok { // no step modifies the other kinds
		out.Next = next.DeepCopyObject().(object.Object)
	}
	return &out
}

// Contains reports whether the set has a manifest for key.
func (set *Set) Contains(key state.Key) bool {
	return slices.ContainsFunc(set.Manifests, func(m manifest.Manifest) bool { return m.Key() == key })
}

// KindRules holds what differs between built-in and custom kinds: how an object is merged,
// defaulted and validated. One of the first three methods is called for a write, and then Admit.
type KindRules interface {
	// Merge applies w.Manifest to the live object.
	Merge(context.Context, *Write) error
	// Patch patches the live object. version selects one of a custom kind's versions.
	Patch(ctx context.Context, w *Write, version string, req *skeinv1.PatchRequest) error
	// Replace replaces the live object with a complete one that has its final managedFields.
	Replace(w *Write, obj object.Object, subresource string) error
	// Admit calls the webhooks and validates their result.
	Admit(context.Context, *Write) error
}

// IsExtension reports whether a kind is custom or CustomResourceDefinition. Kubernetes' libraries
// validate these kinds, so skein's field rules do not apply.
func IsExtension(kind string) bool {
	return object.IsCustom(kind) || kind == object.KindCustomResourceDefinition
}

// A ClaimRestorer records host claims for the Ingresses and Gateways of one restore transaction.
type ClaimRestorer struct {
	Resolver *sites.Resolver
	Restored map[state.Key]bool // the prerequisites of the whole restore, including all its Ingresses and Gateways
	Now      time.Time
}

// CheckMayApply calls CheckApply for a manifest. The callers of other changes authorize them.
func (w *Write) CheckMayApply() error {
	if w.Manifest == nil {
		return nil
	}
	return CheckApply(w.By, w.Key, w.Before != nil)
}

// Resizes reports whether the write changes the resources of a Pod.
func (w *Write) Resizes() bool { return w.Dirty && w.Subresource == manifest.SubresourceResize }

// Resizes reports whether the set is the resize of a Pod.
func (set *Set) Resizes() bool { return len(set.Writes) == 1 && set.Writes[0].Resizes() }

// A RestoreSet is the part of a Set that only a restore needs.
type RestoreSet struct {
	Saved  []*manifest.Saved
	Claims *ClaimRestorer // belongs to one attempt
}

// HookState is computed once for all writes of a set.
type HookState struct {
	Active     bool                         // any webhook or admission policy is registered
	Namespaces map[string]map[string]string // labels of the namespaces among the manifests
}
