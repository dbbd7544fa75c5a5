// Package pods stops the Pods that use a volume before its data moves or changes, and recreates
// those that have no controller.
package pods

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/disruption"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/txn"
	"github.com/skein-dev/skein/agent/leader/volume/replica/view"
	"github.com/skein-dev/skein/agent/object/core"
)

// A Stopper stops and recreates Pods in one pass.
type Stopper struct {
	View *view.View
	Txn  *txn.Txn

	// Budgets decides which Pods may be stopped for a move.
	Budgets *disruption.Controller
}

// Drop deletes the Pods of a lost node from the store, so that they are replaced.
func (s *Stopper) Drop(g *model.Group, localPods []*cache.Pod) {
	s.savePods(g, localPods)
	for _, pod := range localPods {
		s.Txn.RemovePod(pod)
	}
}

// StopForMove stops the Pods of a group, unless a disruption budget forbids that. No replacement
// starts until the data has moved; see cache.Volume.MovesTo.
func (s *Stopper) StopForMove(g *model.Group) error {
	localPods := g.LocalPods()
	if problem := s.BudgetProblem(g.Volumes[0].ClaimRef().Namespace, localPods); problem != "" {
		for _, v := range g.Volumes {
			v.Move.Problem = problem
		}
		s.Txn.RequeueAfter(model.PlacementRetryInterval)
		return nil
	}

	s.savePods(g, localPods)

	purpose := "move its data to " + g.Volumes[0].Move.To
	if g.Converting() != nil {
		purpose = "convert its volume"
	}
	for _, pod := range localPods {
		op, err := controller.StopPodExtended(s.View.Store, pod, s.View.Now)
		if err != nil {
			return err
		}
		if op == nil {
			continue
		}
		s.Txn.Add(op)
		s.Txn.EventAbout(controller.AboutPod(pod), corev1.EventTypeNormal, "Killing",
			"stopping the Pod to "+purpose)
	}

	for _, v := range g.Volumes {
		v.Move.Stopping = true
		v.Move.Problem = ""
	}
	return nil
}

// BudgetProblem returns why disruption budgets forbid stopping all of the Pods at once, or "".
func (s *Stopper) BudgetProblem(namespace string, pods []*cache.Pod) string {
	s.View.Cache.Lock()
	defer s.View.Cache.Unlock()

	allowed := s.Budgets.DisruptionsAllowed(namespace)
	if allowed == nil {
		return ""
	}
	for _, pod := range pods {
		if !pod.Active() {
			continue
		}
		if budgets := allowed.BlockedBy(pod); len(budgets) > 0 {
			block := core.BlockByBudgets(budgets, allowed.NeverAllows(pod))
			return "pod " + pod.Key.Name + ": " + block.Message
		}
		allowed.Spend(pod)
	}
	return ""
}

// StopForRevert stops the Pods of a revert. The user has confirmed that, so disruption budgets
// do not apply.
func (s *Stopper) StopForRevert(g *model.Group) error {
	for _, pod := range g.StartedPods() {
		if pod.Deleting || s.Txn.RemovesPod(pod) {
			continue
		}

		op, err := controller.StopPodExtended(s.View.Store, pod, s.View.Now)
		if err != nil {
			return err
		}
		if op == nil {
			continue
		}

		s.savePods(g, []*cache.Pod{pod})
		s.Txn.Add(op)
		s.Txn.EventAbout(controller.AboutPod(pod), corev1.EventTypeNormal, "Killing",
			"stopping the Pod to revert its data to snapshot "+g.Volumes[0].State.Mirror.Revert.Name)
	}
	return nil
}
