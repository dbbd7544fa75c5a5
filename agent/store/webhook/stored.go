package webhook

import (
	"context"
	"reflect"
	"slices"
	"strings"
	"sync"
	"unicode"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/warning"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionpolicy"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
)

// A Write is a change to a stored object that does not come from the Kubernetes API. Secret values
// are not encrypted.
type Write struct {
	User   user.Info
	Old    object.Object // nil for a creation
	New    object.Object // nil for a deletion
	DryRun bool
	// Subresource, if not empty, has the same type as the object.
	Subresource string
	// IgnoreFailures turns a failed call into a warning, regardless of the webhook's failurePolicy.
	IgnoreFailures bool
	// NamespaceLabels, if not nil, holds the labels of a namespace that is written together with
	// the object.
	NamespaceLabels map[string]string
	// Manifests are written together with the object. Policies see those that create an object as if
	// it already existed.
	Manifests []manifest.Manifest
}

func (w *Write) subject() object.Object {
	if w.New != nil {
		return w.New
	}
	return w.Old
}

// request returns the request for w with the given views of its objects.
func (w *Write) request(res Resource, subject metav1.Object, next, old runtime.Object) *request {
	var dryRun []string
	if w.DryRun {
		dryRun = []string{metav1.DryRunAll}
	}
	meta := func(kind string) metav1.TypeMeta {
		return metav1.TypeMeta{APIVersion: metav1.SchemeGroupVersion.String(), Kind: kind}
	}
	operation := admission.Update
	options := runtime.Object(&metav1.UpdateOptions{TypeMeta: meta("UpdateOptions"), DryRun: dryRun})
	if w.Old == nil && old == nil {
		operation = admission.Create
		options = &metav1.CreateOptions{TypeMeta: meta("CreateOptions"), DryRun: dryRun}
	} else if w.New == nil && next == nil {
		operation = admission.Delete
		options = &metav1.DeleteOptions{TypeMeta: meta("DeleteOptions"), DryRun: dryRun}
	}
	return &request{namespaceLabels: w.NamespaceLabels, manifests: w.Manifests, ignoreFailures: w.IgnoreFailures, Attributes: admission.NewAttributesRecord(
		next, old, res.Kind, subject.GetNamespace(), subject.GetName(), res.GroupVersionResource, w.Subresource, operation, options, w.DryRun, w.User)}
}

// viewRequest returns the request for w, or nil if no webhook or policy has a rule for it.
func (a *Admitter) viewRequest(w *Write) (r *request, err error) {
	hooks := a.hooks()
	bindings := a.bindings()
	if len(hooks) == 0 && len(bindings) == 0 {
		return r, nil
	}
	res, ok := a.cfg.Views.Resource(w.subject())
	bare := w.request(res, w.subject(), nil, nil)
	if !ok || !slices.ContainsFunc(hooks, func(h *hook) bool { _, ok := a.matchRules(h, bare); return ok }) &&
		!slices.ContainsFunc(bindings, func(b *binding) bool { _, ok := a.matchPolicyRules(b, bare); return ok }) {
		return r, nil
	}
	var views [2]runtime.Object
	for i, obj := range []object.Object{w.New, w.Old} {
		if obj == nil {
			continue
		}
		if views[i], err = a.cfg.Views.View(obj); err != nil {
			return nil, err
		}
	}
	return w.request(res, w.subject(), views[0], views[1]), nil
}

// Active reports whether any admission webhook or policy is registered. a may be nil.
func (a *Admitter) Active() bool { return len(a.hooks()) > 0 || len(a.bindings()) > 0 }

// MatchesCreate reports whether the rules and selectors of any webhook or active policy match the
// creation of obj. It does not block. a may be nil.
func (a *Admitter) MatchesCreate(obj object.Object) bool {
	r, err := a.viewRequest(&Write{New: obj})
	if r == nil {
		return err != nil // AdmitStored reports the error
	}
	return slices.ContainsFunc(a.hooks(), func(h *hook) bool { return a.matchHook(h, r) }) ||
		slices.ContainsFunc(a.bindings(), func(b *binding) bool {
			_, ok := a.matchBinding(b, r)
			return ok && admissionpolicy.IsActive(b.policy)
		})
}

// MutatesCreate is like MatchesCreate for the mutating webhooks alone.
func (a *Admitter) MutatesCreate(obj object.Object) bool {
	r, _ := a.viewRequest(&Write{New: obj}) // AdmitStored reports the error
	return r != nil && slices.ContainsFunc(a.hooks(), func(h *hook) bool { return h.mutating && a.matchHook(h, r) })
}

func (a *Admitter) matchHook(h *hook, r *request) bool {
	_, ok := a.matchRules(h, r)
	return ok && a.matchSelectors(h.selectors, r)
}

// AdmitStored calls the mutating and then the validating webhooks. It returns w.New itself if they
// change nothing. Otherwise the caller must validate the result. a may be nil.
func (a *Admitter) AdmitStored(ctx context.Context, w *Write) (object.Object, error) {
	r, err := a.viewRequest(w)
	if r == nil {
		return w.New, err
	}
	changed, err := a.mutate(ctx, r)
	if err != nil {
		return nil, err
	}
	out := w.New
	if changed {
		if out, err = a.cfg.Views.Stored(r.GetObject(), w.New); err != nil {
			return nil, err
		}
		view, err := a.cfg.Views.View(out) // with the defaults of the added fields
		if err != nil {
			return nil, err
		}
		r = w.request(r.resource(), out, view, r.GetOldObject())
	}
	return out, a.validate(ctx, r)
}

// AdmitCreate is like AdmitStored for the creation of obj.
func (a *Admitter) AdmitCreate(ctx context.Context, u user.Info, obj object.Object) (object.Object, error) {
	return a.AdmitStored(ctx, &Write{User: u, New: obj})
}

// AdmitConnection calls the webhooks for a stream to a subresource of a Pod. Changes to the options
// have no effect. a may be nil.
func (a *Admitter) AdmitConnection(ctx context.Context, u user.Info, pod state.Key, subresource string, options runtime.Object) error {
	if !a.Active() {
		return nil
	}
	kind := corev1.SchemeGroupVersion.WithKind(reflect.TypeOf(options).Elem().Name())
	options.GetObjectKind().SetGroupVersionKind(kind)
	r := &request{Attributes: admission.NewAttributesRecord(
		options, nil, kind, pod.Namespace, pod.Name, corev1.SchemeGroupVersion.WithResource("pods"), subresource, admission.Connect, nil, false, u)}
	if _, err := a.mutate(ctx, r); err != nil {
		return err
	}
	return a.validate(ctx, r)
}

// MutateView calls the mutating webhooks for an object that already has the form of the Kubernetes
// API, and modifies it in place. old is nil for a creation. w has no objects.
func (a *Admitter) MutateView(ctx context.Context, w *Write, res Resource, next, old runtime.Object) error {
	_, err := a.mutate(ctx, w.request(res, next.(metav1.Object), next, old))
	return err
}

// ValidateView is like MutateView for the validating webhooks.
func (a *Admitter) ValidateView(ctx context.Context, w *Write, res Resource, next, old runtime.Object) error {
	return a.validate(ctx, w.request(res, next.(metav1.Object), next, old))
}

// WithWarnings returns a context in which the warnings of webhooks are appended to list.
func WithWarnings(ctx context.Context, list *[]string) context.Context {
	return warning.WithWarningRecorder(ctx, &warningList{list: list})
}

type warningList struct {
	mu   sync.Mutex
	list *[]string
}

// These limit the warnings about one object.
const (
	maxWarnings      = 16
	maxWarningLength = 1024
)

func (w *warningList) AddWarning(_, text string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	text = Printable(text, maxWarningLength)
	if text != "" && len(*w.list) < maxWarnings && !slices.Contains(*w.list, text) {
		*w.list = append(*w.list, text)
	}
}

// Printable returns the first limit characters of a webhook's text, without the control characters
// that a terminal would interpret.
func Printable(text string, limit int) string {
	return strings.Map(func(r rune) rune {
		limit--
		if limit < 0 {
			return -1
		} else if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, text)
}
