package access

import (
	"reflect"

	admissionv1 "k8s.io/api/admissionregistration/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionpolicy"
	"github.com/skein-dev/skein/agent/store/celpolicy"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// AdmitPolicy validates a policy or a binding, and sets whether a policy is active. An object that an
// earlier release stored may stay invalid until its spec changes or it is activated.
func (ru *Rules) AdmitPolicy(w *request.Write) error {
	if w.Key.Kind == admissionpolicy.KindPolicy {
		active := w.Old == nil || admissionpolicy.IsActive(w.Old)
		if w.By.Exempt(request.RuleActivation) { // a restored policy keeps the state that it was saved with
			active = admissionpolicy.IsActive(w.Next)
		}
		admissionpolicy.SetActive(w.Next, active)
	}
	unchanged := w.Old != nil && reflect.DeepEqual(w.Kind.Spec(w.Old), w.Kind.Spec(w.Next))
	if w.By.Exempt(request.RulePolicies) || unchanged && w.By.Source != request.FromActivation {
		return nil
	}
	problems := admissionpolicy.Validate(w.Next)
	if p, ok := w.Next.(*admissionv1.ValidatingAdmissionPolicy); ok && len(problems) == 0 {
		var err error
		if problems, err = celpolicy.Check(&p.Spec); err != nil {
			return err
		}
	}
	if len(problems) == 0 {
		return nil
	}
	p := problems[0]
	return reject.WithField(p.Path, reject.Errorf(reject.Invalid, p.Hint, "%s: %s: %s", describe.Key(w.Key), p.Path, p.Msg))
}

// WarnInactivePolicy warns about an inactive policy, or about a binding of one.
func (ru *Rules) WarnInactivePolicy(set *request.Set, i int) ([]string, error) {
	policy := set.Out.Objects[i]
	if b, ok := policy.(*admissionv1.ValidatingAdmissionPolicyBinding); ok {
		row, exists := ru.Rows().Get(state.Key{Kind: admissionpolicy.KindPolicy, Name: b.Spec.PolicyName})
		if !exists {
			return warnMissingPolicy(set, b), nil
		}
		var err error
		if policy, err = object.DecodeAny(row); err != nil {
			return nil, err
		}
	}
	if admissionpolicy.IsActive(policy) {
		return nil, nil
	}
	warning := "validatingadmissionpolicy/" + policy.GetName() + " is inactive and only warns; "
	return []string{warning + "an administrator can activate it with: " + admissionpolicy.ActivateCommand(policy.GetName())}, nil
}

func warnMissingPolicy(set *request.Set, b *admissionv1.ValidatingAdmissionPolicyBinding) []string {
	if set.By.SeparateRequests {
		return nil
	}
	for i := range set.Manifests {
		if set.Manifests[i].Key() == (state.Key{Kind: admissionpolicy.KindPolicy, Name: b.Spec.PolicyName}) {
			return nil
		}
	}
	return []string{"validatingadmissionpolicybinding/" + b.Name + " has no effect, because the policy " + b.Spec.PolicyName + " does not exist"}
}
