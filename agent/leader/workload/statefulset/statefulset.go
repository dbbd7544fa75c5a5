// Package statefulset owns the Pods of StatefulSets: one for each ordinal, by a stable name,
// made, replaced and removed in order. Where Pods fit it leaves to package place, what budgets
// allow to package disruption.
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
	"github.com/skein-dev/skein/agent/reconcile"
	"github.com/skein-dev/skein/consensus/state"
)

// Controller makes the Pods of StatefulSets what they should be.
type Controller struct {
	*workload.Driver
	budgets *disruption.Controller

	// With the cache's lock held.
	ends map[state.Key]workload.Backoff // by Pod
}

// New returns the controller of a term.
func New(t *controller.Term, budgets *disruption.Controller, orphans *reconcile.Queue[state.Key]) *Controller {
	s := &Controller{budgets: budgets}
	s.Driver = workload.NewDriver(t, workload.DriverConfig{
		Kinds: []string{object.KindStatefulSet}, Budgets: budgets, Orphans: orphans, Propose: s.propose, Clear: s.clear, Forget: s.forget,
	})
	return s
}

// Controller tells how it is run.
func (s *Controller) Controller() *controller.Controller { return s.Driver.Controller("statefulsets") }

func (s *Controller) clear() { s.ends = map[state.Key]workload.Backoff{} }

func (s *Controller) forget(key state.Key, _ string) {
	maps.DeleteFunc(s.ends, func(pod state.Key, _ workload.Backoff) bool {
		_, ours := ordinalOf(key.Name, pod.Name)
		return ours && pod.Namespace == key.Namespace
	})
}

func (s *Controller) propose(full object.Object, row *state.Row, gone map[state.Key]bool, now time.Time) (*workload.Proposal, error) {
	u := &update{Controller: s, set: full.(*appsv1.StatefulSet), row: row, now: now, gone: gone}
	u.out.About = controller.AboutObject(full)
	return &u.out, u.write()
}

// Replicas is how many Pods are wanted.
func (s *Controller) Replicas(key state.Key) int {
	if set, ok := s.Read(key).(*appsv1.StatefulSet); ok && set.Spec.Replicas != nil {
		return int(*set.Spec.Replicas)
	}
	return 0
}

// Leaves is false of a Pod whose node is lost and may still run it: another would be the second
// of its ordinal. An exclusive one has a lease that runs out, and who removes a node from the
// cluster says that it is off.
func (s *Controller) Leaves(p *cache.Pod, why workload.Cause) bool {
	return why != workload.NodeLost || p.Exclusive
}

// Images names none beyond those of Pods and Revisions, which others name.
func (s *Controller) Images(func(names []string)) {}

// stays tells how long the Pods that have ended stay, by ordinal.
func (u *update) stays() map[int]time.Duration {
	out := map[int]time.Duration{}
	for ordinal, p := range u.pods {
		if p.Finished() {
			u.ends[p.Key], out[ordinal] = u.ends[p.Key].Next(p, time.Now())
		}
	}
	return out
}
