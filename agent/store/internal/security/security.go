// Package security enforces a namespace's Pod Security labels and the host access that it grants.
package security

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/podsecurity"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// Rules checks namespaces and Pod templates.
type Rules struct {
	Rows func() *state.Store

	Projects Projects
}

// Projects reads placements; see package projects.
type Projects interface {
	PlacementAfter(w *request.Write) (*placement.ProjectPlacement, error)
}

// namespaceAfter returns a namespace as it will be once set is applied, or nil if there is none.
func (ru *Rules) namespaceAfter(by request.Writer, name string, set []manifest.Manifest) (*corev1.Namespace, error) {
	key := state.Key{Kind: object.KindNamespace, Name: name}
	row, exists := ru.Rows().Get(key)
	ns, err := lookup.DecodeNamespace(row)
	if err != nil {
		return nil, err
	}
	stored := ns
	for i := range set {
		// A manifest may include a namespace that the writer cannot change.
		if given, ok := set[i].Object.(*corev1.Namespace); ok && given.Name == name && (by.Source == request.FromRestore || request.CheckApply(by, key, exists) == nil) {
			ns = given.DeepCopy()
			ru.setLabelActive(by, ns, stored)
		}
	}
	return ns, nil
}

// setLabelActive decides whether the enforce label of next is in effect. old may be nil.
func (ru *Rules) setLabelActive(by request.Writer, next, old *corev1.Namespace) {
	unchanged := old != nil && old.Labels[podsecurity.LabelEnforce] == next.Labels[podsecurity.LabelEnforce]
	active := unchanged && podsecurity.IsActive(old)
	switch {
	case by.Exempt(request.RuleActivation): // a restored label keeps the state that it was saved with
		active = active || podsecurity.IsActive(next)
	case !unchanged:
		podsecurity.SetActive(next, true)
		active = !podsecurity.GrantsHostAccess(next) || by.Check(request.ChangePodPolicy(next.Name)) == nil
	}
	podsecurity.SetActive(next, active)
}

// AdmitNamespace requires a separate permission to change the host access that a namespace grants,
// or to relax its Pod Security labels. A writer that may change every namespace may tighten them.
func (ru *Rules) AdmitNamespace(w *request.Write) error {
	next := w.Next.(*corev1.Namespace)
	old, err := lookup.DecodeNamespace(w.Before)
	if err != nil {
		return err
	}
	if errs := podsecurity.Validate(next, old); len(errs) > 0 && !w.By.Exempt(request.RulePolicies) {
		return &reject.Error{Reason: reject.Invalid, Causes: errs, Message: errs.ToAggregate().Error() + reject.NothingChanged}
	}
	ru.setLabelActive(w.By, next, old)
	relabeled := old != nil && !podsecurity.SameLabels(next, old) &&
		(podsecurity.Relaxes(next, old) || w.By.Check(authz.Action("patch", "", "namespaces")) != nil)
	if relabeled || !object.SamePolicies(next, old) {
		return w.By.Check(request.ChangePodPolicy(next.Name))
	}
	return nil
}

// CheckPodSecurity rejects Pod settings that the namespace does not allow. The node checks the
// privileges again before it runs the Pod. As in Kubernetes, the enforce label applies to Pods and
// not to templates; controller.Admission applies it to the Pods that controllers create.
func (ru *Rules) CheckPodSecurity(w *request.Write) error {
	key := object.KeyOf(w.Next)
	ns, err := ru.namespaceAfter(w.By, key.Namespace, w.Set.Given)
	if err != nil {
		return err
	}
	if err := enforceStandard(w, ns); err != nil {
		return err
	}
	placed, err := ru.Projects.PlacementAfter(w)
	if err != nil {
		return err
	}
	var violations []reject.Violation
	for _, p := range object.PrivilegesBeyond(placed, w.Next) {
		if !p.AllowedBy(ns) {
			violations = append(violations, reject.Violation{Privilege: p, Key: key, Namespace: ns, Kubectl: w.By.KubectlHints})
		}
	}
	if len(violations) > 0 {
		return reject.ViolationErrors(violations)[0] // all violations are in one namespace
	}
	if err := checkHostNetwork(w, ns); err != nil {
		return err
	}
	template, _ := object.PodTemplateOf(w.Next)
	if text := podsecurity.Audit(ns, template.Meta, template.Spec); text != "" && w.By.Audit != nil {
		w.By.Audit(key, text)
	}
	return nil
}

// enforceStandard rejects a Pod that violates the namespace's enforce label. A Pod that predates the
// label can be restored, and can be changed except for its images and ephemeral containers.
func enforceStandard(w *request.Write, ns *corev1.Namespace) error {
	pod, ok := w.Next.(*corev1.Pod)
	if !ok || w.By.Exempt(request.RulePolicies) {
		return nil
	}
	why := podsecurity.Enforce(ns, pod)
	if why == nil {
		return nil
	}
	if w.Before != nil {
		old, err := object.Decode[corev1.Pod](w.Before)
		if err != nil {
			return err
		}
		if known := podsecurity.Enforce(ns, old); known != nil && known.Error() == why.Error() && sameImages(&old.Spec, &pod.Spec) {
			return nil
		}
	}
	return &reject.Error{
		Reason: reject.Forbidden, Why: why.Error(), Message: fmt.Sprintf("%s %v%s", describe.Key(object.KeyOf(pod)), why, reject.NothingChanged),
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
func checkHostNetwork(w *request.Write, ns *corev1.Namespace) error {
	template, _ := object.PodTemplateOf(w.Next)
	if !template.Spec.HostNetwork || w.By.Exempt(request.RulePolicies) || (object.Privilege{Policy: object.AnnotationPrivileged}).AllowedBy(ns) {
		return nil
	}
	key := object.KeyOf(w.Next)
	if w.By.Check(authz.OnKey("create", key).In("", "")) == nil || w.By.Check(request.ChangePodPolicy(key.Namespace)) == nil {
		return nil
	}
	if w.Before != nil {
		old, err := object.DecodeAny(w.Before)
		if err != nil {
			return err
		}
		if before, _ := object.PodTemplateOf(old); before.Spec.HostNetwork {
			return nil // the writer can already run commands in these Pods
		}
	}
	field := schema.Dotted(template.Path, "spec.hostNetwork")
	return reject.WithField(field, reject.Errorf(reject.Forbidden,
		fmt.Sprintf("publish a port instead, or ask an administrator to apply it or to annotate the namespace with %s=%s", object.AnnotationPrivileged, core.PolicyAllow),
		"namespace %q does not allow its users to use the host network, which bypasses NetworkPolicies (%s/%s: %s)%s",
		key.Namespace, describe.Singular(key), key.Name, field, reject.NothingChanged))
}

// WarnPodSecurity warns about a Pod or template that violates the namespace's warn or enforce level.
func (ru *Rules) WarnPodSecurity(set *request.Set, i int) ([]string, error) {
	obj := set.Out.Objects[i]
	ns, err := ru.namespaceAfter(set.By, obj.GetNamespace(), set.Given)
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

// WarnPodSecurityLabels warns about labels that have no effect, and about existing Pods that violate
// a new enforce level.
func (ru *Rules) WarnPodSecurityLabels(set *request.Set, i int) (warnings []string, err error) {
	ns := set.Out.Objects[i].(*corev1.Namespace)
	prefix := "namespace/" + ns.Name + ": "
	for _, key := range podsecurity.UnknownLabels(ns) {
		warnings = append(warnings, prefix+"the label "+key+" has no effect; the modes are enforce, warn and audit")
	}
	if podsecurity.AwaitsActivation(ns) {
		warning := prefix + "the label " + podsecurity.LabelEnforce + " is inactive and does not " + podsecurity.Effect(ns) + "; "
		return append(warnings, warning+"an administrator can activate it with: skein auth activate namespace/"+ns.Name), nil
	}
	row, _ := ru.Rows().Get(object.KeyOf(ns))
	old, err := lookup.DecodeNamespace(row)
	if err != nil || podsecurity.SameEnforcement(ns, old) {
		return warnings, err
	}
	if pods := ru.ViolatingPods(ns); pods != "" {
		warnings = append(warnings, prefix+"existing Pods violate the new PodSecurity enforce level; they keep running, but cannot be replaced: "+pods)
	}
	return warnings, nil
}

// ViolatingPods names some of the unfinished Pods that a namespace's enforce label rejects, or would
// reject if it were active. It returns "" if there are none.
func (ru *Rules) ViolatingPods(ns *corev1.Namespace) string {
	ns = ns.DeepCopy()
	podsecurity.SetActive(ns, true)
	if !podsecurity.IsActive(ns) || podsecurity.GrantsHostAccess(ns) {
		return ""
	}
	var names []string
	for _, row := range ru.Rows().List(object.KindPod, ns.Name, "") {
		if pod, err := object.Decode[corev1.Pod](row); err == nil && !core.PodFinished(pod) && podsecurity.Enforce(ns, pod) != nil {
			names = append(names, pod.Name)
		}
	}
	return describe.Few(names)
}
