package usage

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// A Container is what one of a Pod says that it takes: of each resource but Pods, 0 where it says
// nothing.
type Container struct {
	Name string
	Says Amounts
}

// A Range bounds what a container, or a Pod, of a namespace may take of a resource. What is 0 bounds
// nothing.
type Range struct {
	Resource      // what is requested of it; the limit goes with it
	PerPod   bool // of all containers of a Pod together, not of each
	Min, Max int64
	Ratio    float64 // how many times its request a limit may be
}

// limit is what bounds the use of what r requests.
func (r Resource) limit() Resource { return r + LimitsCPU - RequestsCPU }

// Bare is the name of a resource as containers have it: "memory".
func (r Resource) Bare() string {
	_, name, _ := strings.Cut(r.String(), ".")
	return name
}

// Ranges are what the LimitRanges of namespaces allow. The zero value allows everything.
type Ranges struct {
	all map[string][]limitRange // by namespace, in the order of their names
}

type limitRange struct {
	name   string
	ranges []Range
}

// Put adds a LimitRange or replaces the one of its name.
func (l *Ranges) Put(namespace, name string, ranges []Range) {
	l.Remove(namespace, name)
	if l.all == nil {
		l.all = map[string][]limitRange{}
	}
	all := append(l.all[namespace], limitRange{name, ranges})
	slices.SortFunc(all, func(a, b limitRange) int { return cmp.Compare(a.name, b.name) })
	l.all[namespace] = all
}

// Remove forgets a LimitRange, and tells whether there was one.
func (l *Ranges) Remove(namespace, name string) bool {
	all := l.all[namespace]
	i := slices.IndexFunc(all, func(r limitRange) bool { return r.name == name })
	if i < 0 {
		return false
	}
	if all = slices.Delete(all, i, i+1); len(all) == 0 {
		delete(l.all, namespace)
	} else {
		l.all[namespace] = all
	}
	return true
}

// Empty tells whether there is no LimitRange at all.
func (l *Ranges) Empty() bool { return len(l.all) == 0 }

// Refuse says why a namespace may not have a Pod that takes this; empty: it may.
func (l *Ranges) Refuse(namespace string, p *Pod) string {
	for _, one := range l.all[namespace] {
		for i := range one.ranges {
			if why := one.ranges[i].refuse(p); why != "" {
				return "limitrange \"" + one.name + "\" of its namespace " + namespace + " " + why
			}
		}
	}
	return ""
}

func (r *Range) refuse(p *Pod) string {
	if r.PerPod {
		return r.against("a Pod", "its containers", &p.Takes)
	}
	for i := range p.Containers {
		if why := r.against("a container", "container "+p.Containers[i].Name, &p.Containers[i].Says); why != "" {
			return why
		}
	}
	return ""
}

// against says what of an amount is out of the range. who has it is one of what.
func (r *Range) against(what, who string, says *Amounts) string {
	request, limit := says[r.Resource], says[r.limit()]
	add := func(r Resource) string { return " sets none: add " + r.Field() }
	if r.PerPod {
		add = func(r Resource) string { return " set none: add " + r.Field() }
	}
	has := map[bool]string{true: " have ", false: " has "}[r.PerPod]
	switch {
	case r.Min > 0 && request < r.Min:
		text := "wants " + what + " to request at least " + r.Text(r.Min) + " of " + r.Bare() + ", and " + who
		if request == 0 {
			return text + add(r.Resource)
		}
		return text + has + r.Text(request)
	case r.Max > 0 && (limit == 0 || max(request, limit) > r.Max):
		text := "allows " + what + " at most " + r.Text(r.Max) + " of " + r.Bare() + ", and " + who
		if limit == 0 && request <= r.Max {
			return text + add(r.limit())
		}
		return text + map[bool]string{true: " take ", false: " takes "}[r.PerPod] + r.Text(max(request, limit))
	case r.Ratio > 0 && (request == 0 || limit == 0 || float64(limit) > r.Ratio*float64(request)):
		text := fmt.Sprintf("allows %s a limit of %s of at most %g times its request, and %s", what, r.Bare(), r.Ratio, who)
		switch {
		case request == 0:
			return text + add(r.Resource)
		case limit == 0:
			return text + add(r.limit())
		}
		return text + has + "a limit of " + r.Text(limit) + " and a request of " + r.Text(request)
	}
	return ""
}
