package previews

import (
	"slices"
	"strings"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionpolicy"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/reject"
)

// delegateCopy opens a new copy to the tokens of its source. It fails if they could do more in ns than
// in the source's namespace.
func (m *Manager) delegateCopy(ns *corev1.Namespace, record *cluster.ProjectCopy) error {
	refuse := func(reason string) error {
		return reject.Errorf(reject.Forbidden, "create the preview as a user with the edit role in both namespaces",
			"a token of project %s cannot create the preview %s, because %s%s", record.Source, ns.Name, reason, reject.NothingChanged)
	}
	row, exists := m.cfg.Rows().Get(lookup.NamespaceKey(record.Source))
	_, sourceIsCopy := m.cfg.Rows().Get(object.ProjectCopyKey(record.Source))
	switch {
	case !exists:
		return refuse("the project does not exist")
	case sourceIsCopy: // the data would escape that copy's isolation and expiry
		return refuse("the project is itself a preview")
	case m.cfg.Authorizer.BindsAccountsOf(ns.Name):
		return refuse("a binding grants a role to ServiceAccounts of that namespace")
	}
	for _, kind := range []string{object.KindResourceQuota, object.KindLimitRange} {
		if len(m.cfg.Rows().List(kind, record.Source, "")) > 0 {
			return refuse("the project's " + kind + " would not apply to it")
		}
	}

	source, err := lookup.DecodeNamespace(row)
	if err != nil {
		return err
	}
	for key, value := range source.Labels {
		if strings.HasPrefix(key, "pod-security.kubernetes.io/") && value != "privileged" { // that level grants host access
			metav1.SetMetaDataLabel(&ns.ObjectMeta, key, value)
		}
	}

	selectors, err := m.admissionSelectors()
	if err != nil {
		return err
	}
	escapes := func(selector *metav1.LabelSelector) bool {
		return selectsNamespace(selector, source) && !selectsNamespace(selector, ns)
	}
	if slices.ContainsFunc(selectors, escapes) {
		return refuse("a webhook or an admission policy of the project would not apply to it")
	}

	record.SourceUID = row.UID
	return nil
}

func selectsNamespace(selector *metav1.LabelSelector, ns *corev1.Namespace) bool {
	parsed, err := metav1.LabelSelectorAsSelector(selector)
	return err == nil && parsed.Matches(labels.Merge(ns.Labels, labels.Set{corev1.LabelMetadataName: ns.Name}))
}

// admissionSelectors returns the namespace selectors of all webhooks and admission policies.
func (m *Manager) admissionSelectors() (out []*metav1.LabelSelector, _ error) {
	add := func(match *admissionv1.MatchResources) {
		if match != nil {
			out = append(out, match.NamespaceSelector)
		}
	}
	for _, kind := range []string{
		object.KindMutatingWebhookConfiguration, object.KindValidatingWebhookConfiguration, admissionpolicy.KindPolicy, admissionpolicy.KindBinding,
	} {
		for _, row := range m.cfg.Rows().List(kind, "", "") {
			obj, err := object.DecodeAny(row)
			if err != nil {
				return nil, err
			}
			switch obj := obj.(type) {
			case *admissionv1.MutatingWebhookConfiguration:
				for i := range obj.Webhooks {
					out = append(out, obj.Webhooks[i].NamespaceSelector)
				}
			case *admissionv1.ValidatingWebhookConfiguration:
				for i := range obj.Webhooks {
					out = append(out, obj.Webhooks[i].NamespaceSelector)
				}
			case *admissionv1.ValidatingAdmissionPolicy:
				add(obj.Spec.MatchConstraints)
			case *admissionv1.ValidatingAdmissionPolicyBinding:
				add(obj.Spec.MatchResources)
			}
		}
	}
	return out, nil
}
