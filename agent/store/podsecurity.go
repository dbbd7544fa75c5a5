package store

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/podsecurity"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/consensus/state"
)

// decodeNamespace returns the Namespace in row, or nil if row is nil.
func decodeNamespace(row *state.Row) (*corev1.Namespace, error) {
	if row == nil {
		return nil, nil
	}
	return object.Decode[corev1.Namespace](row)
}

// namespaceAfter returns a namespace as it will be once set is applied, or nil if there is none.
func (s *Store) namespaceAfter(by Writer, name string, set []manifest.Manifest) (*corev1.Namespace, error) {
	key := state.Key{Kind: object.KindNamespace, Name: name}
	row, exists := s.state().Get(key)
	ns, err := decodeNamespace(row)
	if err != nil {
		return nil, err
	}
	stored := ns
	for i := range set {
		// A manifest may include a namespace that the writer cannot change; see marksProjectOnly.
		if given, ok := set[i].Object.(*corev1.Namespace); ok && given.Name == name && (by.Source == FromRestore || checkApply(by, key, exists) == nil) {
			ns = given.DeepCopy()
			s.setLabelActive(by, ns, stored)
		}
	}
	return ns, nil
}

// setLabelActive decides whether the enforce label of next is in effect. old may be nil.
func (s *Store) setLabelActive(by Writer, next, old *corev1.Namespace) {
	unchanged := old != nil && old.Labels[podsecurity.LabelEnforce] == next.Labels[podsecurity.LabelEnforce]
	active := unchanged && podsecurity.IsActive(old)
	switch {
	case by.exempt(ruleActivation): // a restored label keeps the state that it was saved with
		active = active || podsecurity.IsActive(next)
	case !unchanged:
		podsecurity.SetActive(next, true)
		active = !podsecurity.GrantsHostAccess(next) || by.can(changePodPolicy(next.Name)) == nil
	}
	podsecurity.SetActive(next, active)
}

// admitNamespace requires a separate permission to change the host access that a namespace grants,
// or to relax its Pod Security labels. A writer that may change every namespace may tighten them.
func (s *Store) admitNamespace(w *write) error {
	next := w.next.(*corev1.Namespace)
	old, err := decodeNamespace(w.before)
	if err != nil {
		return err
	}
	if errs := podsecurity.Validate(next, old); len(errs) > 0 && !w.by.exempt(rulePolicies) {
		return &Error{Reason: Invalid, Causes: errs, Message: errs.ToAggregate().Error() + nothingChanged}
	}
	s.setLabelActive(w.by, next, old)
	relabeled := old != nil && !podsecurity.SameLabels(next, old) &&
		(podsecurity.Relaxes(next, old) || w.by.can(authz.Action("patch", "", "namespaces")) != nil)
	if relabeled || !object.SamePolicies(next, old) {
		return w.by.can(changePodPolicy(next.Name))
	}
	return nil
}

// checkPodSecurity rejects Pod settings that the namespace does not allow. The node checks the
// privileges again before it runs the Pod. As in Kubernetes, the enforce label applies to Pods and
// not to templates; controller.Admission applies it to the Pods that controllers create.
func (s *Store) checkPodSecurity(w *write) error {
	key := object.KeyOf(w.next)
	ns, err := s.namespaceAfter(w.by, key.Namespace, w.batch.given)
	if err != nil {
		return err
	}
	if err := enforceStandard(w, ns); err != nil {
		return err
	}
	placed, err := s.placementAfter(w)
	if err != nil {
		return err
	}
	var violations []violation
	for _, p := range object.PrivilegesBeyond(placed, w.next) {
		if !p.AllowedBy(ns) {
			violations = append(violations, violation{Privilege: p, key: key, namespace: ns, kubectl: w.by.KubectlHints})
		}
	}
	if len(violations) > 0 {
		return violationErrors(violations)[0] // all violations are in one namespace
	}
	if err := checkHostNetwork(w, ns); err != nil {
		return err
	}
	template, _ := object.PodTemplateOf(w.next)
	if text := podsecurity.Audit(ns, template.Meta, template.Spec); text != "" && w.by.Audit != nil {
		w.by.Audit(key, text)
	}
	return nil
}

// enforceStandard rejects a Pod that violates the namespace's enforce label. A Pod that predates the
// label can be restored, and can be changed except for its images and ephemeral containers.
func enforceStandard(w *write, ns *corev1.Namespace) error {
	pod, ok := w.next.(*corev1.Pod)
	if !ok || w.by.exempt(rulePolicies) {
		return nil
	}
	why := podsecurity.Enforce(ns, pod)
	if why == nil {
		return nil
	}
	if w.before != nil {
		old, err := object.Decode[corev1.Pod](w.before)
		if err != nil {
			return err
		}
		if known := podsecurity.Enforce(ns, old); known != nil && known.Error() == why.Error() && sameImages(&old.Spec, &pod.Spec) {
			return nil
		}
	}
	return &Error{
		Reason: Forbidden, Why: why.Error(), Message: fmt.Sprintf("%s %v%s", describeKey(object.KeyOf(pod)), why, nothingChanged),
		Hint: "change the Pod, or ask an administrator to change the namespace's label " + podsecurity.LabelEnforce,
	}
}

func sameImages(a, b *corev1.PodSpec) bool {
	same := func(a, b corev1.Container) bool { return a.Image == b.Image }
	return slices.EqualFunc(a.InitContainers, b.InitContainers, same) && slices.EqualFunc(a.Containers, b.Containers, same) &&
		len(a.EphemeralContainers) == len(b.EphemeralContainers)
}

// checkHostNetwork keeps a writer that is limited to some namespaces from turning on hostNetwork.
// Such a Pod has the node's address, which passes every NetworkPolicy, and can capture the node's
// traffic. Other writers can already run Pods in the namespaces that those policies protect.
func checkHostNetwork(w *write, ns *corev1.Namespace) error {
	template, _ := object.PodTemplateOf(w.next)
	if !template.Spec.HostNetwork || w.by.exempt(rulePolicies) || (object.Privilege{Policy: object.AnnotationPrivileged}).AllowedBy(ns) {
		return nil
	}
	key := object.KeyOf(w.next)
	if w.by.can(authz.OnKey("create", key).In("", "")) == nil || w.by.can(changePodPolicy(key.Namespace)) == nil {
		return nil
	}
	if w.before != nil {
		old, err := object.DecodeAny(w.before)
		if err != nil {
			return err
		}
		if before, _ := object.PodTemplateOf(old); before.Spec.HostNetwork {
			return nil // the writer can already run commands in these Pods
		}
	}
	field := schema.Dotted(template.Path, "spec.hostNetwork")
	return withField(field, errorf(Forbidden,
		fmt.Sprintf("publish a port instead, or ask an administrator to apply it or to annotate the namespace with %s=%s", object.AnnotationPrivileged, core.PolicyAllow),
		"namespace %q does not allow its users to use the host network, which bypasses NetworkPolicies (%s/%s: %s)%s",
		key.Namespace, singular(key), key.Name, field, nothingChanged))
}

// InactivePodSecurity returns the namespaces whose enforce label awaits activation.
func (s *Store) InactivePodSecurity() (out []*corev1.Namespace) {
	for _, row := range s.state().List(object.KindNamespace, "", "") {
		if ns, err := decodeNamespace(row); err == nil && podsecurity.AwaitsActivation(ns) {
			out = append(out, ns)
		}
	}
	return out
}

// ActivatePodSecurity makes the enforce label of a namespace take effect. The action is
// manifest.Configured if the label was inactive.
func (s *Store) ActivatePodSecurity(ctx context.Context, by Writer, key state.Key) (Result, error) {
	name := key.Name
	key = state.Key{Kind: object.KindNamespace, Name: name}
	if err := by.can(changePodPolicy(name)); err != nil {
		return Result{}, err
	}
	return s.Change(ctx, by.From(FromActivation), Options{}, Change{Key: key, MustExist: true, Edit: func(live object.Object) (object.Object, error) {
		ns := live.(*corev1.Namespace)
		if !podsecurity.AwaitsActivation(ns) && !podsecurity.IsActive(ns) {
			return nil, errorf(Invalid, "set it to privileged, baseline or restricted", "namespace %q has no valid label %s", name, podsecurity.LabelEnforce)
		}
		podsecurity.SetActive(ns, true)
		return ns, nil
	}})
}

// warnPodSecurity warns about a Pod or template that violates the namespace's warn or enforce level.
func (s *Store) warnPodSecurity(set *changeSet, i int) ([]string, error) {
	obj := set.out.Objects[i]
	ns, err := s.namespaceAfter(set.by, obj.GetNamespace(), set.given)
	if err != nil {
		return nil, err
	}
	template, _ := object.PodTemplateOf(obj)
	warnings := podsecurity.Warnings(ns, template.Meta, template.Spec)
	for j, text := range warnings {
		warnings[j] = object.KindOf(obj).Singular + "/" + obj.GetName() + " " + text
	}
	return warnings, nil
}

// warnPodSecurityLabels warns about labels that have no effect, and about existing Pods that violate
// a new enforce level.
func (s *Store) warnPodSecurityLabels(set *changeSet, i int) (warnings []string, err error) {
	ns := set.out.Objects[i].(*corev1.Namespace)
	prefix := "namespace/" + ns.Name + ": "
	for _, key := range podsecurity.UnknownLabels(ns) {
		warnings = append(warnings, prefix+"the label "+key+" has no effect; the modes are enforce, warn and audit")
	}
	if podsecurity.AwaitsActivation(ns) {
		warning := prefix + "the label " + podsecurity.LabelEnforce + " is inactive and does not " + podsecurity.Effect(ns) + "; "
		return append(warnings, warning+"an administrator can activate it with: skein auth activate namespace/"+ns.Name), nil
	}
	row, _ := s.state().Get(object.KeyOf(ns))
	old, err := decodeNamespace(row)
	if err != nil || podsecurity.SameEnforcement(ns, old) {
		return warnings, err
	}
	if pods := s.ViolatingPods(ns); pods != "" {
		warnings = append(warnings, prefix+"existing Pods violate the new PodSecurity enforce level; they keep running, but cannot be replaced: "+pods)
	}
	return warnings, nil
}

// ViolatingPods names some of the unfinished Pods that a namespace's enforce label rejects, or would
// reject if it were active. It returns "" if there are none.
func (s *Store) ViolatingPods(ns *corev1.Namespace) string {
	ns = ns.DeepCopy()
	podsecurity.SetActive(ns, true)
	if !podsecurity.IsActive(ns) || podsecurity.GrantsHostAccess(ns) {
		return ""
	}
	var names []string
	for _, row := range s.state().List(object.KindPod, ns.Name, "") {
		if pod, err := object.Decode[corev1.Pod](row); err == nil && !core.PodFinished(pod) && podsecurity.Enforce(ns, pod) != nil {
			names = append(names, pod.Name)
		}
	}
	return joinFew(names)
}
