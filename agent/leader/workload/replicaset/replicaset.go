// Package replicaset implements the controller for ReplicaSets and ReplicationControllers. The
// controller maintains the desired number of Pods and does not replace them when the template
// changes. Package scheduling decides where Pods fit, and package disruption enforces disruption
// budgets.
package replicaset

import (
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/disruption"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/consensus/state"
)

// Controller reconciles the Pods of ReplicaSets and ReplicationControllers.
type Controller struct {
	*workload.Driver
	budgets *disruption.Controller

	// Guarded by the cache lock.
	clashes map[state.Key]map[string]bool // UIDs of the owners or Pods whose label clash was already reported
}

// New returns a Controller for the leader term t.
func New(t *controller.Term, budgets *disruption.Controller) *Controller {
	c := &Controller{budgets: budgets}
	c.Driver = workload.NewDriver(t, workload.DriverConfig{
		Kinds: []string{object.KindReplicaSet, object.KindReplicationController}, Budgets: budgets, Propose: c.propose, Recount: recount, Clear: c.clear, Forget: c.forget, Reclaims: true,
	})
	return c
}

// Controller returns the definition that the leader uses to run this controller.
func (c *Controller) Controller() *controller.Controller {
	out := c.Driver.Controller("replicasets")
	out.Watches.OnPod = c.podChanged
	return out
}

func (c *Controller) clear() { c.clashes = map[state.Key]map[string]bool{} }

func (c *Controller) forget(key state.Key, _ string) { delete(c.clashes, key) }

// podChanged enqueues the owner of a Pod or, for an unowned Pod, every workload that might select
// it.
func (c *Controller) podChanged(old, cur *cache.Pod) {
	for _, p := range []*cache.Pod{old, cur} {
		if p == nil || p.Owner != "" {
			continue
		}
		for key := range c.All {
			if key.Namespace == p.Key.Namespace {
				c.Queue.Add(key)
			}
		}
	}
	c.PodChanged(old, cur)
}

func (c *Controller) propose(obj object.Object, row *state.Row, gone map[state.Key]bool, now time.Time) (*workload.Proposal, error) {
	u := &update{Controller: c, set: apps.ReplicasOf(obj), row: row, now: now, gone: gone}
	u.out.About = controller.AboutObject(obj)
	return &u.out, u.write()
}

// Replicas returns the desired number of Pods.
func (c *Controller) Replicas(key state.Key) int {
	if obj := c.Read(key); obj != nil {
		return int(apps.ReplicasOf(obj).Desired)
	}
	return 0
}

// Leaves always returns true, because the Pods can run on any node.
func (c *Controller) Leaves(*cache.Pod, workload.Cause) bool { return true }

// Images lists the images of all templates, even those without Pods.
func (c *Controller) Images(each func(names []string)) {
	for key := range c.All {
		if obj := c.Read(key); obj != nil {
			each(cache.ShapeOf(&apps.ReplicasOf(obj).Template.Spec).Images)
		}
	}
}

func recount(obj object.Object, count workload.PodCounter) {
	switch w := obj.(type) {
	case *appsv1.ReplicaSet:
		s := &w.Status
		s.Replicas, s.ReadyReplicas, s.AvailableReplicas = count(w.Spec.MinReadySeconds)
		s.FullyLabeledReplicas = min(s.FullyLabeledReplicas, s.Replicas)
	case *corev1.ReplicationController:
		s := &w.Status
		s.Replicas, s.ReadyReplicas, s.AvailableReplicas = count(w.Spec.MinReadySeconds)
		s.FullyLabeledReplicas = min(s.FullyLabeledReplicas, s.Replicas)
	}
}
