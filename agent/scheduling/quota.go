package scheduling

import (
	"strings"

	"github.com/skein-dev/skein/agent/scheduling/usage"
)

// Filters that reject a Pod before any node is considered.
const (
	OverQuota  Filter = -1 // a quota of the namespace would be exceeded
	OutOfRange Filter = -2 // the Pod violates a LimitRange of the namespace
)

// quotaUsage is a Pod's usage of its namespace's quotas. It is empty if takes is nil.
type quotaUsage struct {
	namespace string
	takes     *usage.Pod
}

// quotaUsage returns the quota usage of a pending or running Pod. A terminating Pod uses no quota,
// so that a quota does not block the Pod's replacement.
func (p *Pod) quotaUsage() quotaUsage {
	if p.Shape.Takes == nil || p.Node != "" && p.Terminating {
		return quotaUsage{}
	}
	if p.Labels != nil {
		return quotaUsage{p.Labels.Namespace, p.Shape.Takes}
	}
	namespace, _, _ := strings.Cut(p.Key, "/")
	return quotaUsage{namespace, p.Shape.Takes}
}

// PutQuota adds or replaces a quota on the total usage of a namespace's Pods. It does not affect
// Pods that are already placed.
func (v *View) PutQuota(namespace string, q usage.Quota) {
	v.quotas.Put(namespace, q, func(yield func(*usage.Pod) bool) {
		for _, at := range v.pods {
			if b := at.quotaUsage; b.takes != nil && b.namespace == namespace && !yield(b.takes) {
				return
			}
		}
	})
	v.generation++
}

// RemoveQuota removes a quota.
func (v *View) RemoveQuota(namespace, name string) {
	if v.quotas.Remove(namespace, name) {
		v.generation++
	}
}

// PutRanges adds or replaces a LimitRange. It does not affect Pods that are already placed.
func (v *View) PutRanges(namespace, name string, ranges []usage.Range) {
	v.ranges.Put(namespace, name, ranges)
	v.generation++
}

// RemoveRanges removes a LimitRange.
func (v *View) RemoveRanges(namespace, name string) {
	if v.ranges.Remove(namespace, name) {
		v.generation++
	}
}

// Used returns the current usage of a quota in a namespace.
func (v *View) Used(namespace, quota string) usage.Amounts { return v.quotas.Used(namespace, quota) }

// OverQuota reports whether a placed Pod counts toward a quota that is exceeded.
func (v *View) OverQuota(p Pod) bool {
	b := p.quotaUsage()
	return b.takes != nil && v.quotas.Exceeded(b.namespace, b.takes)
}

func (v *View) charge(b quotaUsage, delta int64) {
	if b.takes != nil && !v.quotas.Empty() {
		v.quotas.Add(b.namespace, b.takes, delta)
	}
}

// Forbids returns the reason that a quota or a LimitRange in a pending Pod's namespace blocks the
// Pod, or nil if none does.
func (v *View) Forbids(p *Pod) *Refusal {
	if v.quotas.Empty() && v.ranges.Empty() {
		return nil
	}
	b := p.quotaUsage()
	if b.takes == nil {
		return nil
	}
	if why := v.ranges.Refuse(b.namespace, b.takes); why != "" {
		return &Refusal{Reasons: []Reason{{Filter: OutOfRange, Detail: why}}, Change: "set requests and limits that the LimitRange allows"}
	}
	if why := v.quotas.Refuse(b.namespace, b.takes); why != "" && !p.Replacement {
		return &Refusal{Reasons: []Reason{{Filter: OverQuota, Detail: why}}, Change: v.quotas.Remedy(b.namespace, b.takes)}
	}
	return nil
}

// forbidden rejects a Pod of the current class if a quota or a LimitRange blocks the Pod, and
// reports whether the Pod was rejected.
func (c *chooser) forbidden(k class, i int) bool {
	at := k.pods[i]
	refused := c.view.Forbids(&c.pods[at])
	c.choices[at].Refused = refused
	return refused != nil
}
