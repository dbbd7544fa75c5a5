package scheduling

import (
	"strings"

	"github.com/skein-dev/skein/agent/scheduling/usage"
)

// What refuses a Pod before any node is looked at.
const (
	OverQuota  Filter = -1 // a quota of its namespace has too little left
	OutOfRange Filter = -2 // a LimitRange of its namespace does not allow what its containers take
)

// A bill is what a Pod takes of the quotas of its namespace, nothing where takes is nil.
type bill struct {
	namespace string
	takes     *usage.Pod
}

// bill is of a Pod that waits, or that counts where it runs. One that is being stopped does not: no
// quota holds up what takes its place.
func (p *Pod) bill() bill {
	if p.Shape.Takes == nil || p.Node != "" && p.Leaving {
		return bill{}
	}
	if p.Labels != nil {
		return bill{p.Labels.Namespace, p.Shape.Takes}
	}
	namespace, _, _ := strings.Cut(p.Key, "/")
	return bill{namespace, p.Shape.Takes}
}

// PutQuota bounds what the Pods of a namespace take together, or changes how. None that has a node
// is stopped for it.
func (v *View) PutQuota(namespace string, q usage.Quota) {
	v.quotas.Put(namespace, q, func(yield func(*usage.Pod) bool) {
		for _, at := range v.pods {
			if b := at.bill; b.takes != nil && b.namespace == namespace && !yield(b.takes) {
				return
			}
		}
	})
	v.gained++
}

// RemoveQuota forgets a quota.
func (v *View) RemoveQuota(namespace, name string) {
	if v.quotas.Remove(namespace, name) {
		v.gained++
	}
}

// PutRanges bounds what each container or Pod of a namespace may take, or changes how. None that has a
// node is stopped for it.
func (v *View) PutRanges(namespace, name string, ranges []usage.Range) {
	v.ranges.Put(namespace, name, ranges)
	v.gained++
}

// RemoveRanges forgets a LimitRange.
func (v *View) RemoveRanges(namespace, name string) {
	if v.ranges.Remove(namespace, name) {
		v.gained++
	}
}

// Used is what the Pods of a namespace take of one of its quotas.
func (v *View) Used(namespace, quota string) usage.Amounts { return v.quotas.Used(namespace, quota) }

// OverQuota tells whether a placed Pod counts in a quota of which more is taken than it allows.
func (v *View) OverQuota(p Pod) bool {
	b := p.bill()
	return b.takes != nil && v.quotas.Exceeded(b.namespace, b.takes)
}

func (v *View) charge(b bill, by int64) {
	if b.takes != nil && !v.quotas.Empty() {
		v.quotas.Add(b.namespace, b.takes, by)
	}
}

// Forbids says why the quotas and LimitRanges of its namespace keep a Pod that waits from every node,
// nil if they do not.
func (v *View) Forbids(p *Pod) *Refusal {
	if v.quotas.Empty() && v.ranges.Empty() {
		return nil
	}
	b := p.bill()
	if b.takes == nil {
		return nil
	}
	if why := v.ranges.Refuse(b.namespace, b.takes); why != "" {
		return &Refusal{Reasons: []Reason{{Filter: OutOfRange, Detail: why}}, Change: "give its containers amounts that the LimitRange allows"}
	}
	if why := v.quotas.Refuse(b.namespace, b.takes); why != "" && !p.Instead {
		return &Refusal{Reasons: []Reason{{Filter: OverQuota, Detail: why}}, Change: v.quotas.Remedy(b.namespace, b.takes)}
	}
	return nil
}

// forbidden refuses a Pod of the class at hand by what its namespace allows, and tells whether it did.
func (c *chooser) forbidden(k class, i int) bool {
	at := k.pods[i]
	refused := c.view.Forbids(&c.pods[at])
	c.choices[at].Refused = refused
	return refused != nil
}
