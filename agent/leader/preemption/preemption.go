// Package preemption owns making room: it stops Pods where one that is more important finds no node.
// Which Pods these are it leaves to package place, and what becomes of them to their owners.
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
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/reconcile"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Budgets say what PodDisruptionBudgets allow in a namespace, nil where there are none. The cache is
// locked.
type Budgets interface {
	DisruptionsAllowed(namespace string) *disruption.Allowance
}

// A Controller stops Pods for others.
type Controller struct {
	*controller.Term
	budgets Budgets
	queue   *reconcile.Queue[state.Key]
	waiting cache.Pods // that were refused, with the cache's lock held
}

func New(t *controller.Term, budgets Budgets) *Controller {
	return &Controller{Term: t, budgets: budgets, queue: controller.NewQueue(), waiting: cache.Pods{}}
}

func (p *Controller) Controller() *controller.Controller {
	return &controller.Controller{
		Name: "preemption", Queue: p.queue, Reconcile: p.reconcile, Resync: time.Minute,
		Watches: cache.Watches{
			OnReset: func() { clear(p.waiting) },
			OnPod: func(old, now *cache.Pod) {
				if old != nil {
					delete(p.waiting, old.Key)
				}
				if now != nil && now.Waiting() && now.Refused != "" {
					p.waiting[now.Key] = now
				}
			},
			OnUpdate: func() {
				if p.urgent() {
					p.queue.Add(controller.Everything)
				}
			},
		},
	}
}

// urgent tells whether some Pod waits that is more important than one that has a node, or that room
// is kept for.
func (p *Controller) urgent() bool {
	for _, one := range p.waiting {
		if one.Nominated != "" {
			return true
		}
		if rank, known := p.Cache.View.Priority(one.Shape); known && !rank.Patient && p.Cache.View.Less(rank.Value) {
			return true
		}
	}
	return false
}

// reconcile makes room for one Pod after the other, until nobody is left to stop.
func (p *Controller) reconcile(ctx context.Context, _ state.Key) error {
	for {
		more, err := p.next(ctx)
		switch {
		case controller.IsConflict(err):
			p.Cache.AwaitChange(ctx)
		case err != nil || !more:
			return err
		}
	}
}

// next makes room for the most important Pod that needs it.
func (p *Controller) next(ctx context.Context) (more bool, err error) {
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
			victims = append(victims, p.podOf(key))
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
	why := fmt.Sprintf("pod %s/%s, which is more important, needs its place", pod.Key.Namespace, pod.Key.Name)
	for _, one := range victims {
		op, err := controller.PreemptPod(p.Store, one, why, p.Now())
		if err != nil {
			return false, err
		}
		if op == nil {
			return false, &state.ConflictError{Key: one.Key}
		}
		ops = append(ops, op)
		names = append(names, one.Key.Name)
		events = append(events, controller.NewEvent(controller.AboutPod(one), corev1.EventTypeNormal, "Preempted",
			fmt.Sprintf("preempted by pod %s/%s on node %s", pod.Key.Namespace, pod.Key.Name, plan.Node)))
		events = append(events, controller.NewEvent(controller.AboutPod(one), corev1.EventTypeNormal, "Killing", "stopped, as "+why))
	}
	if len(names) > 0 {
		events = append(events, controller.NewEvent(controller.AboutPod(pod), corev1.EventTypeNormal, "Preempting",
			fmt.Sprintf("makes room on %s: stops %s, less important than it", plan.Node, strings.Join(names, ", "))))
	}
	if _, err := p.Commit(ctx, ops); err != nil {
		return false, err
	}
	p.Events.Add(events...)
	return true, nil
}

func (p *Controller) podOf(key string) *cache.Pod {
	namespace, name, _ := strings.Cut(key, "/")
	return p.Cache.Pods[state.Key{Kind: object.KindPod, Namespace: namespace, Name: name}]
}

// plan returns the most important Pod that waits for room that nobody is about to leave, and who may
// be stopped for it. Nobody is where room is kept for a Pod in vain: on another node there will be
// enough, or, if the plan names none, nowhere. The cache is locked.
func (p *Controller) plan() (pod *cache.Pod, plan *scheduling.Preemption) {
	if !p.urgent() {
		return nil, nil
	}
	p.each(func(one *cache.Pod, asked scheduling.Pod, c scheduling.Choice) (done bool) {
		switch kept := one.Nominated; {
		case c.Refused == nil && (kept == "" || kept == c.Node):
			return false
		case c.Refused == nil:
			plan = &scheduling.Preemption{Node: c.Node}
		default:
			if plan = p.Cache.View.Preempt(asked, p.guard); plan == nil && kept != "" {
				plan = &scheduling.Preemption{}
			}
		}
		if plan != nil {
			pod = one
		}
		return plan != nil
	})
	return pod, plan
}

// each shows do the Pods that wait, the most important first, with where they fit once those are gone
// that are being stopped. Meanwhile the view is as it will be then, with those placed that came before.
// The cache is locked.
func (p *Controller) each(do func(one *cache.Pod, asked scheduling.Pod, c scheduling.Choice) (done bool)) {
	var leaving []string
	for _, one := range p.Cache.Pods {
		if one.Deleting && one.Holds() {
			leaving = append(leaving, one.Placed().Key)
		}
	}
	waiting := p.waiting.Sorted()
	value := func(one *cache.Pod) int32 { rank, _ := p.Cache.View.Priority(one.Shape); return rank.Value }
	slices.SortStableFunc(waiting, func(a, b *cache.Pod) int {
		return cmp.Or(cmp.Compare(value(b), value(a)), a.Created.Compare(b.Created))
	})
	view := p.Cache.View
	view.Without(leaving, func() {
		asked := make([]scheduling.Pod, len(waiting))
		for i, one := range waiting {
			asked[i] = one.Placed()
		}
		choices := scheduling.Choose(view, asked)
		view.Suppose(func(put func(scheduling.Pod)) {
			for i, c := range choices {
				if do(waiting[i], asked[i], c) {
					return
				}
				if c.Refused == nil {
					asked[i].Node = c.Node
					put(asked[i])
				}
			}
		})
	})
}

func stoppable(one *cache.Pod) bool { return one != nil && one.Active() && one.Node != "" }

// guard answers with who may be stopped within all budgets, each yes counted.
func (p *Controller) guard() func(key string) bool {
	allowed := p.allowances()
	return func(key string) bool {
		one := p.podOf(key)
		if !stoppable(one) {
			return false
		}
		budgets := allowed(one.Key.Namespace)
		if budgets == nil {
			return true
		}
		if len(budgets.Against(one)) > 0 {
			return false
		}
		budgets.Spend(one)
		return true
	}
}

// allowances returns what budgets allow in each namespace, the same one each time it is asked.
func (p *Controller) allowances() func(namespace string) *disruption.Allowance {
	left := map[string]*disruption.Allowance{}
	return func(namespace string) *disruption.Allowance {
		budgets, known := left[namespace]
		if !known {
			budgets = p.budgets.DisruptionsAllowed(namespace)
			left[namespace] = budgets
		}
		return budgets
	}
}
