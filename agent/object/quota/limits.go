package quota

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/scheduling/usage"
)

// AnnotationLimits is on a Pod. It lists the figures of its containers that LimitRanges have set, each as
// CONTAINER/limits.memory=LIMITRANGE.
const AnnotationLimits = "skein.dev/limitrange"

// A figure is an amount of a container that a LimitRange has set.
type figure struct{ container, field, by string }

func figuresOf(p *corev1.Pod) (out []figure) {
	for _, word := range strings.Fields(p.Annotations[AnnotationLimits]) {
		at, by, _ := strings.Cut(word, "=")
		container, field, _ := strings.Cut(at, "/")
		out = append(out, figure{container, field, by})
	}
	return out
}

// find returns the list of a Pod that has a figure, and its name there; nil if there is no such container.
func (f *figure) find(s *corev1.PodSpec) (*corev1.ResourceList, corev1.ResourceName) {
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

// LimitedBy returns the LimitRange that has set a figure of a container, such as "limits.memory"; empty:
// none has.
func LimitedBy(p *corev1.Pod, container, field string) string {
	for _, f := range figuresOf(p) {
		if f.container == container && f.field == field {
			return f.by
		}
	}
	return ""
}

// SetLimits gives the containers of a Pod what they do not say and the LimitRanges of its namespace do.
// Of several the first one counts. What a Pod has been given before, and has not begun to use, is
// given anew.
func SetLimits(p *corev1.Pod, ranges []*corev1.LimitRange) {
	for _, f := range figuresOf(p) {
		if list, name := f.find(&p.Spec); list != nil {
			if delete(*list, name); len(*list) == 0 {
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

// setLimits completes what a container says by one LimitRange, and names what it sets. A default limit
// refuses nobody: whoever requests more has as much as a limit.
func setLimits(have *corev1.ResourceRequirements, r *corev1.LimitRange) (set []string) {
	for i := range r.Spec.Limits {
		l := &r.Spec.Limits[i]
		if l.Type != corev1.LimitTypeContainer {
			continue
		}
		for _, name := range bounded {
			request, requests := have.Requests[name]
			limit, limits := have.Limits[name]
			if most, given := l.Default[name]; given && !limits {
				if limit, limits = most, true; request.Cmp(limit) > 0 {
					limit = request
				}
				put(&have.Limits, name, limit)
				set = append(set, "limits."+string(name))
			}
			if usual, given := l.DefaultRequest[name]; given && !requests {
				if limits && usual.Cmp(limit) > 0 {
					usual = limit
				}
				put(&have.Requests, name, usual)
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

// KeepLimits has a Pod that is applied again keep what LimitRanges gave it, where its manifest says
// nothing.
func KeepLimits(next, old *corev1.Pod) {
	for _, f := range figuresOf(old) {
		from, name := f.find(&old.Spec)
		to, _ := f.find(&next.Spec)
		if from == nil || to == nil {
			continue
		}
		if _, given := (*to)[name]; !given {
			put(to, name, (*from)[name])
		}
	}
}

// ForbidPod says why LimitRanges of its namespace do not allow a Pod; empty: they do.
func ForbidPod(namespace string, s *corev1.PodSpec, ranges []*corev1.LimitRange) string {
	var all usage.Ranges
	for _, r := range ranges {
		all.Put(namespace, r.Name, RangesOf(r))
	}
	return all.Refuse(namespace, Takes(s))
}

// ForbidClaim says why LimitRanges of its namespace do not allow a claim; empty: they do.
func ForbidClaim(c *corev1.PersistentVolumeClaim, ranges []*corev1.LimitRange) string {
	asks := c.Spec.Resources.Requests[corev1.ResourceStorage]
	for _, r := range ranges {
		for i := range r.Spec.Limits {
			l := &r.Spec.Limits[i]
			if l.Type != corev1.LimitTypePersistentVolumeClaim {
				continue
			}
			by := "limitrange \"" + r.Name + "\" of its namespace " + c.Namespace
			if least, given := l.Min[corev1.ResourceStorage]; given && asks.Cmp(least) < 0 {
				return by + " wants a claim to request at least " + least.String() + ", and it requests " + asks.String()
			}
			if most, given := l.Max[corev1.ResourceStorage]; given && asks.Cmp(most) > 0 {
				return by + " allows a claim at most " + most.String() + ", and it requests " + asks.String()
			}
		}
	}
	return ""
}
