// Package quota describes ResourceQuotas and LimitRanges and computes how much of them Pods and
// other objects use. Enforcement is up to the callers.
package quota

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/scheduling/usage"
)

// ResourceQuotaKind describes ResourceQuotas.
func ResourceQuotaKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "ResourceQuota", APIVersion: "v1", Short: "quota", Namespaced: true, Manifest: true,
		Restore: kind.RestoreLast, Deletion: kind.DeleteAtOnce, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Immutable PodTemplate Scale Health RestoreStatus Explain",
		Fields: []schema.Rule{
			schema.Accept("spec.hard.*", "spec.scopes", "spec.scopeSelector.matchExpressions.scopeName", "spec.scopeSelector.matchExpressions.operator", "spec.scopeSelector.matchExpressions.values"),
			schema.ClusterSets("status"),
		},
	}, kind.Parts[corev1.ResourceQuota]{
		Columns: quotaColumns, Default: defaultQuota, Validate: validateQuota, Index: indexCounts,
		Spec:   func(q *corev1.ResourceQuota) any { return &q.Spec },
		Status: func(next, old *corev1.ResourceQuota) { next.Status = old.Status },
	})
}

// A scope is one condition on the Pods that a quota covers.
type scope = corev1.ScopedResourceSelectorRequirement

// scopes returns a quota's conditions. A Pod must meet all of them.
func scopes(q *corev1.ResourceQuota) (out []scope) {
	for _, name := range q.Spec.Scopes {
		out = append(out, scope{ScopeName: name, Operator: corev1.ScopeSelectorOpExists})
	}
	if s := q.Spec.ScopeSelector; s != nil {
		out = append(out, s.MatchExpressions...)
	}
	return out
}

func matchesScope(s *scope, p *usage.Pod) bool {
	switch s.ScopeName {
	case corev1.ResourceQuotaScopeBestEffort:
		return p.BestEffort
	case corev1.ResourceQuotaScopeNotBestEffort:
		return !p.BestEffort
	case corev1.ResourceQuotaScopeTerminating:
		return p.HasDeadline
	case corev1.ResourceQuotaScopeNotTerminating:
		return !p.HasDeadline
	}
	switch s.Operator {
	case corev1.ScopeSelectorOpIn:
		return slices.Contains(s.Values, p.Class)
	case corev1.ScopeSelectorOpNotIn:
		return !slices.Contains(s.Values, p.Class)
	case corev1.ScopeSelectorOpDoesNotExist:
		return p.Class == ""
	}
	return p.Class != ""
}

// ForPods returns a ResourceQuota's bounds on Pods. There are none if the quota only covers other
// objects.
func ForPods(q *corev1.ResourceQuota) usage.Quota {
	out := usage.Quota{Name: q.Name}
	for _, name := range slices.Sorted(maps.Keys(q.Spec.Hard)) {
		if b, ok := podBound(name); ok {
			hard := q.Spec.Hard[name]
			b.Hard = amount(b.Resource, hard)
			if b.Extended != "" && hard.CmpInt64(b.Hard) < 0 {
				b.Hard-- // a fraction allows no further unit
			}
			out.Bounds = append(out.Bounds, b)
		}
	}
	slices.SortStableFunc(out.Bounds, func(a, b usage.Bound) int { return cmp.Compare(a.Resource, b.Resource) })
	if all := scopes(q); len(all) > 0 {
		out.Covers = func(p *usage.Pod) bool {
			return !slices.ContainsFunc(all, func(s scope) bool { return !matchesScope(&s, p) })
		}
	}
	return out
}

// podBound returns the bound, without its amount, for a key of spec.hard that limits Pods.
func podBound(name corev1.ResourceName) (usage.Bound, bool) {
	if name == "count/pods" {
		return usage.Bound{Resource: usage.Pods}, true
	}
	if isExtended(name) {
		return usage.Bound{Resource: usage.Pods, Extended: strings.TrimPrefix(string(name), corev1.DefaultResourceRequestsPrefix)}, true
	}
	r, ok := usage.Named(string(name))
	return usage.Bound{Resource: r}, ok
}

// isExtended reports whether a key of spec.hard limits an extended resource.
func isExtended(name corev1.ResourceName) bool {
	res, requested := strings.CutPrefix(string(name), corev1.DefaultResourceRequestsPrefix)
	return requested && !strings.Contains(res, storageClassInfix) && podspec.IsExtended(corev1.ResourceName(res))
}

// isUnavailable reports whether a key of spec.hard limits huge pages or another resource that no
// node can have. Pods that request them are never scheduled.
func isUnavailable(name corev1.ResourceName) bool {
	res, requested := strings.CutPrefix(string(name), corev1.DefaultResourceRequestsPrefix)
	if len(validation.IsQualifiedName(res)) > 0 || strings.Contains(res, storageClassInfix) || isExtended(name) {
		return false
	}
	return strings.HasPrefix(res, corev1.ResourceHugePagesPrefix) || requested && strings.Contains(res, "/")
}

const (
	countControllers = "count/replicationcontrollers"
	noHugePages      = "no node has huge pages"
)

// defaultQuota renames a limit on ReplicationControllers to the key under which it is
// stored.
func defaultQuota(q *corev1.ResourceQuota) {
	hard, ok := q.Spec.Hard[corev1.ResourceReplicationControllers]
	if other, both := q.Spec.Hard[countControllers]; ok && (!both || other.Equal(hard)) {
		q.Spec.Hard[countControllers] = hard
		delete(q.Spec.Hard, corev1.ResourceReplicationControllers)
	}
}

// DropHugePageLimits removes the limits on huge pages from a manifest's quota and returns a warning
// for each.
func DropHugePageLimits(q *corev1.ResourceQuota) (warnings []schema.Problem) {
	for _, name := range drop(q, isUnavailable) {
		warnings = append(warnings, schema.Problem{Path: schema.Keyed("spec.hard", string(name)), Msg: "is ignored: " + noHugePages})
	}
	return warnings
}

// drop removes the matching limits and returns their keys. If the quota has no other limits, nothing
// is removed, so that the quota is rejected because of them.
func drop(q *corev1.ResourceQuota, match func(corev1.ResourceName) bool) []corev1.ResourceName {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(q.Spec.Hard)), func(name corev1.ResourceName) bool { return !match(name) })
	if len(names) == len(q.Spec.Hard) {
		return nil
	}
	for _, name := range names {
		delete(q.Spec.Hard, name)
	}
	return names
}

func amount(r usage.Resource, q resource.Quantity) int64 {
	if r == usage.RequestsCPU || r == usage.LimitsCPU {
		return q.MilliValue()
	}
	return q.Value()
}

func quantity(r usage.Resource, n int64) resource.Quantity { return resource.MustParse(r.Text(n)) }

const (
	hintPods = "for Pods, use pods, requests.cpu, requests.memory, limits.cpu, limits.memory, or the " +
		"ephemeral-storage equivalents"
	hintScope = "use BestEffort, NotBestEffort, Terminating, NotTerminating or PriorityClass"
)

func validateQuota(p *schema.Problems, q *corev1.ResourceQuota) {
	if len(q.Spec.Hard) == 0 {
		p.Hint("spec.hard", "set the namespace's limits, such as pods: 10", "is required")
	}
	for _, name := range slices.Sorted(maps.Keys(q.Spec.Hard)) {
		at := schema.Keyed("spec.hard", string(name))
		hard := q.Spec.Hard[name]
		b, forPods := podBound(name)
		_, counts := CountOf(name)
		switch {
		case name == corev1.ResourceReplicationControllers:
			p.Hint(at, "use only "+countControllers, "duplicates %s", countControllers)
		case isUnavailable(name):
			p.Hint(at, "remove it, or remove the quota if it has no other limits", "has no effect: %s", noHugePages)
		case !forPods && !counts:
			p.Hint(at, hintPods+"; for other objects, use services, configmaps, secrets, persistentvolumeclaims, "+
				"requests.storage or count/deployments.apps", "is not a supported quota resource")
		case hard.Sign() < 0:
			p.Add(at, "%s: cannot be negative", hard.String())
		case (forPods && b.Resource == usage.Pods && b.Extended == "" || counts && !isStorage(name)) && hard.MilliValue()%1000 != 0:
			p.Add(at, "%s: must be a whole number", hard.String())
		case !forPods && len(scopes(q)) > 0:
			p.Hint(at, "move it to a quota without scopes", "is not a Pod resource, but scopes only apply to Pods")
		}
	}
	for i, name := range q.Spec.Scopes {
		validateScope(p, schema.Indexed("spec.scopes", i), name)
	}
	if s := q.Spec.ScopeSelector; s != nil {
		for i := range s.MatchExpressions {
			at := schema.Indexed("spec.scopeSelector.matchExpressions", i)
			m := &s.MatchExpressions[i]
			validateScope(p, at+".scopeName", m.ScopeName)
			p.OneOf(at+".operator", string(m.Operator), "In", "NotIn", "Exists", "DoesNotExist")
			listed := m.Operator == corev1.ScopeSelectorOpIn || m.Operator == corev1.ScopeSelectorOpNotIn
			switch {
			case listed && m.ScopeName != corev1.ResourceQuotaScopePriorityClass:
				p.Hint(at+".operator", "use Exists", "only the scope PriorityClass takes values")
			case listed != (len(m.Values) > 0):
				p.Add(at+".values", "are required for the operators In and NotIn, and not allowed for others")
			}
		}
	}
}

func validateScope(p *schema.Problems, at string, name corev1.ResourceQuotaScope) {
	switch name {
	case corev1.ResourceQuotaScopeBestEffort, corev1.ResourceQuotaScopeNotBestEffort, corev1.ResourceQuotaScopeTerminating,
		corev1.ResourceQuotaScopeNotTerminating, corev1.ResourceQuotaScopePriorityClass:
	default:
		p.Hint(at, hintScope, "unsupported scope %q", schema.Clip(string(name)))
	}
}

var quotaColumns = []kind.ColumnOf[corev1.ResourceQuota]{
	kind.NameColumn[corev1.ResourceQuota](),
	{Name: "Request", Cell: func(q *corev1.ResourceQuota, _ *kind.TableOptions) string { return usedText(q, false) }},
	{Name: "Limit", Cell: func(q *corev1.ResourceQuota, _ *kind.TableOptions) string { return usedText(q, true) }},
	kind.AgeColumn[corev1.ResourceQuota](),
}

// usedText formats usage and hard limits as kubectl does, either for the limits.* resources or for
// all others.
func usedText(q *corev1.ResourceQuota, limits bool) string {
	var out []string
	for _, name := range slices.Sorted(maps.Keys(q.Spec.Hard)) {
		if strings.HasPrefix(string(name), "limits.") == limits {
			used := q.Status.Used[name]
			hard := q.Spec.Hard[name]
			out = append(out, string(name)+": "+used.String()+"/"+hard.String())
		}
	}
	return strings.Join(out, ", ")
}
