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
		Name: "LimitRange", APIVersion: "v1", Short: "limits", Namespaced: true, Manifest: true,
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

// defaultRange fills in the container defaults as Kubernetes does: the default limit is the
// maximum, and the default request is the default limit.
func defaultRange(r *corev1.LimitRange) {
	for i := range r.Spec.Limits {
		l := &r.Spec.Limits[i]
		if l.Type != corev1.LimitTypeContainer {
			continue
		}
		fillMissing(&l.Default, l.Max)
		fillMissing(&l.DefaultRequest, l.Default)
		fillMissing(&l.DefaultRequest, l.Min)
	}
}

func fillMissing(list *corev1.ResourceList, defaults corev1.ResourceList) {
	for name, q := range defaults {
		if _, ok := (*list)[name]; !ok {
			if *list == nil {
				*list = corev1.ResourceList{}
			}
			(*list)[name] = q.DeepCopy()
		}
	}
}

// limitedResources are the resources that can be limited for containers and Pods.
var limitedResources = []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory, corev1.ResourceEphemeralStorage}

func validateRange(p *schema.Problems, r *corev1.LimitRange) {
	if len(r.Spec.Limits) == 0 {
		p.Hint("spec.limits", "set limits for containers, such as [{type: Container, max: {memory: 2Gi}}]", "is required")
	}
	seen := map[corev1.LimitType]bool{}
	for i := range r.Spec.Limits {
		at := schema.Indexed("spec.limits", i)
		l := &r.Spec.Limits[i]
		if seen[l.Type] {
			p.Hint(at+".type", "merge them into one entry", "duplicate entry of type %s", l.Type)
		}
		seen[l.Type] = true
		names := limitedResources
		switch l.Type {
		case corev1.LimitTypeContainer:
		case corev1.LimitTypePod:
			for name, list := range map[string]corev1.ResourceList{"default": l.Default, "defaultRequest": l.DefaultRequest} {
				if len(list) > 0 {
					p.Hint(at+"."+name, "move it to the entry of type Container", "not allowed for Pods; defaults apply to containers")
				}
			}
		case corev1.LimitTypePersistentVolumeClaim:
			names = []corev1.ResourceName{corev1.ResourceStorage}
			if len(l.Min) == 0 && len(l.Max) == 0 {
				p.Hint(at, "set min: {storage: 1Gi} or max: {storage: 100Gi}", "must set min or max")
			}
			for name, list := range map[string]corev1.ResourceList{"default": l.Default, "defaultRequest": l.DefaultRequest, "maxLimitRequestRatio": l.MaxLimitRequestRatio} {
				if len(list) > 0 {
					p.Hint(at+"."+name, "remove it", "not allowed for claims, which always specify their size")
				}
			}
		default:
			p.OneOf(at+".type", string(l.Type), string(corev1.LimitTypeContainer), string(corev1.LimitTypePod), string(corev1.LimitTypePersistentVolumeClaim))
			continue
		}
		validateItem(p, at, l, names)
	}
}

// validateItem checks that the bounds of one entry are consistent.
func validateItem(p *schema.Problems, at string, l *corev1.LimitRangeItem, names []corev1.ResourceName) {
	lists := []struct {
		name string
		corev1.ResourceList
	}{{"min", l.Min}, {"defaultRequest", l.DefaultRequest}, {"default", l.Default}, {"max", l.Max}} // values must not decrease in this order
	for i, list := range lists {
		for _, name := range slices.Sorted(maps.Keys(list.ResourceList)) {
			path := schema.Keyed(at+"."+list.name, string(name))
			q := list.ResourceList[name]
			switch {
			case !slices.Contains(names, name):
				p.Hint(path, "supported resources: "+joinNames(names), "is not a supported resource for this limit type")
				continue
			case q.Sign() < 0 || q.IsZero() && (list.name == "max" || list.name == "default"):
				p.Hint(path, "remove it to set no limit", "%s: must be greater than 0", q.String())
				continue
			case name == corev1.ResourceMemory && (list.name == "max" || list.name == "default") && q.Cmp(podspec.MinMemory) < 0:
				p.Hint(path, podspec.BytesHint(q), "%s is less than %s, the minimum needed to start a container", q.String(), podspec.MinMemory.String())
				continue
			}
			for _, lower := range lists[:i] {
				if lowerBound, ok := lower.ResourceList[name]; ok && q.Cmp(lowerBound) < 0 {
					p.Add(path, "%s is less than %s (%s)", q.String(), lower.name, lowerBound.String())
					break
				}
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(l.MaxLimitRequestRatio)) {
		path := schema.Keyed(at+".maxLimitRequestRatio", string(name))
		ratio := l.MaxLimitRequestRatio[name]
		switch {
		case !slices.Contains(names, name):
			p.Hint(path, "supported resources: "+joinNames(names), "is not a supported resource for this limit type")
		case ratio.Cmp(resource.MustParse("1")) < 0:
			p.Add(path, "%s is less than 1, but a limit cannot be below its request", ratio.String())
		}
	}
}

func joinNames(names []corev1.ResourceName) string {
	out := make([]string, len(names))
	for i, name := range names {
		out[i] = string(name)
	}
	return strings.Join(out, ", ")
}

// RangesOf returns a LimitRange's bounds on containers and Pods.
func RangesOf(r *corev1.LimitRange) (out []usage.Range) {
	for i := range r.Spec.Limits {
		l := &r.Spec.Limits[i]
		if l.Type != corev1.LimitTypeContainer && l.Type != corev1.LimitTypePod {
			continue
		}
		for _, name := range limitedResources {
			res, _ := usage.Named(string(name))
			bounds := usage.Range{Resource: res, PerPod: l.Type == corev1.LimitTypePod, Min: amount(res, l.Min[name]), Max: amount(res, l.Max[name])}
			if ratio, ok := l.MaxLimitRequestRatio[name]; ok {
				bounds.Ratio = ratio.AsApproximateFloat64()
			}
			if bounds.Min > 0 || bounds.Max > 0 || bounds.Ratio > 0 {
				out = append(out, bounds)
			}
		}
	}
	return out
}

var rangeColumns = []kind.ColumnOf[corev1.LimitRange]{
	kind.NameColumn[corev1.LimitRange](),
	{Name: "Defaults", SkeinOnly: true, Cell: func(r *corev1.LimitRange, _ *kind.TableOptions) string {
		var out []string
		for i := range r.Spec.Limits {
			l := &r.Spec.Limits[i]
			for _, name := range slices.Sorted(maps.Keys(l.DefaultRequest)) {
				request := l.DefaultRequest[name]
				limit := l.Default[name]
				text := string(name) + ": " + request.String()
				if !limit.IsZero() {
					text += "/" + limit.String()
				}
				out = append(out, text)
			}
		}
		return kind.OrNone(strings.Join(out, ", "))
	}},
	{Name: "Min", SkeinOnly: true, Cell: func(r *corev1.LimitRange, _ *kind.TableOptions) string {
		return boundsText(r, func(l *corev1.LimitRangeItem) corev1.ResourceList { return l.Min })
	}},
	{Name: "Max", SkeinOnly: true, Cell: func(r *corev1.LimitRange, _ *kind.TableOptions) string {
		return boundsText(r, func(l *corev1.LimitRangeItem) corev1.ResourceList { return l.Max })
	}},
	{Name: "Ratio", Wide: true, SkeinOnly: true, Cell: func(r *corev1.LimitRange, _ *kind.TableOptions) string {
		return boundsText(r, func(l *corev1.LimitRangeItem) corev1.ResourceList { return l.MaxLimitRequestRatio })
	}},
	kind.SkeinAgeColumn[corev1.LimitRange](),
	kind.CreatedColumn[corev1.LimitRange](),
}

// boundsText formats one kind of bound for all types: "memory: 2Gi, Pod memory: 4Gi".
func boundsText(r *corev1.LimitRange, field func(*corev1.LimitRangeItem) corev1.ResourceList) string {
	var out []string
	for i := range r.Spec.Limits {
		list := field(&r.Spec.Limits[i])
		prefix := ""
		if r.Spec.Limits[i].Type == corev1.LimitTypePod {
			prefix = "Pod "
		}
		for _, name := range slices.Sorted(maps.Keys(list)) {
			q := list[name]
			out = append(out, prefix+string(name)+": "+q.String())
		}
	}
	return kind.OrNone(strings.Join(out, ", "))
}
