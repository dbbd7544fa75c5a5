// Package preemption stops lower-priority Pods to make room for a Pod that fits on no node. Package
// scheduling selects the victims, and their owners replace them.
package preemption

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/disruption"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Budgets reports how many disruptions the PodDisruptionBudgets of a namespace allow. The result is
// nil if the namespace has no budgets. The caller must hold the cache's lock.
type Budgets interface {
	DisruptionsAllowed(namespace string) *disruption.Allowance
}

// A Controller preempts Pods.
type Controller struct {
	*controller.Term
	budgets Budgets
	queue   *reconcile.Queue[state.Key]
	waiting cache.Pods // unschedulable Pods; guarded by the cache's lock
}

func New(t *controller.Term, budgets Budgets) *Controller {
	return &Controller{Term: t, budgets: budgets, queue: controller.NewQueue(), waiting: cache.Pods{}}
}

func (p *Controller) Controller() *controller.Controller {
	return &controller.Controller{
		Name: "preemption", Queue: p.queue, Reconcile: p.reconcile, Resync: time.Minute,
		Watches: cache.Watches{
			OnReset: func() { clear(p.waiting) },
			OnPod: func(old, cur *cache.Pod) {
				if old != nil {
					delete(p.waiting, old.Key)
				}
				if cur != nil && cur.Waiting() && cur.Refused != "" {
					p.waiting[cur.Key] = cur
				}
			},
			OnUpdate: func() {
				if p.hasWork() {
					p.queue.Add(controller.Everything)
				}
			},
		},
	}
}

// hasWork reports whether any waiting Pod has a nominated node, or outranks a scheduled Pod and may
// preempt it.
func (p *Controller) hasWork() bool {
	for _, candidate := range p.waiting {
		if candidate.Nominated != "" {
			return true
		}
		if priority, ok := p.Cache.View.Priority(candidate.Shape); ok && !priority.NonPreempting && p.Cache.View.HasLowerPriority(priority.Value) {
			return true
		}
	}
	return false
}

// reconcile makes room for one Pod at a time, until no more preemption is possible.
func (p *Controller) reconcile(ctx context.Context, _ state.Key) error {
	for {
		more, err := p.preemptNext(ctx)
		switch {
		case controller.IsConflict(err):
			p.Cache.AwaitChange(ctx)
		case err != nil || !more:
			return err
		}
	}
}

// preemptNext makes room for the highest-priority Pod that needs it.
func (p *Controller) preemptNext(ctx context.Context) (more bool, err error) {
	release, err := p.TakeTurn(ctx)
	if err != nil {
		return false, err
	}
	defer release()
	p.Cache.Lock()
	pod, plan := p.plan()
	var victims []*cache.Pod
	if plan != nil {
		for _, key := range plan.Pods {
			victims = append(victims, p.podByKey(key))
		}
	}
	p.Cache.Unlock()
	if plan == nil {
		return false, nil
	}
	full, err := controller.ReadPod(p.Store, pod)
	if err != nil {
		return false, err
	}
	full.Status.NominatedNodeName = plan.Node
	op, err := object.Put(full, pod.Version)
	if err != nil {
		return false, err
	}
	ops := []*logv1.Op{op}
	var events []controller.Event
	names := make([]string, 0, len(victims))
	reason := fmt.Sprintf("higher-priority Pod %s/%s needs this Pod's resources", pod.Key.Namespace, pod.Key.Name)
	for _, candidate := range victims {
		op, err := controller.PreemptPod(p.Store, candidate, reason, p.Now())
		if err != nil {
			return false, err
		}
		if op == nil {
			return false, &state.ConflictError{Key: candidate.Key}
		}
		ops = append(ops, op)
		names = append(names, candidate.Key.Name)
		events = append(events, controller.NewEvent(controller.AboutPod(candidate), corev1.EventTypeNormal, "Preempted",
			fmt.Sprintf("Preempted by Pod %s/%s on node %s", pod.Key.Namespace, pod.Key.Name, plan.Node)))
		events = append(events, controller.NewEvent(controller.AboutPod(candidate), corev1.EventTypeNormal, "Killing", "Stopped because "+reason))
	}
	if len(names) > 0 {
		events = append(events, controller.NewEvent(controller.AboutPod(pod), corev1.EventTypeNormal, "Preempting",
			fmt.Sprintf("Making room on %s by stopping lower-priority Pods: %s", plan.Node, strings.Join(names, ", "))))
	}
	if _, err := p.Commit(ctx, ops); err != nil {
		return false, err
	}
	p.Events.Add(events...)
	return true, nil
}

// Victims returns the Pods that would be preempted for a new Pod. It returns none if the Pod fits
// without preemption or not even with it. The caller must hold the cache's lock.
func (p *Controller) Victims(request scheduling.Pod) (victims []*cache.Pod) {
	view := p.Cache.View
	if priority, _ := view.Priority(request.Shape); !view.HasLowerPriority(priority.Value) || view.Refuse(request) == nil {
		return nil
	}
	if plan := view.Preempt(request, p.guard); plan != nil {
		for _, key := range plan.Pods {
			victims = append(victims, p.podByKey(key))
		}
	}
	return victims
}

func (p *Controller) podByKey(key string) *cache.Pod {
	namespace, name, _ := strings.Cut(key, "/")
	return p.Cache.Pods[state.Key{Kind: object.KindPod, Namespace: namespace, Name: name}]
}

// plan returns the highest-priority Pod that will not fit even after all terminating Pods have
// exited, and the victims to stop for that Pod. A plan without victims corrects an outdated
// nomination: it names another node that will have enough capacity, or no node if there is none.
// The caller must hold the cache's lock.
func (p *Controller) plan() (pod *cache.Pod, plan *scheduling.Preemption) {
	if !p.hasWork() {
		return nil, nil
	}
	p.forEachWaiting(func(candidate *cache.Pod, request scheduling.Pod, c scheduling.Choice) (done bool) {
		switch nominated := candidate.Nominated; {
		case c.Refused == nil && (nominated == "" || nominated == c.Node):
			return false
		case c.Refused == nil:
			plan = &scheduling.Preemption{Node: c.Node}
		default:
			plan = p.Cache.View.Preempt(request, p.guard)
			if plan == nil && nominated != "" {
				plan = &scheduling.Preemption{}
			}
		}
		if plan != nil {
			pod = candidate
		}
		return plan != nil
	})
	return pod, plan
}

// forEachWaiting calls fn for each waiting Pod, highest priority first. It passes the node that the
// Pod would get once all terminating Pods have exited. During each call the view reflects that
// future state, and includes the waiting Pods that were visited earlier. The caller must hold the
// cache's lock.
func (p *Controller) forEachWaiting(fn func(candidate *cache.Pod, request scheduling.Pod, c scheduling.Choice) (done bool)) {
	var terminating []string
	for _, candidate := range p.Cache.Pods {
		if candidate.Deleting && candidate.Holds() {
			terminating = append(terminating, candidate.Placed().Key)
		}
	}
	waiting := p.waiting.Sorted()
	value := func(candidate *cache.Pod) int32 {
		priority, _ := p.Cache.View.Priority(candidate.Shape)
		return priority.Value
	}
	slices.SortStableFunc(waiting, func(a, b *cache.Pod) int {
		return cmp.Or(cmp.Compare(value(b), value(a)), a.Created.Compare(b.Created))
	})
	view := p.Cache.View
	view.Without(terminating, func() {
		request := make([]scheduling.Pod, len(waiting))
		for i, candidate := range waiting {
			request[i] = candidate.Placed()
		}
		choices := scheduling.Choose(view, request)
		view.Suppose(func(put func(scheduling.Pod)) {
			for i, c := range choices {
				if fn(waiting[i], request[i], c) {
					return
				}
				if c.Refused == nil {
					request[i].Node = c.Node
					put(request[i])
				}
			}
		})
	})
}

func preemptible(candidate *cache.Pod) bool {
	return candidate != nil && candidate.Active() && candidate.Node != ""
}

// guard returns a predicate that reports whether a Pod may be preempted without violating a budget.
// Each Pod that the predicate accepts is counted against its budgets.
func (p *Controller) guard() func(key string) bool {
	allowed := p.allowances()
	return func(key string) bool {
		candidate := p.podByKey(key)
		if !preemptible(candidate) {
			return false
		}
		budgets := allowed(candidate.Key.Namespace)
		if budgets == nil {
			return true
		}
		if len(budgets.BlockedBy(candidate)) > 0 {
			return false
		}
		budgets.Spend(candidate)
		return true
	}
}

// allowances returns a function that looks up a namespace's allowance. Repeated calls for a
// namespace return the same Allowance.
func (p *Controller) allowances() func(namespace string) *disruption.Allowance {
	byNamespace := map[string]*disruption.Allowance{}
	return func(namespace string) *disruption.Allowance {
		budgets, ok := byNamespace[namespace]
		if !ok {
			budgets = p.budgets.DisruptionsAllowed(namespace)
			byNamespace[namespace] = budgets
		}
		return budgets
	}
}
