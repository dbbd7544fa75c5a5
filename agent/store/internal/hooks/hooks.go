// Package hooks calls the admission webhooks and policies for a write.
package hooks

import (
	"context"
	"errors"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	kubeschema "k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionregistration"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/agent/store/webhook"
	"github.com/skein-dev/skein/agent/store/webhook/condition"
	"github.com/skein-dev/skein/consensus/state"
)

// A Caller calls webhooks for writes.
type Caller struct {
	Rows func() *state.Store
	// Webhooks is nil in a store that serves no users.
	Webhooks func() *webhook.Admitter
}

// CheckMatchConditions rejects a webhook configuration whose expressions do not compile.
func (c *Caller) CheckMatchConditions(w *request.Write) error {
	problems := condition.Check(admissionregistration.Webhooks(w.Next))
	if len(problems) == 0 {
		return nil
	}
	p := problems[0]
	return reject.WithField(p.Path, reject.Errorf(reject.Invalid, "", "%s: %s: %s", describe.Key(object.KeyOf(w.Next)), p.Path, p.Msg))
}

// Admitter returns the caller of webhooks, or nil if the store serves no users.
func (c *Caller) Admitter() *webhook.Admitter {
	if c.Webhooks == nil {
		return nil
	}
	return c.Webhooks()
}

// HookWrite describes a write for webhooks, without its objects. It returns nil if no webhook needs
// to see the write.
func (c *Caller) HookWrite(w *request.Write) *webhook.Write {
	set := w.Set
	if w.By.Exempt(request.RuleWebhooks) {
		return nil
	}
	if set.Hooks == nil {
		set.Hooks = &request.HookState{Active: c.Admitter().Active(), Namespaces: map[string]map[string]string{}}
		for i := range set.Manifests {
			if m := &set.Manifests[i]; m.Kind.Name == object.KindNamespace {
				set.Hooks.Namespaces[m.Object.GetName()] = m.Object.GetLabels()
			}
		}
	}
	if !set.Hooks.Active {
		return nil
	}
	out := &webhook.Write{User: w.By.User, Subresource: w.Subresource, DryRun: set.DryRun, IgnoreFailures: set.IgnoreFailedWebhooks, Manifests: set.Manifests}
	if given, ok := set.Hooks.Namespaces[w.Key.Namespace]; ok {
		var stored map[string]string
		if row, ok := c.Rows().Get(state.Key{Kind: object.KindNamespace, Name: w.Key.Namespace}); ok {
			stored = object.Labels(row)
		}
		out.NamespaceLabels = labels.Merge(stored, given)
	}
	return out
}

// Call returns next as the webhooks admit it, or next itself if they change nothing. old is
// nil for a creation, and next for a deletion.
func (c *Caller) Call(ctx context.Context, w *request.Write, old, next object.Object) (object.Object, error) {
	change := c.HookWrite(w)
	if change == nil {
		return next, nil
	}
	change.Old = old
	change.New = next
	w.Reviewed = true
	admitted, err := c.Admitter().AdmitStored(webhook.WithWarnings(ctx, &w.Result.Warnings), change)
	return admitted, webhookError(w.Key, err)
}

// AddWebhooks makes req call the webhooks for a custom object.
func (c *Caller) AddWebhooks(w *request.Write, req *crd.Request, kind kubeschema.GroupVersionKind) {
	change := c.HookWrite(w)
	if change == nil {
		return
	}
	res := webhook.Resource{GroupVersionResource: kind.GroupVersion().WithResource(req.Definition.Names.Plural), Kind: kind}
	var old runtime.Object
	if req.Old != nil {
		old = req.Old
	}
	req.Mutate = func(ctx context.Context, u *unstructured.Unstructured) error {
		return webhookError(w.Key, c.Admitter().MutateView(webhook.WithWarnings(ctx, &w.Result.Warnings), change, res, u, old))
	}
	req.Admit = func(ctx context.Context, u *unstructured.Unstructured) error {
		return webhookError(w.Key, c.Admitter().ValidateView(webhook.WithWarnings(ctx, &w.Result.Warnings), change, res, u, old))
	}
}

// AdmitConnection calls the webhooks for a stream to a Pod. options is the Kubernetes API's
// description of the stream, such as a PodExecOptions.
func (c *Caller) AdmitConnection(ctx context.Context, by request.Writer, pod state.Key, subresource string, options runtime.Object) error {
	return webhookError(pod, c.Admitter().AdmitConnection(ctx, by.User, pod, subresource, options))
}

// maxWebhookMessage limits the characters of a webhook's message in an error.
const maxWebhookMessage = 4096

// webhookError converts a refusal or a failed call to an *Error. It returns other errors as they are.
func webhookError(key state.Key, err error) error {
	status, ok := errors.AsType[*apierrors.StatusError](err)
	if !ok {
		return err
	}
	text := status.ErrStatus.Message
	hint := ""
	if refusal, ok := errors.AsType[*webhook.PolicyError](err); ok {
		text = refusal.Text
	} else if d := status.ErrStatus.Details; d != nil && apierrors.IsInternalError(status) && len(d.Causes) == 1 {
		text = d.Causes[0].Message
		hint = `run "skein status" to see the failing webhooks`
	}
	return &reject.Error{Reason: reject.Refused, Hint: hint, FromWebhook: true, Message: describe.Singular(key) + "/" + key.Name + ": " + webhook.Printable(text, maxWebhookMessage)}
}
