package quota

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/scheduling/usage"
)

// AnnotationLimits lists the container resources of a Pod that LimitRanges have set, each as
// CONTAINER/limits.memory=LIMITRANGE.
const AnnotationLimits = "skein.dev/limitrange"

// An appliedDefault is a container request or limit that a LimitRange has set.
type appliedDefault struct{ container, field, source string }

func appliedDefaults(p *corev1.Pod) (out []appliedDefault) {
	for _, word := range strings.Fields(p.Annotations[AnnotationLimits]) {
		target, source, _ := strings.Cut(word, "=")
		container, field, _ := strings.Cut(target, "/")
		out = append(out, appliedDefault{container, field, source})
	}
	return out
}

// find returns the resource list in s that holds the value, and the resource's name. The list is
// nil if the container does not exist.
func (f *appliedDefault) find(s *corev1.PodSpec) (*corev1.ResourceList, corev1.ResourceName) {
	list, name, _ := strings.Cut(f.field, ".")
	for _, all := range [][]corev1.Container{s.InitContainers, s.Containers} {
		for i := range all {
			switch c := &all[i]; {
			case c.Name != f.container:
			case list == "limits":
				return &c.Resources.Limits, corev1.ResourceName(name)
			default:
				return &c.Resources.Requests, corev1.ResourceName(name)
			}
		}
	}
	return nil, ""
}

// LimitedBy returns the name of the LimitRange that set a container's field, such as
// "limits.memory", or "" if none did.
func LimitedBy(p *corev1.Pod, container, field string) string {
	for _, f := range appliedDefaults(p) {
		if f.container == container && f.field == field {
			return f.source
		}
	}
	return ""
}

// SetLimits fills in a Pod's unset requests and limits from the LimitRanges of its namespace. The
// first LimitRange that has a value wins. Values set by an earlier call are recomputed, so the Pod
// must not have started.
func SetLimits(p *corev1.Pod, ranges []*corev1.LimitRange) {
	for _, f := range appliedDefaults(p) {
		if list, name := f.find(&p.Spec); list != nil {
			delete(*list, name)
			if len(*list) == 0 {
				*list = nil
			}
		}
	}
	delete(p.Annotations, AnnotationLimits)
	var set []string
	for _, all := range [][]corev1.Container{p.Spec.InitContainers, p.Spec.Containers} {
		for i := range all {
			for _, r := range ranges {
				for _, field := range setLimits(&all[i].Resources, r) {
					set = append(set, all[i].Name+"/"+field+"="+r.Name)
				}
			}
		}
	}
	if len(set) == 0 {
		return
	}
	if p.Annotations == nil {
		p.Annotations = map[string]string{}
	}
	p.Annotations[AnnotationLimits] = strings.Join(set, " ")
}

// setLimits applies one LimitRange's defaults to a container and returns the fields that it set. A
// default limit never causes a container to be rejected: if the container's request is higher, the
// limit is set to the request.
func setLimits(res *corev1.ResourceRequirements, r *corev1.LimitRange) (set []string) {
	for i := range r.Spec.Limits {
		l := &r.Spec.Limits[i]
		if l.Type != corev1.LimitTypeContainer {
			continue
		}
		for _, name := range limitedResources {
			request, hasRequest := res.Requests[name]
			limit, hasLimit := res.Limits[name]
			if defaultLimit, ok := l.Default[name]; ok && !hasLimit {
				limit = defaultLimit
				hasLimit = true
				if request.Cmp(limit) > 0 {
					limit = request
				}
				put(&res.Limits, name, limit)
				set = append(set, "limits."+string(name))
			}
			if defaultRequest, ok := l.DefaultRequest[name]; ok && !hasRequest {
				if hasLimit && defaultRequest.Cmp(limit) > 0 {
					defaultRequest = limit
				}
				put(&res.Requests, name, defaultRequest)
				set = append(set, "requests."+string(name))
			}
		}
	}
	return set
}

func put(list *corev1.ResourceList, name corev1.ResourceName, q resource.Quantity) {
	if *list == nil {
		*list = corev1.ResourceList{}
	}
	(*list)[name] = q.DeepCopy()
}

// KeepLimits preserves the values that LimitRanges set on a Pod when a manifest that omits them is
// applied again.
func KeepLimits(next, old *corev1.Pod) {
	for _, f := range appliedDefaults(old) {
		from, name := f.find(&old.Spec)
		to, _ := f.find(&next.Spec)
		if from == nil || to == nil {
			continue
		}
		if _, ok := (*to)[name]; !ok {
			put(to, name, (*from)[name])
		}
	}
}

// ForgetChangedLimits stops attributing to LimitRanges the values that a resize has changed.
func ForgetChangedLimits(next, old *corev1.Pod) {
	var kept []string
	for _, f := range appliedDefaults(old) {
		before, name := f.find(&old.Spec)
		if after, _ := f.find(&next.Spec); before != nil && after != nil && (*after)[name].Equal((*before)[name]) {
			kept = append(kept, f.container+"/"+f.field+"="+f.source)
		}
	}

	delete(next.Annotations, AnnotationLimits)
	if len(kept) > 0 {
		next.Annotations[AnnotationLimits] = strings.Join(kept, " ")
	}
}

// ForbidPod returns why the namespace's LimitRanges forbid a Pod, or "" if they allow it.
func ForbidPod(namespace string, s *corev1.PodSpec, ranges []*corev1.LimitRange) string {
	var all usage.Ranges
	for _, r := range ranges {
		all.Put(namespace, r.Name, RangesOf(r))
	}
	return all.Refuse(namespace, PodUsage(s))
}

// ForbidClaim returns why the namespace's LimitRanges forbid a claim, or "" if they allow it.
func ForbidClaim(c *corev1.PersistentVolumeClaim, ranges []*corev1.LimitRange) string {
	size := c.Spec.Resources.Requests[corev1.ResourceStorage]
	for _, r := range ranges {
		for i := range r.Spec.Limits {
			l := &r.Spec.Limits[i]
			if l.Type != corev1.LimitTypePersistentVolumeClaim {
				continue
			}
			source := "limitrange \"" + r.Name + `" in namespace ` + c.Namespace
			if minSize, ok := l.Min[corev1.ResourceStorage]; ok && size.Cmp(minSize) < 0 {
				return source + " requires claims of at least " + minSize.String() + ", but this one requests " + size.String()
			}
			if maxSize, ok := l.Max[corev1.ResourceStorage]; ok && size.Cmp(maxSize) > 0 {
				return source + " allows claims of at most " + maxSize.String() + ", but this one requests " + size.String()
			}
		}
	}
	return ""
}
