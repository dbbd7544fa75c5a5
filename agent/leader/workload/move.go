package workload

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
)

// A Mover is a Planner that can replace an evicted Pod by starting the new Pod first.
type Mover interface {
	// Obstacle returns why the eviction of p would not simply replace it with an equal Pod that
	// starts first, or the zero Obstacle. The cache must be locked.
	Obstacle(p *cache.Pod) Obstacle
}

// An Obstacle is a reason not to move a Pod.
type Obstacle struct {
	Reason string
	// StopsFirst is set if the only obstacle is that the Pod must stop before it is replaced.
	StopsFirst bool
}

// Unsteady returns an Obstacle unless exactly the desired number of pods is active, ready and not
// being evicted.
func Unsteady(pods []*cache.Pod, desired int) Obstacle {
	active := 0
	for _, p := range pods {
		switch {
		case !p.Active():
			continue
		case p.Evicted != "":
			return Obstacle{Reason: "pod " + p.Key.Name + " is being evicted"}
		case !p.Ready:
			return Obstacle{Reason: "pod " + p.Key.Name + " is not ready"}
		}
		active++
	}
	if active != desired {
		return Obstacle{Reason: "it is being scaled"}
	}
	return Obstacle{}
}

// An Ordered Planner creates a Pod only after the Pods that precede it are ready.
type Ordered interface {
	// WaitsFor returns the name of a Pod that is missing or not ready and therefore blocks the
	// replacement of p, or "". The cache must be locked.
	WaitsFor(p *cache.Pod) string
}

// WritableHostPath returns a host path that the Pod mounts writable, or "" if there is none. If an
// old and a new Pod overlapped, they would write to such a path concurrently without coordination.
func WritableHostPath(spec *corev1.PodSpec) string {
	for i := range spec.Volumes {
		v := &spec.Volumes[i]
		if v.HostPath == nil {
			continue
		}
		if t := v.HostPath.Type; t != nil && (*t == corev1.HostPathSocket || *t == corev1.HostPathCharDev) {
			continue // safe to share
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
