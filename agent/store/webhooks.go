package store

import (
	"context"
	"errors"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionregistration"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/store/webhook"
	"github.com/skein-dev/skein/agent/store/webhook/condition"
	"github.com/skein-dev/skein/consensus/state"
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

func (s *Store) webhooks() *webhook.Admitter {
	if s.cfg.Webhooks == nil {
		return nil
	}
	return s.cfg.Webhooks()
}

// hookState is computed once for all writes of a set.
type hookState struct {
	active     bool                         // any webhook or admission policy is registered
	namespaces map[string]map[string]string // labels of the namespaces among the manifests
}

// hookWrite describes a write for webhooks, without its objects. It returns nil if no webhook needs
// to see the write.
func (s *Store) hookWrite(w *write) *webhook.Write {
	set := w.batch
	if w.by.exempt(ruleWebhooks) {
		return nil
	}
	if set.hooks == nil {
		set.hooks = &hookState{active: s.webhooks().Active(), namespaces: map[string]map[string]string{}}
		for i := range set.manifests {
			if m := &set.manifests[i]; m.Kind.Name == object.KindNamespace {
				set.hooks.namespaces[m.Object.GetName()] = m.Object.GetLabels()
			}
		}
	}
	if !set.hooks.active {
		return nil
	}
	out := &webhook.Write{User: w.by.User, Subresource: w.Subresource, DryRun: set.DryRun, IgnoreFailures: set.IgnoreFailedWebhooks, Manifests: set.manifests}
	if given, ok := set.hooks.namespaces[w.Key.Namespace]; ok {
		var stored map[string]string
		if row, ok := s.state().Get(state.Key{Kind: object.KindNamespace, Name: w.Key.Namespace}); ok {
			stored = object.Labels(row)
		}
		out.NamespaceLabels = labels.Merge(stored, given)
	}
	return out
}

// callWebhooks returns next as the webhooks admit it, or next itself if they change nothing. old is
// nil for a creation, and next for a deletion.
func (s *Store) callWebhooks(ctx context.Context, w *write, old, next object.Object) (object.Object, error) {
	change := s.hookWrite(w)
	if change == nil {
		return next, nil
	}
	change.Old = old
	change.New = next
	w.reviewed = true
	admitted, err := s.webhooks().AdmitStored(webhook.WithWarnings(ctx, &w.result.Warnings), change)
	return admitted, webhookError(w.Key, err)
}

// addWebhooks makes req call the webhooks for a custom object.
func (s *Store) addWebhooks(w *write, req *crd.Request, kind schema.GroupVersionKind) {
	change := s.hookWrite(w)
	if change == nil {
		return
	}
	res := webhook.Resource{GroupVersionResource: kind.GroupVersion().WithResource(req.Definition.Names.Plural), Kind: kind}
	var old runtime.Object
	if req.Old != nil {
		old = req.Old
	}
	req.Mutate = func(ctx context.Context, u *unstructured.Unstructured) error {
		return webhookError(w.Key, s.webhooks().MutateView(webhook.WithWarnings(ctx, &w.result.Warnings), change, res, u, old))
	}
	req.Admit = func(ctx context.Context, u *unstructured.Unstructured) error {
		return webhookError(w.Key, s.webhooks().ValidateView(webhook.WithWarnings(ctx, &w.result.Warnings), change, res, u, old))
	}
}

// AdmitConnection calls the webhooks for a stream to a Pod. options is the Kubernetes API's
// description of the stream, such as a PodExecOptions.
func (s *Store) AdmitConnection(ctx context.Context, by Writer, pod state.Key, subresource string, options runtime.Object) error {
	return webhookError(pod, s.webhooks().AdmitConnection(ctx, by.User, pod, subresource, options))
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
	return &Error{Reason: Refused, Hint: hint, fromWebhook: true, Message: singular(key) + "/" + key.Name + ": " + webhook.Printable(text, maxWebhookMessage)}
}
