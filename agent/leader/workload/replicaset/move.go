package replicaset

import (
	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
)

// Obstacle implements [workload.Mover].
func (c *Controller) Obstacle(p *cache.Pod) workload.Obstacle {
	key, _ := c.WorkloadOf(p)
	obj := c.Read(key)
	if obj == nil || obj.GetDeletionTimestamp() != nil {
		return workload.Obstacle{Reason: "it is being deleted"}
	}
	set := apps.ReplicasOf(obj)
	pods := c.Cache.ByOwner[p.Owner].Sorted()
	hash := object.TemplateHash(set.Template)
	for _, other := range pods {
		if other.Active() && other.Labels[appsv1.ControllerRevisionHashLabelKey] != hash {
			return workload.Obstacle{Reason: "pod " + other.Key.Name + " was not created from the current template, so its replacement would differ"}
		}
	}
	if dir := workload.WritableHostPath(&set.Template.Spec); dir != "" {
		return workload.Obstacle{Reason: "its Pods write to the host path " + dir + ", which would not move with them"}
	}
	return workload.Unsteady(pods, int(set.Desired))
}
