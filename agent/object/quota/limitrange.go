package quota

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/scheduling/usage"
)

// LimitRangeKind describes LimitRanges.
func LimitRangeKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "LimitRange", APIVersion: "v1", Short: "limits", Namespaced: true, Manifest: true, Since: kind.FormatReleased + 4,
		Restore: kind.RestoreEarly, Deletion: kind.DeleteAtOnce, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Immutable Status PodTemplate Scale Index Health RestoreStatus Explain",
		Fields: []schema.Rule{schema.Accept(
			"spec.limits.type", "spec.limits.min.*", "spec.limits.max.*", "spec.limits.default.*", "spec.limits.defaultRequest.*", "spec.limits.maxLimitRequestRatio.*",
		)},
	}, kind.Parts[corev1.LimitRange]{
		Columns: rangeColumns, Default: defaultRange, Validate: validateRange,
		Spec: func(r *corev1.LimitRange) any { return &r.Spec },
	})
}

// defaultRange completes what containers get that say nothing, as in Kubernetes: the most that is
// allowed, and a request as large as the limit.
func defaultRange(r *corev1.LimitRange) {
	for i := range r.Spec.Limits {
		l := &r.Spec.Limits[i]
		if l.Type != corev1.LimitTypeContainer {
			continue
		}
		complete(&l.Default, l.Max)
		complete(&l.DefaultRequest, l.Default)
		complete(&l.DefaultRequest, l.Min)
	}
}

func complete(list *corev1.ResourceList, by corev1.ResourceList) {
	for name, q := range by {
		if _, given := (*list)[name]; !given {
			if *list == nil {
				*list = corev1.ResourceList{}
			}
			(*list)[name] = q.DeepCopy()
		}
	}
}

// bounded are the resources that containers and Pods are bounded by.
var bounded = []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory, corev1.ResourceEphemeralStorage}

func validateRange(p *schema.Problems, r *corev1.LimitRange) {
	if len(r.Spec.Limits) == 0 {
		p.Hint("spec.limits", "write what containers may take: [{type: Container, max: {memory: 2Gi}}]", "is missing, so that nothing is limited")
	}
	seen := map[corev1.LimitType]bool{}
	for i := range r.Spec.Limits {
		at, l := schema.Indexed("spec.limits", i), &r.Spec.Limits[i]
		if seen[l.Type] {
			p.Hint(at+".type", "write all of it into one", "there is another of type %s", l.Type)
		}
		seen[l.Type] = true
		names := bounded
		switch l.Type {
		case corev1.LimitTypeContainer:
		case corev1.LimitTypePod:
			for name, list := range map[string]corev1.ResourceList{"default": l.Default, "defaultRequest": l.DefaultRequest} {
				if len(list) > 0 {
					p.Hint(at+"."+name, "write it where type is Container", "is not for Pods: their containers get figures")
				}
			}
		case corev1.LimitTypePersistentVolumeClaim:
			names = []corev1.ResourceName{corev1.ResourceStorage}
			if len(l.Min) == 0 && len(l.Max) == 0 {
				p.Hint(at, "write min: {storage: 1Gi} or max: {storage: 100Gi}", "says neither min nor max")
			}
			for name, list := range map[string]corev1.ResourceList{"default": l.Default, "defaultRequest": l.DefaultRequest, "maxLimitRequestRatio": l.MaxLimitRequestRatio} {
				if len(list) > 0 {
					p.Hint(at+"."+name, "remove it", "is not for claims: each says how much it asks for")
				}
			}
		default:
			p.OneOf(at+".type", string(l.Type), string(corev1.LimitTypeContainer), string(corev1.LimitTypePod), string(corev1.LimitTypePersistentVolumeClaim))
			continue
		}
		validateItem(p, at, l, names)
	}
}

// validateItem checks that the figures of one type can be met.
func validateItem(p *schema.Problems, at string, l *corev1.LimitRangeItem, names []corev1.ResourceName) {
	lists := []struct {
		name string
		corev1.ResourceList
	}{{"min", l.Min}, {"defaultRequest", l.DefaultRequest}, {"default", l.Default}, {"max", l.Max}} // none may be less than one before it
	for i, list := range lists {
		for _, name := range slices.Sorted(maps.Keys(list.ResourceList)) {
			path, q := schema.Keyed(at+"."+list.name, string(name)), list.ResourceList[name]
			switch {
			case !slices.Contains(names, name):
				p.Hint(path, "write "+wordsOf(names), "is nothing that can be limited here")
				continue
			case q.Sign() < 0 || q.IsZero() && (list.name == "max" || list.name == "default"):
				p.Hint(path, "leave it out where there is no limit", "%s: want more than 0", q.String())
				continue
			case name == corev1.ResourceMemory && (list.name == "max" || list.name == "default") && q.Cmp(podspec.LeastMemory) < 0:
				p.Hint(path, podspec.BytesHint(q), "%s is less than %s, in which nothing starts", q.String(), podspec.LeastMemory.String())
				continue
			}
			for _, less := range lists[:i] {
				if least, given := less.ResourceList[name]; given && q.Cmp(least) < 0 {
					p.Add(path, "%s is less than %s, %s", q.String(), less.name, least.String())
					break
				}
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(l.MaxLimitRequestRatio)) {
		path, ratio := schema.Keyed(at+".maxLimitRequestRatio", string(name)), l.MaxLimitRequestRatio[name]
		switch {
		case !slices.Contains(names, name):
			p.Hint(path, "write "+wordsOf(names), "is nothing that can be limited here")
		case ratio.Cmp(resource.MustParse("1")) < 0:
			p.Add(path, "%s is less than 1: no limit is below its request", ratio.String())
		}
	}
}

func wordsOf(names []corev1.ResourceName) string {
	out := make([]string, len(names))
	for i, name := range names {
		out[i] = string(name)
	}
	return strings.Join(out, ", ")
}

// RangesOf is what a LimitRange bounds of containers and Pods.
func RangesOf(r *corev1.LimitRange) (out []usage.Range) {
	for i := range r.Spec.Limits {
		l := &r.Spec.Limits[i]
		if l.Type != corev1.LimitTypeContainer && l.Type != corev1.LimitTypePod {
			continue
		}
		for _, name := range bounded {
			of, _ := usage.Named(string(name))
			one := usage.Range{Resource: of, PerPod: l.Type == corev1.LimitTypePod, Min: amount(of, l.Min[name]), Max: amount(of, l.Max[name])}
			if ratio, given := l.MaxLimitRequestRatio[name]; given {
				one.Ratio = ratio.AsApproximateFloat64()
			}
			if one.Min > 0 || one.Max > 0 || one.Ratio > 0 {
				out = append(out, one)
			}
		}
	}
	return out
}

var rangeColumns = []kind.ColumnOf[corev1.LimitRange]{
	{Name: "NAME", Cell: func(r *corev1.LimitRange, _ *kind.TableOptions) string { return r.Name }},
	{Name: "DEFAULTS", Cell: func(r *corev1.LimitRange, _ *kind.TableOptions) string {
		var out []string
		for i := range r.Spec.Limits {
			l := &r.Spec.Limits[i]
			for _, name := range slices.Sorted(maps.Keys(l.DefaultRequest)) {
				request, limit := l.DefaultRequest[name], l.Default[name]
				text := string(name) + ": " + request.String()
				if !limit.IsZero() {
					text += "/" + limit.String()
				}
				out = append(out, text)
			}
		}
		return kind.OrNone(strings.Join(out, ", "))
	}},
	{Name: "MIN", Cell: func(r *corev1.LimitRange, _ *kind.TableOptions) string {
		return boundsText(r, func(l *corev1.LimitRangeItem) corev1.ResourceList { return l.Min })
	}},
	{Name: "MAX", Cell: func(r *corev1.LimitRange, _ *kind.TableOptions) string {
		return boundsText(r, func(l *corev1.LimitRangeItem) corev1.ResourceList { return l.Max })
	}},
	{Name: "RATIO", Wide: true, Cell: func(r *corev1.LimitRange, _ *kind.TableOptions) string {
		return boundsText(r, func(l *corev1.LimitRangeItem) corev1.ResourceList { return l.MaxLimitRequestRatio })
	}},
	{Name: kind.ColumnAge, Cell: func(r *corev1.LimitRange, _ *kind.TableOptions) string {
		return kind.Stamp(r.CreationTimestamp.Time)
	}},
}

// boundsText tells one sort of bounds of all types: "memory: 2Gi, Pod memory: 4Gi".
func boundsText(r *corev1.LimitRange, of func(*corev1.LimitRangeItem) corev1.ResourceList) string {
	var out []string
	for i := range r.Spec.Limits {
		list, before := of(&r.Spec.Limits[i]), ""
		if r.Spec.Limits[i].Type == corev1.LimitTypePod {
			before = "Pod "
		}
		for _, name := range slices.Sorted(maps.Keys(list)) {
			q := list[name]
			out = append(out, before+string(name)+": "+q.String())
		}
	}
	return kind.OrNone(strings.Join(out, ", "))
}
