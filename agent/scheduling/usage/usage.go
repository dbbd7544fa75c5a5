// Package usage tracks the quota usage of each namespace's Pods, checks Pods against LimitRanges,
// and explains why a Pod is rejected. Package scheduling decides which Pods count, and the caller
// computes their usage from their specs.
package usage

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// Resource is a Pod resource that a quota can limit.
type Resource int

// The resources, named as in Kubernetes quotas.
const (
	Pods Resource = iota
	RequestsCPU
	RequestsMemory
	RequestsDisk
	LimitsCPU
	LimitsMemory
	LimitsDisk
	resources
)

var names = [resources]string{
	"pods", "requests.cpu", "requests.memory", "requests.ephemeral-storage",
	"limits.cpu", "limits.memory", "limits.ephemeral-storage",
}

func (r Resource) String() string { return names[r] }

// Named returns the resource with the given quota name. A bare name such as "cpu" means the
// request.
func Named(name string) (Resource, bool) {
	switch name {
	case "cpu", "memory", "ephemeral-storage":
		name = "requests." + name
	}
	i := slices.Index(names[:], name)
	return Resource(i), i >= 0
}

// Amounts holds an amount of each resource, in Pods, millicores or bytes.
type Amounts [resources]int64

// Pod is a Pod's quota usage. Many Pods share one value, so it must not be modified.
type Pod struct {
	Amounts Amounts
	// Extended holds the requests for extended resources.
	Extended map[string]int64
	// Unset holds, for each resource, the name of a container that does not specify the resource.
	// An entry is empty if all containers specify it.
	Unset       [resources]string
	Containers  []Container
	BestEffort  bool   // no container has any request or limit
	HasDeadline bool   // it has an active deadline
	Class       string // PriorityClass name
}

// Equal reports whether two Pods have the same usage.
func (p *Pod) Equal(o *Pod) bool {
	return p == o || p != nil && o != nil && p.Amounts == o.Amounts && p.BestEffort == o.BestEffort && p.HasDeadline == o.HasDeadline && p.Class == o.Class && slices.Equal(p.Containers, o.Containers) &&
		maps.Equal(p.Extended, o.Extended)
}

// Bound is the limit on a namespace's total usage of one resource.
type Bound struct {
	Resource
	Hard int64
	// Extended, if set, names the extended resource that the bound limits instead. Resource is
	// then Pods, because both are plain counts.
	Extended string
}

func (b Bound) String() string {
	if b.Extended != "" {
		return "requests." + b.Extended
	}
	return b.Resource.String()
}

// of returns the amount of the bound's resource that p uses.
func (b Bound) of(p *Pod) int64 {
	if b.Extended != "" {
		return p.Extended[b.Extended]
	}
	return p.Amounts[b.Resource]
}

// Quota limits the total usage of a namespace's Pods.
type Quota struct {
	Name   string
	Bounds []Bound
	Covers func(*Pod) bool // if nil, the quota covers every Pod
}

func (q *Quota) covers(p *Pod) bool { return q.Covers == nil || q.Covers(p) }

// Missing describes the resources that the quota limits but p's containers do not specify. It
// returns "" if there are none.
func (q *Quota) Missing(namespace string, p *Pod) string {
	var unset []Resource
	for _, b := range q.Bounds {
		if p.Unset[b.Resource] != "" && !slices.Contains(unset, b.Resource) {
			unset = append(unset, b.Resource)
		}
	}
	if len(unset) == 0 || !q.covers(p) {
		return ""
	}
	var problems []string
	for i := range p.Containers {
		c := &p.Containers[i]
		if missing := slices.DeleteFunc(slices.Clone(unset), func(r Resource) bool { return c.Amounts[r] != 0 }); len(missing) > 0 {
			problems = append(problems, "container "+c.Name+" sets "+map[bool]string{true: "none", false: "only some"}[len(missing) == len(unset)]+": add "+joinNames(missing, Resource.Field))
		}
	}
	return "quota \"" + q.Name + `" in namespace ` + namespace + " constrains " + joinNames(unset, Resource.String) + ", but " + strings.Join(problems, "; ")
}

// joinNames formats a list as "a, b and c".
func joinNames(all []Resource, name func(Resource) string) string {
	text := name(all[0])
	for i, r := range all[1:] {
		text += map[bool]string{true: " and ", false: ", "}[i == len(all)-2] + name(r)
	}
	return text
}

// Ledger holds the quotas of all namespaces and their usage. The zero value has no quotas.
type Ledger struct {
	quotas map[string][]entry // by namespace, sorted by name
}

type entry struct {
	Quota
	used Pod // the sum of the covered Pods
}

// Empty reports whether there are no quotas.
func (l *Ledger) Empty() bool { return len(l.quotas) == 0 }

// Put adds or replaces a quota. pods yields the Pods that count in the namespace.
func (l *Ledger) Put(namespace string, q Quota, pods func(yield func(*Pod) bool)) {
	l.Remove(namespace, q.Name)
	e := entry{Quota: q}
	for p := range pods {
		e.add(p, 1)
	}
	if l.quotas == nil {
		l.quotas = map[string][]entry{}
	}
	all := append(l.quotas[namespace], e)
	slices.SortFunc(all, func(a, b entry) int { return cmp.Compare(a.Name, b.Name) })
	l.quotas[namespace] = all
}

// Remove removes a quota and reports whether it existed.
func (l *Ledger) Remove(namespace, name string) bool {
	all := l.quotas[namespace]
	i := slices.IndexFunc(all, func(e entry) bool { return e.Name == name })
	if i < 0 {
		return false
	}

	all = slices.Delete(all, i, i+1)
	if len(all) == 0 {
		delete(l.quotas, namespace)
	} else {
		l.quotas[namespace] = all
	}
	return true
}

// Add adds a Pod's usage to its namespace, or subtracts it if sign is -1.
func (l *Ledger) Add(namespace string, p *Pod, sign int64) {
	all := l.quotas[namespace]
	for i := range all {
		all[i].add(p, sign)
	}
}

func (e *entry) add(p *Pod, sign int64) {
	if !e.covers(p) {
		return
	}
	for r := range p.Amounts {
		e.used.Amounts[r] += sign * p.Amounts[r]
	}
	for name, n := range p.Extended {
		if e.used.Extended == nil {
			e.used.Extended = map[string]int64{}
		}

		e.used.Extended[name] += sign * n
		if e.used.Extended[name] == 0 {
			delete(e.used.Extended, name)
		}
	}
}

// Used returns the current usage of a quota in a namespace.
func (l *Ledger) Used(namespace, name string) (out Amounts) {
	for i := range l.quotas[namespace] {
		if e := &l.quotas[namespace][i]; e.Name == name {
			out = e.used.Amounts
		}
	}
	return out
}

// UsedOf returns the current usage of one bound of a quota.
func (l *Ledger) UsedOf(namespace, name string, b Bound) int64 {
	for i := range l.quotas[namespace] {
		if e := &l.quotas[namespace][i]; e.Name == name {
			return b.of(&e.used)
		}
	}
	return 0
}

// Refuse returns why the namespace's quotas reject one more Pod, or "" if they do not.
func (l *Ledger) Refuse(namespace string, p *Pod) string {
	all := l.quotas[namespace]
	for i := range all {
		e := &all[i]
		if why := e.Missing(namespace, p); why != "" {
			return why
		}
		if !e.covers(p) {
			continue
		}
		for _, b := range e.Bounds {
			if need := b.of(p); need > 0 && b.of(&e.used)+need > b.Hard {
				return exceededMessage(namespace, e, b, need)
			}
		}
	}
	return ""
}

// Remedy returns the smallest change that makes room for one more Pod in the namespace's quotas, or
// "" if they have room.
func (l *Ledger) Remedy(namespace string, p *Pod) string {
	var raise []string
	for i := range l.quotas[namespace] {
		e := &l.quotas[namespace][i]
		if !e.covers(p) {
			continue
		}
		for _, b := range e.Bounds {
			if p.Unset[b.Resource] != "" {
				return "set the missing request or limit in the container, or add a LimitRange with a default to the namespace"
			}
			if need := b.of(p); need > 0 && b.of(&e.used)+need > b.Hard {
				raise = append(raise, b.String()+" of quota \""+e.Name+"\" to "+b.Text(b.of(&e.used)+need))
			}
		}
	}
	if len(raise) == 0 {
		return ""
	}
	return "raise " + strings.Join(raise, " and ")
}

// Exceeded reports whether p uses a resource whose quota is exceeded.
func (l *Ledger) Exceeded(namespace string, p *Pod) bool {
	return slices.ContainsFunc(l.quotas[namespace], func(e entry) bool {
		return e.covers(p) && slices.ContainsFunc(e.Bounds, func(b Bound) bool { return b.of(p) > 0 && b.of(&e.used) > b.Hard })
	})
}

func exceededMessage(namespace string, e *entry, b Bound, need int64) string {
	quota := "quota \"" + e.Name + "\" in namespace " + namespace
	used, hard := b.Text(b.of(&e.used)), b.Text(b.Hard)
	switch {
	case b.Resource == Pods && b.Extended == "":
		return quota + " is used up: " + used + " of " + hard + " Pods"
	case need > b.Hard:
		return quota + " is too small: it allows " + hard + " " + b.String() + ", and the Pod needs " + b.Text(need)
	}
	return quota + " would be exceeded: " + used + " of " + hard + " " + b.String() + " is used, and the Pod needs " + b.Text(need)
}

// Field returns the path of the container field that specifies r.
func (r Resource) Field() string {
	list, name, _ := strings.Cut(r.String(), ".")
	return "resources." + list + "." + name
}
