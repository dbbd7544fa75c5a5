package store

import (
	"context"
	"errors"
	"maps"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionregistration"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store/webhook"
	"github.com/skein-dev/skein/agent/store/webhook/condition"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// checkMatchConditions rejects a webhook configuration whose expressions do not compile.
func (*Store) checkMatchConditions(w *write) error {
	problems := condition.Check(admissionregistration.Webhooks(w.next))
	if len(problems) == 0 {
		return nil
	}
	p := problems[0]
	return withField(p.Path, errorf(Invalid, "", "%s: %s: %s", describeKey(object.KeyOf(w.next)), p.Path, p.Msg))
}

// errNotReviewed stops a plan that needs the answers of webhooks. A plan may hold locks, so it
// cannot wait for them.
var errNotReviewed = errors.New("webhooks have not reviewed the change yet")

// reviews holds the answers of admission webhooks between the attempts of one request. A nil
// *reviews admits everything.
type reviews struct {
	by         Writer
	dryRun     bool
	namespaces map[string]map[string]string // labels of the namespaces that the request writes
	byKey      map[state.Key]*review
	pending    []*review
}

// A review is the admission of the change to one version of a row.
type review struct {
	key     state.Key
	version uint64
	write   *webhook.Write

	done     bool
	admitted object.Object
	warnings []string
}

func newReviews(by Writer, dryRun bool, manifests []manifest.Manifest) *reviews {
	if !by.Webhooks.Active() {
		return nil
	}
	r := &reviews{by: by, dryRun: dryRun, namespaces: map[string]map[string]string{}, byKey: map[state.Key]*review{}}
	for i := range manifests {
		if m := &manifests[i]; m.Kind.Name == object.KindNamespace {
			r.namespaces[m.Object.GetName()] = map[string]string{}
			maps.Copy(r.namespaces[m.Object.GetName()], m.Object.GetLabels())
		}
	}
	return r
}

// newWrite describes a change for webhooks. It has no objects yet.
func (s *Store) newWrite(r *reviews, key state.Key) *webhook.Write {
	w := &webhook.Write{User: r.by.User, DryRun: r.dryRun, NamespaceLabels: r.namespaces[key.Namespace]}
	if row, ok := s.state().Get(state.Key{Kind: object.KindNamespace, Name: key.Namespace}); ok && w.NamespaceLabels != nil {
		w.NamespaceLabels = labels.Merge(object.Labels(row), w.NamespaceLabels)
	}
	return w
}

// reviewed returns the review of a change, or nil if no webhook matches it. It returns
// errNotReviewed if the webhooks must be called first. The caller must then not modify the objects.
func (s *Store) reviewed(r *reviews, key state.Key, version uint64, old, next object.Object) (v *review, err error) {
	if r == nil {
		return v, nil
	}
	if known := r.byKey[key]; known != nil && known.done && known.version == version {
		return known, nil
	}
	w := s.newWrite(r, key)
	if w.Old, w.New = old, next; !r.by.Webhooks.Matches(w) {
		return v, nil
	}
	r.byKey[key] = &review{key: key, version: version, write: w}
	r.pending = append(r.pending, r.byKey[key])
	return nil, errNotReviewed
}

// waiting reports whether the current plan has asked for reviews.
func (r *reviews) waiting() bool { return r != nil && len(r.pending) > 0 }

// reviewChange returns next as the webhooks have admitted it, and updates the action and the
// warnings of out. before and old are nil for a new object.
func (s *Store) reviewChange(r *reviews, before *state.Row, old, next object.Object, out *Result) (object.Object, error) {
	var version uint64
	if before != nil {
		version = before.Version
	}
	v, err := s.reviewed(r, object.KeyOf(next), version, old, next)
	if v == nil {
		return next, err
	}
	out.Warnings = append(out.Warnings, v.warnings...)
	if v.admitted == v.write.New {
		return next, nil
	}
	var ignored []string
	next, out.Action, ignored, err = manifest.Mutated(v.admitted, v.write.New, old)
	if err != nil {
		return nil, errorf(Invalid, "", "a mutating webhook has made the object invalid: %v", err)
	}
	out.Warnings = append(out.Warnings, ignored...)
	return next, nil
}

// commitReviewed is like commitKinds for a plan that may ask for reviews.
func (s *Store) commitReviewed(ctx context.Context, r *reviews, services bool, plan func() (*logv1.Txn, error)) (uint64, error) {
	for range maxCommitAttempts {
		index, err := s.commitKinds(ctx, services, plan)
		if !errors.Is(err, errNotReviewed) {
			return index, err
		}
		for _, v := range r.pending {
			if v.admitted, err = r.by.Webhooks.AdmitStored(webhook.WithWarnings(ctx, &v.warnings), v.write); err != nil {
				return 0, webhookError(v.key, err)
			}
			v.done = true
		}
		r.pending = nil
	}
	return 0, errorf(Conflict, "try again", "too many concurrent changes to these objects"+nothingChanged)
}

// reviewRemoval calls the webhooks for the deletion of an object, and returns their warnings.
func (s *Store) reviewRemoval(ctx context.Context, by Writer, key state.Key, opt DeleteOptions) (warnings []string, err error) {
	row, exists := s.state().Get(key)
	if !exists || !by.Webhooks.Active() {
		return nil, nil
	}
	w := &webhook.Write{User: by.User, DryRun: opt.DryRun}
	if w.Old, err = s.decodeDeleted(row); err != nil {
		return nil, err
	}
	_, err = by.Webhooks.AdmitStored(webhook.WithWarnings(ctx, &warnings), w)
	return warnings, webhookError(key, err)
}

// decodeDeleted returns the object in row, decrypted if possible. A Secret that cannot be decrypted
// can still be deleted.
func (s *Store) decodeDeleted(row *state.Row) (object.Object, error) {
	if unsealed, err := s.Unsealed(row); err == nil {
		row = unsealed
	}
	return object.DecodeAny(row)
}

// reviewCustom makes req call the webhooks for a custom object.
func (s *Store) reviewCustom(w *untypedWrite, req *crd.Request) {
	if w.reviews == nil {
		return
	}
	key, kind := w.plan.result.Key, w.fields.Kind
	res := webhook.Resource{GroupVersionResource: kind.GroupVersion().WithResource(w.def.Names.Plural), Kind: kind}
	change, hooks := s.newWrite(w.reviews, key), w.reviews.by.Webhooks
	var old runtime.Object
	if w.live != nil {
		old = w.live
	}
	req.Mutate = func(ctx context.Context, u *unstructured.Unstructured) error {
		return webhookError(key, hooks.MutateView(webhook.WithWarnings(ctx, &w.plan.result.Warnings), change, res, u, old))
	}
	req.Admit = func(ctx context.Context, u *unstructured.Unstructured) error {
		return webhookError(key, hooks.ValidateView(webhook.WithWarnings(ctx, &w.plan.result.Warnings), change, res, u, old))
	}
}

// reviewDefinition calls the webhooks for a CustomResourceDefinition.
func (s *Store) reviewDefinition(ctx context.Context, w *untypedWrite) (err error) {
	if w.reviews == nil {
		return nil
	}
	change := s.newWrite(w.reviews, w.plan.result.Key)
	change.Old, change.New = w.plan.old, w.plan.next
	w.plan.next, err = w.reviews.by.Webhooks.AdmitStored(webhook.WithWarnings(ctx, &w.plan.result.Warnings), change)
	return webhookError(w.plan.result.Key, err)
}

// maxWebhookMessage limits the characters of a webhook's message in an error.
const maxWebhookMessage = 4096

// webhookError converts a refusal or a failed call to an *Error. It returns other errors as they are.
func webhookError(key state.Key, err error) error {
	status, ok := errors.AsType[*apierrors.StatusError](err)
	if !ok {
		return err
	}
	text, hint := status.ErrStatus.Message, ""
	if d := status.ErrStatus.Details; d != nil && apierrors.IsInternalError(status) && len(d.Causes) == 1 {
		text, hint = d.Causes[0].Message, `run "skein status" to see the failing webhooks`
	}
	return errorf(Refused, hint, "%s/%s: %s", singular(key), key.Name, webhook.Printable(text, maxWebhookMessage))
}
