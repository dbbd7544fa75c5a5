package usage

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Container holds the requests and limits of one container. Unset values are 0. The Pods entry of
// Amounts is unused.
type Container struct {
	Name    string
	Amounts Amounts
}

// Range bounds one resource of each container or Pod in a namespace. A zero field imposes no bound.
type Range struct {
	Resource      // a request resource; the range also covers the corresponding limit
	PerPod   bool // applies to the Pod's total, not to each container
	Min, Max int64
	Ratio    float64 // maximum ratio of limit to request
}

// limit returns the limit resource that corresponds to the request resource r.
func (r Resource) limit() Resource { return r + LimitsCPU - RequestsCPU }

// Bare returns the resource's name as used in a container spec, such as "memory".
func (r Resource) Bare() string {
	_, name, _ := strings.Cut(r.String(), ".")
	return name
}

// Ranges holds the LimitRanges of all namespaces. The zero value allows everything.
type Ranges struct {
	all map[string][]limitRange // by namespace, sorted by name
}

type limitRange struct {
	name   string
	ranges []Range
}

// Put adds or replaces a LimitRange.
func (l *Ranges) Put(namespace, name string, ranges []Range) {
	l.Remove(namespace, name)
	if l.all == nil {
		l.all = map[string][]limitRange{}
	}
	all := append(l.all[namespace], limitRange{name, ranges})
	slices.SortFunc(all, func(a, b limitRange) int { return cmp.Compare(a.name, b.name) })
	l.all[namespace] = all
}

// Remove removes a LimitRange and reports whether it existed.
func (l *Ranges) Remove(namespace, name string) bool {
	all := l.all[namespace]
	i := slices.IndexFunc(all, func(r limitRange) bool { return r.name == name })
	if i < 0 {
		return false
	}

	all = slices.Delete(all, i, i+1)
	if len(all) == 0 {
		delete(l.all, namespace)
	} else {
		l.all[namespace] = all
	}
	return true
}

// Empty reports whether there are no LimitRanges.
func (l *Ranges) Empty() bool { return len(l.all) == 0 }

// Refuse returns why a LimitRange of the namespace rejects p, or "" if none does.
func (l *Ranges) Refuse(namespace string, p *Pod) string {
	for _, lr := range l.all[namespace] {
		for i := range lr.ranges {
			if why := lr.ranges[i].refuse(p); why != "" {
				return "limitrange \"" + lr.name + `" in namespace ` + namespace + " " + why
			}
		}
	}
	return ""
}

func (r *Range) refuse(p *Pod) string {
	if r.PerPod {
		return r.check("a Pod", "its containers", &p.Amounts)
	}
	for i := range p.Containers {
		if why := r.check("a container", "container "+p.Containers[i].Name, &p.Containers[i].Amounts); why != "" {
			return why
		}
	}
	return ""
}

// check describes how amounts violate the range, or returns "". kind is "a Pod" or "a container".
// subject names the container or containers that the amounts belong to.
func (r *Range) check(kind, subject string, amounts *Amounts) string {
	request, limit := amounts[r.Resource], amounts[r.limit()]
	add := func(r Resource) string { return " sets none: add " + r.Field() }
	if r.PerPod {
		add = func(r Resource) string { return " set none: add " + r.Field() }
	}
	has := map[bool]string{true: " have ", false: " has "}[r.PerPod]
	switch {
	case r.Min > 0 && request < r.Min:
		text := "requires " + kind + " to request at least " + r.Text(r.Min) + " of " + r.Bare() + ", but " + subject
		if request == 0 {
			return text + add(r.Resource)
		}
		return text + has + r.Text(request)
	case r.Max > 0 && (limit == 0 || max(request, limit) > r.Max):
		text := "allows " + kind + " at most " + r.Text(r.Max) + " of " + r.Bare() + ", but " + subject
		if limit == 0 && request <= r.Max {
			return text + add(r.limit())
		}
		return text + map[bool]string{true: " specify ", false: " specifies "}[r.PerPod] + r.Text(max(request, limit))
	case r.Ratio > 0 && (request == 0 || limit == 0 || float64(limit) > r.Ratio*float64(request)):
		text := fmt.Sprintf("allows %s a %s limit of at most %g times its request, but %s", kind, r.Bare(), r.Ratio, subject)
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
