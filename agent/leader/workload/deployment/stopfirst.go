package deployment

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/scheduling"
)

// A new Pod begins before an old one ends, as far as the strategy allows. Two things
// turn that around: what only one may hold, and what only one should write.

// writableHostPath returns a folder of the machine that a Pod writes to, "" if there is none.
// Two Pods would write there at a time, who know nothing of each other.
func writableHostPath(spec *corev1.PodSpec) string {
	for i := range spec.Volumes {
		v := &spec.Volumes[i]
		if v.HostPath == nil {
			continue
		}
		if t := v.HostPath.Type; t != nil && (*t == corev1.HostPathSocket || *t == corev1.HostPathCharDev) {
			continue // made for several
		}
		for _, list := range [][]corev1.Container{spec.InitContainers, spec.Containers} {
			for j := range list {
				if slices.ContainsFunc(list[j].VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == v.Name && !m.ReadOnly }) {
					return v.HostPath.Path
				}
			}
		}
	}
	return ""
}

// stopFirst has each Pod wait until the one before it is gone.
func (w *strategy) stopFirst(folder string) {
	if w.hostPath = folder; folder != "" {
		w.surge, w.unavailable = 0, max(1, w.unavailable)
	}
}

// portsWanted returns the ports of nodes for which Pods wait that others have.
func (e *rollout) portsWanted(pods []*cache.Pod) (out []scheduling.Port) {
	for _, p := range pods {
		if p.Node != "" || len(p.Shape.Ports) == 0 || !p.Active() {
			continue
		}
		if refused := e.Cache.View.Refuse(p.Placed()); refused != nil && refused.Has(scheduling.Ports) {
			out = append(out, p.Shape.Ports...)
		}
	}
	return out
}

// inTheWay returns an old Pod that keeps a new one from every node by rules about where Pods may run
// together: a rollout would never end where each node may have one Pod of the Deployment.
func (e *rollout) inTheWay(fresh, old []*cache.Pod) *cache.Pod {
	for _, p := range fresh {
		if p.Node != "" || !p.Active() {
			continue
		}
		refused := e.Cache.View.Refuse(p.Placed())
		if refused == nil || !refused.Has(scheduling.Apart) && !refused.Has(scheduling.Repelled) && !refused.Has(scheduling.Skewed) {
			return nil // nor are the others, which are alike
		}
		for _, o := range old {
			if o.Node == "" || o.Evicted != "" || !o.Active() {
				continue
			}
			e.Cache.View.Without([]string{o.Placed().Key}, func() { refused = e.Cache.View.Refuse(p.Placed()) })
			if refused == nil {
				return o
			}
		}
		return nil
	}
	return nil
}

// limitToRoom makes no more Pods than there is room for beside those that stop still.
func (w strategy) limitToRoom(d *step, have podSets) {
	if w.hostPath == "" && !w.noOverlap {
		return
	}
	present := 0
	for _, p := range slices.Concat(have.current, have.base, have.old) {
		if !p.Finished() {
			present++
		}
	}
	room := max(0, w.replicas-present)
	d.restore = min(d.restore, room)
	d.create = min(d.create, room-d.restore)
}

// freeHostPort lets an old Pod go for a new one that fits nowhere, as its predecessors
// have the port of the machine or the part of a quota that it needs, or must not run beside it. One may be
// missing for that, even where the strategy allows none: else the rollout would never end.
func (w strategy) freeHostPort(d *step, current podCounts, old []*cache.Pod, available int) {
	wants := current.wantPorts
	if available < w.replicas {
		return
	}
	if p := current.inTheWay; p != nil && slices.Contains(old, p) {
		d.removeAll([]*cache.Pod{p}, "no new one may be there beside it")
		return
	}
	if p := current.holdsQuota; p != nil && slices.Contains(old, p) {
		d.removeAll([]*cache.Pod{p}, "a new one needs its part of the quota")
		return
	}
	if len(wants) == 0 {
		return
	}
	var holders []*cache.Pod
	for _, p := range old {
		// The node of an evicted one takes no Pod.
		if p.Evicted == "" && p.Node != "" && slices.ContainsFunc(p.Shape.Ports, func(port scheduling.Port) bool { return slices.Contains(wants, port) }) {
			holders = append(holders, p)
		}
	}
	d.removeAll(workload.Surplus(holders, 1), "a new one needs its port of the machine")
}
