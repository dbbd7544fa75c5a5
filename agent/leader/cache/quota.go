package cache

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
)

// Quotas has the view know the quotas and LimitRanges of namespaces.
func (c *Cache) Quotas() Watches {
	return Watches{OnRow: []RowWatch{{Kind: object.KindResourceQuota, Put: func(key state.Key, row *state.Row) error {
		if row == nil {
			c.View.RemoveQuota(key.Namespace, key.Name)
			return nil
		}
		q, err := object.Decode[corev1.ResourceQuota](row)
		if err != nil {
			return err
		}
		c.View.PutQuota(key.Namespace, quota.ForPods(q))
		return nil
	}}, {Kind: object.KindLimitRange, Put: c.putLimits}}}
}

// putLimits takes in a LimitRange, or that it is gone. Its namespace stays known: Pods there may have
// figures by it.
func (c *Cache) putLimits(key state.Key, row *state.Row) error {
	all := slices.DeleteFunc(slices.Clone(c.limits[key.Namespace]), func(r *corev1.LimitRange) bool { return r.Name == key.Name })
	if row == nil {
		c.View.RemoveRanges(key.Namespace, key.Name)
	} else {
		r, err := object.Decode[corev1.LimitRange](row)
		if err != nil {
			return err
		}
		c.View.PutRanges(key.Namespace, key.Name, quota.RangesOf(r))
		all = append(all, r)
		slices.SortFunc(all, func(a, b *corev1.LimitRange) int { return strings.Compare(a.Name, b.Name) })
	}
	c.limits[key.Namespace] = all
	c.LimitNews++
	return nil
}

// Limits returns the LimitRanges of a namespace, and whether there is or was one.
func (c *Cache) Limits(namespace string) (all []*corev1.LimitRange, known bool) {
	all, known = c.limits[namespace]
	return all, known
}

// SetLimits completes a Pod that is made, or has not begun, by the LimitRanges of its namespace.
func (c *Cache) SetLimits(p *corev1.Pod) {
	if all, known := c.limits[p.Namespace]; known {
		quota.SetLimits(p, all)
	}
}

// ShapeNew is what a new Pod of a template would ask of its node, with what LimitRanges give it.
func (c *Cache) ShapeNew(namespace string, template *corev1.PodSpec) *scheduling.Shape {
	p := &corev1.Pod{Spec: *template.DeepCopy()}
	p.Namespace = namespace
	c.SetLimits(p)
	return ShapeIn(namespace, &p.Spec)
}
