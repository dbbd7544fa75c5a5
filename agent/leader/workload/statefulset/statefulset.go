// Package statefulset implements the StatefulSet controller. It maintains one Pod with a stable
// name per ordinal, and creates, replaces and removes the Pods in order. Package scheduling decides
// where Pods fit, and package disruption enforces disruption budgets.
package statefulset

import (
	"maps"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/disruption"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// Controller reconciles the Pods of StatefulSets.
type Controller struct {
	*workload.Driver
	budgets *disruption.Controller

	// Guarded by the cache lock.
	backoffs map[state.Key]workload.Backoff // by Pod
}

// New returns a Controller for the leader term t.
func New(t *controller.Term, budgets *disruption.Controller) *Controller {
	s := &Controller{budgets: budgets}
	s.Driver = workload.NewDriver(t, workload.DriverConfig{
		Kinds: []string{object.KindStatefulSet}, Budgets: budgets, Revisions: true, Propose: s.propose, Recount: recount, Clear: s.clear, Forget: s.forget,
	})
	return s
}

// Controller returns the definition that the leader uses to run this controller.
func (s *Controller) Controller() *controller.Controller { return s.Driver.Controller("statefulsets") }

func (s *Controller) clear() { s.backoffs = map[state.Key]workload.Backoff{} }

func (s *Controller) forget(key state.Key, _ string) {
	maps.DeleteFunc(s.backoffs, func(pod state.Key, _ workload.Backoff) bool {
		_, ours := ordinalOf(key.Name, pod.Name)
		return ours && pod.Namespace == key.Namespace
	})
}

func (s *Controller) propose(obj object.Object, row *state.Row, gone map[state.Key]bool, now time.Time) (*workload.Proposal, error) {
	u := &update{Controller: s, set: obj.(*appsv1.StatefulSet), row: row, now: now, gone: gone}
	u.out.About = controller.AboutObject(obj)
	return &u.out, u.write()
}

// Replicas returns the desired number of Pods.
func (s *Controller) Replicas(key state.Key) int {
	if set, ok := s.Read(key).(*appsv1.StatefulSet); ok && set.Spec.Replicas != nil {
		return int(*set.Spec.Replicas)
	}
	return 0
}

// Leaves returns false for a Pod on a lost node, because the Pod may still be running and a
// replacement would duplicate its ordinal. Exclusive Pods can move, because they are killed when
// their lease expires. A user who removes a node from the cluster asserts that the node is off, so
// the Pods of a removed node can move too. Package nodehealth handles the other ways to assert that.
func (s *Controller) Leaves(p *cache.Pod, why workload.Cause) bool {
	return why != workload.NodeLost || p.Exclusive
}

// Images lists no images, because the images of Pods and Revisions are reported elsewhere.
func (s *Controller) Images(func(names []string)) {}

// backoff returns how long each terminated Pod is kept, by ordinal.
func (u *update) backoff() map[int]time.Duration {
	out := map[int]time.Duration{}
	for ordinal, p := range u.pods {
		if p.Finished() {
			u.backoffs[p.Key], out[ordinal] = u.backoffs[p.Key].Next(p, time.Now())
		}
	}
	return out
}

func recount(obj object.Object, count workload.PodCounter) {
	if w, ok := obj.(*appsv1.StatefulSet); ok {
		s := &w.Status
		s.Replicas, s.ReadyReplicas, s.AvailableReplicas = count(w.Spec.MinReadySeconds)
		s.CurrentReplicas = min(s.CurrentReplicas, s.Replicas)
		s.UpdatedReplicas = min(s.UpdatedReplicas, s.Replicas)
	}
}
