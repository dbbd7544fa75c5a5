package store

import (
	"context"
	"reflect"

	admissionv1 "k8s.io/api/admissionregistration/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionpolicy"
	"github.com/skein-dev/skein/agent/store/celpolicy"
	"github.com/skein-dev/skein/consensus/state"
)

// admitPolicy validates a policy or a binding, and sets whether a policy is active. An object that an
// earlier release stored may stay invalid until its spec changes or it is activated.
func (s *Store) admitPolicy(w *write) error {
	if w.Key.Kind == admissionpolicy.KindPolicy {
		active := w.old == nil || admissionpolicy.IsActive(w.old)
		if w.by.exempt(ruleActivation) { // a restored policy keeps the state that it was saved with
			active = admissionpolicy.IsActive(w.next)
		}
		admissionpolicy.SetActive(w.next, active)
	}
	unchanged := w.old != nil && reflect.DeepEqual(w.kind.Spec(w.old), w.kind.Spec(w.next))
	if w.by.exempt(rulePolicies) || unchanged && w.by.Source != FromActivation {
		return nil
	}
	problems := admissionpolicy.Validate(w.next)
	if p, ok := w.next.(*admissionv1.ValidatingAdmissionPolicy); ok && len(problems) == 0 {
		var err error
		if problems, err = celpolicy.Check(&p.Spec); err != nil {
			return err
		}
	}
	if len(problems) == 0 {
		return nil
	}
	p := problems[0]
	return withField(p.Path, errorf(Invalid, p.Hint, "%s: %s: %s", describeKey(w.Key), p.Path, p.Msg))
}

// InactivePolicies returns the keys of the admission policies that only warn.
func (s *Store) InactivePolicies() (out []state.Key) {
	for _, row := range s.state().List(admissionpolicy.KindPolicy, "", "") {
		if p, err := object.DecodeAny(row); err == nil && !admissionpolicy.IsActive(p) {
			out = append(out, row.Key)
		}
	}
	return out
}

// ActivatePolicy lets an admission policy that an earlier release stored refuse requests. The action
// is manifest.Configured if the policy was inactive.
func (s *Store) ActivatePolicy(ctx context.Context, by Writer, key state.Key) (Result, error) {
	return s.Change(ctx, by.From(FromActivation), Options{}, Change{Key: key, MustExist: true, Edit: func(live object.Object) (object.Object, error) {
		if b, ok := live.(*admissionv1.ValidatingAdmissionPolicyBinding); ok {
			return nil, errorf(Invalid, "activate its policy: "+admissionpolicy.ActivateCommand(b.Spec.PolicyName), "%s needs no activation", describeKey(key))
		}
		admissionpolicy.SetActive(live, true)
		return live, nil
	}})
}

// warnInactivePolicy warns about an inactive policy, or about a binding of one.
func (s *Store) warnInactivePolicy(set *changeSet, i int) ([]string, error) {
	policy := set.out.Objects[i]
	if b, ok := policy.(*admissionv1.ValidatingAdmissionPolicyBinding); ok {
		row, exists := s.state().Get(state.Key{Kind: admissionpolicy.KindPolicy, Name: b.Spec.PolicyName})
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

func warnMissingPolicy(set *changeSet, b *admissionv1.ValidatingAdmissionPolicyBinding) []string {
	if set.by.SeparateRequests {
		return nil
	}
	for i := range set.manifests {
		if set.manifests[i].Key() == (state.Key{Kind: admissionpolicy.KindPolicy, Name: b.Spec.PolicyName}) {
			return nil
		}
	}
	return []string{"validatingadmissionpolicybinding/" + b.Name + " has no effect, because the policy " + b.Spec.PolicyName + " does not exist"}
}
