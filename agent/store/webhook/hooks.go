package webhook

import (
	"slices"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apiserver/pkg/admission/plugin/webhook/matchconditions"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionregistration"
	"github.com/skein-dev/skein/agent/store/webhook/condition"
	"github.com/skein-dev/skein/consensus/state"
)

// A hook is a webhook of a stored configuration. It is replaced when the configuration changes.
type hook struct {
	admissionregistration.Webhook
	selectors
	configuration state.Key
	mutating      bool
	conditions    func() matchconditions.Matcher
	health        health
}

// selectors select requests by the labels of their namespaces and objects.
type selectors struct{ namespaces, objects labels.Selector }

// hooks returns all webhooks in the order in which they are called.
func (a *Admitter) hooks() []*hook {
	if a == nil {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	s := a.cfg.Client.cfg.State()
	rows := slices.Concat(s.List(object.KindMutatingWebhookConfiguration, "", ""), s.List(object.KindValidatingWebhookConfiguration, "", ""))
	if slices.Equal(rows, a.rows) {
		return a.all
	}
	byRow := make(map[*state.Row][]*hook, len(rows))
	var all []*hook
	for _, row := range rows {
		hooks, known := a.byRow[row]
		if !known {
			hooks = hooksOf(row)
		}
		byRow[row] = hooks
		all = append(all, hooks...)
	}
	a.rows = rows
	a.byRow = byRow
	a.all = all
	return all
}

func hooksOf(row *state.Row) (out []*hook) {
	obj, err := object.DecodeAny(row)
	if err != nil {
		return nil // listing the configurations reports the error
	}
	object.Default(obj)
	for _, w := range admissionregistration.Webhooks(obj) {
		out = append(out, &hook{
			Webhook: w, configuration: row.Key, mutating: row.Key.Kind == object.KindMutatingWebhookConfiguration,
			selectors:  selectors{selectorOf(w.NamespaceSelector), selectorOf(w.ObjectSelector)},
			conditions: sync.OnceValue(func() matchconditions.Matcher { return condition.Matcher(&w) }),
		})
	}
	return out
}

func selectorOf(s *metav1.LabelSelector) labels.Selector {
	selector, err := metav1.LabelSelectorAsSelector(s)
	if err != nil { // validation prevents this
		return labels.Everything()
	}
	return selector
}
