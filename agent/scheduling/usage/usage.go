// Package usage owns what the Pods of a namespace take of its quotas and what its LimitRanges allow
// each, and says why one more would be too much. Which Pods count it leaves to package place, and what they take to whoever reads manifests.
package usage

import (
	"cmp"
	"slices"
	"strings"
)

// A Resource is what a quota bounds of Pods.
type Resource int

// The resources, by the names that Kubernetes' quotas have for them.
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

// Named finds a resource by its name in a quota; "cpu" alone is what is requested of it.
func Named(name string) (Resource, bool) {
	switch name {
	case "cpu", "memory", "ephemeral-storage":
		name = "requests." + name
	}
	i := slices.Index(names[:], name)
	return Resource(i), i >= 0
}

// Amounts are how much of each resource: Pods, thousandths of a core, bytes.
type Amounts [resources]int64

// A Pod is what one takes of the quotas of its namespace. Many share one, so nobody may change it.
type Pod struct {
	Takes Amounts
	// Unset names, for each resource, a container that does not say how much it takes; empty: all do.
	Unset      [resources]string
	Containers []Container
	BestEffort bool   // none of its containers requests or limits anything
	Ends       bool   // it has a deadline
	Class      string // of its priority
}

// Equal tells whether two Pods take the same.
func (p *Pod) Equal(o *Pod) bool {
	return p == o || p != nil && o != nil && p.Takes == o.Takes && p.BestEffort == o.BestEffort && p.Ends == o.Ends && p.Class == o.Class && slices.Equal(p.Containers, o.Containers)
}

// A Bound is how much of a resource the Pods of a namespace may take together.
type Bound struct {
	Resource
	Hard int64
}

// A Quota bounds what the Pods of a namespace take.
type Quota struct {
	Name   string
	Bounds []Bound
	Covers func(*Pod) bool // nil: it covers every Pod
}

func (q *Quota) covers(p *Pod) bool { return q.Covers == nil || q.Covers(p) }

// Missing names all that a quota bounds and containers of a Pod do not say of themselves; empty: they
// say it all.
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
	var lacks []string
	for i := range p.Containers {
		c := &p.Containers[i]
		if own := slices.DeleteFunc(slices.Clone(unset), func(r Resource) bool { return c.Says[r] != 0 }); len(own) > 0 {
			lacks = append(lacks, "container "+c.Name+" sets "+map[bool]string{true: "none", false: "not all"}[len(own) == len(unset)]+": add "+listed(own, Resource.Field))
		}
	}
	return "quota \"" + q.Name + "\" of its namespace " + namespace + " bounds " + listed(unset, Resource.String) + ", and " + strings.Join(lacks, "; ")
}

// listed writes "a, b and c".
func listed(all []Resource, name func(Resource) string) string {
	text := name(all[0])
	for i, r := range all[1:] {
		text += map[bool]string{true: " and ", false: ", "}[i == len(all)-2] + name(r)
	}
	return text
}

// A Ledger has the quotas of namespaces, and what their Pods take of them. The zero value has none.
type Ledger struct {
	quotas map[string][]entry // by namespace, in the order of their names
}

type entry struct {
	Quota
	used Amounts
}

// Empty tells whether there is no quota at all.
func (l *Ledger) Empty() bool { return len(l.quotas) == 0 }

// Put adds a quota or replaces the one of its name. pods are those that count in its namespace.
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

// Remove forgets a quota, and tells whether there was one.
func (l *Ledger) Remove(namespace, name string) bool {
	all := l.quotas[namespace]
	i := slices.IndexFunc(all, func(e entry) bool { return e.Name == name })
	if i < 0 {
		return false
	}
	if all = slices.Delete(all, i, i+1); len(all) == 0 {
		delete(l.quotas, namespace)
	} else {
		l.quotas[namespace] = all
	}
	return true
}

// Add counts a Pod in its namespace, or, with by -1, no longer.
func (l *Ledger) Add(namespace string, p *Pod, by int64) {
	all := l.quotas[namespace]
	for i := range all {
		all[i].add(p, by)
	}
}

func (e *entry) add(p *Pod, by int64) {
	if !e.covers(p) {
		return
	}
	for r := range e.used {
		e.used[r] += by * p.Takes[r]
	}
}

// Used is what the Pods of a namespace take of one of its quotas.
func (l *Ledger) Used(namespace, name string) (out Amounts) {
	for i := range l.quotas[namespace] {
		if e := &l.quotas[namespace][i]; e.Name == name {
			out = e.used
		}
	}
	return out
}

// Refuse says why a namespace may not have one more Pod; empty: it may.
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
			if takes := p.Takes[b.Resource]; takes > 0 && e.used[b.Resource]+takes > b.Hard {
				return tooMuch(namespace, e, b, takes)
			}
		}
	}
	return ""
}

// Remedy is the smallest change after which the quotas of a namespace have room for one more Pod. It
// is empty if they have.
func (l *Ledger) Remedy(namespace string, p *Pod) string {
	var raise []string
	for i := range l.quotas[namespace] {
		e := &l.quotas[namespace][i]
		if !e.covers(p) {
			continue
		}
		for _, b := range e.Bounds {
			if p.Unset[b.Resource] != "" {
				return "set that in the container, or give the namespace a LimitRange with a default"
			}
			if takes := p.Takes[b.Resource]; takes > 0 && e.used[b.Resource]+takes > b.Hard {
				raise = append(raise, b.String()+" of quota \""+e.Name+"\" to "+b.Text(e.used[b.Resource]+takes))
			}
		}
	}
	if len(raise) == 0 {
		return ""
	}
	return "raise " + strings.Join(raise, " and ")
}

// Exceeded tells whether a Pod takes of a quota that has less than is taken.
func (l *Ledger) Exceeded(namespace string, p *Pod) bool {
	return slices.ContainsFunc(l.quotas[namespace], func(e entry) bool {
		return e.covers(p) && slices.ContainsFunc(e.Bounds, func(b Bound) bool { return p.Takes[b.Resource] > 0 && e.used[b.Resource] > b.Hard })
	})
}

func tooMuch(namespace string, e *entry, b Bound, takes int64) string {
	of := "quota \"" + e.Name + "\": "
	used, hard := b.Text(e.used[b.Resource]), b.Text(b.Hard)
	switch {
	case b.Resource == Pods:
		return "its namespace " + namespace + " has used up " + of + used + " of " + hard + " Pods"
	case takes > b.Hard:
		return "it takes more than its namespace " + namespace + " may by " + of + b.Text(takes) + " " + b.String() + ", of " + hard
	}
	return "its namespace " + namespace + " has too little left of " + of + used + " of " + hard + " " + b.String() + " are taken, and it takes " + b.Text(takes)
}

// Field is the line of a container that says how much of a resource it takes.
func (r Resource) Field() string {
	list, name, _ := strings.Cut(r.String(), ".")
	return "resources." + list + "." + name
}
