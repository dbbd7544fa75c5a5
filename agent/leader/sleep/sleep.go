// Package sleep scales idle Deployments to zero, and starts them again when a node reports a waiting
// client. It handles the autoscalers with minReplicas 0; package autoscale chooses between one
// replica and more.
package sleep

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/projectop"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// Nodes are polled ten times per idle timeout, within these limits.
const (
	minPollInterval = 500 * time.Millisecond
	maxPollInterval = 5 * time.Second
)

// A Controller puts Deployments to sleep and wakes them.
type Controller struct {
	*controller.Term
	sampler    Sampler
	queue      *reconcile.Queue[state.Key]
	namespaces atomic.Pointer[map[string]bool] // those with an autoscaler that scales to zero

	// The remaining fields are used only by reconcile.
	usage     map[string]*usage // of the running targets, by UID
	lastPoll  time.Time
	failures  map[string]failure   // of the last poll, by node
	agentGone map[string]time.Time // when each node was last seen running without its agent
}

// New returns a Controller that gets the use of Services from sampler.
func New(t *controller.Term, sampler Sampler) *Controller {
	return &Controller{
		Term: t, sampler: sampler, queue: controller.NewQueue(), usage: map[string]*usage{}, agentGone: map[string]time.Time{},
	}
}

// Controller returns the controller for the leader to run.
func (c *Controller) Controller() *controller.Controller {
	changed := func(key state.Key, row *state.Row) error {
		namespaces := c.namespaces.Load()
		if key.Kind == object.KindHorizontalPodAutoscaler || namespaces == nil || (*namespaces)[key.Namespace] ||
			row != nil && slices.Contains(row.Index, object.IndexOnDemand) {
			c.queue.Add(controller.Everything)
		}
		return nil
	}
	var watches cache.Watches
	for _, name := range []string{object.KindHorizontalPodAutoscaler, object.KindDeployment, object.KindService, object.KindIngress, release.KindHistory} {
		watches.OnRow = append(watches.OnRow, cache.RowWatch{Kind: name, Put: changed})
	}
	for _, name := range builtin.Names() { // a route can use a Service in any namespace
		watches.OnRow = append(watches.OnRow, cache.RowWatch{Kind: name, Put: func(state.Key, *state.Row) error {
			if namespaces := c.namespaces.Load(); namespaces == nil || len(*namespaces) > 0 {
				c.queue.Add(controller.Everything)
			}
			return nil
		}})
	}
	return &controller.Controller{Name: "sleep", Queue: c.queue, Reconcile: c.reconcile, Resync: controller.ResyncEvery, Watches: watches}
}

// A target is a Deployment that may sleep.
type target struct {
	*appsv1.Deployment
	hpa      *autoscalingv2.HorizontalPodAutoscaler
	services []*corev1.Service // those that select its Pods
	wakers   []*corev1.Service // the subset whose clients can wake it
	onTrial  bool              // it must run, or the trial of a release would not test it
}

// off reports whether a user has scaled the target to zero.
func (t *target) off() bool {
	return kind.Deref(t.Spec.Replicas) == 0 && !autoscaling.Asleep(t.Deployment)
}

// settled reports whether the target is running and could be stopped. A Pod that is starting may
// have waiting clients, and a rollout needs its Pods to detect a failure.
func (t *target) settled() bool {
	rollout := apps.RolloutState(t.Deployment)
	return kind.Deref(t.Spec.Replicas) > 0 && t.Status.ReadyReplicas > 0 && len(t.wakers) > 0 &&
		rollout != "Updating" && rollout != "RollingBack" && !t.onTrial
}

func (c *Controller) reconcile(ctx context.Context, _ state.Key) error {
	targets, others, err := c.load()
	if err != nil {
		return err
	}
	errs := []error{c.markServices(ctx, targets), c.releaseDeployments(ctx, targets)}
	running := slices.DeleteFunc(slices.Clone(targets), func(t *target) bool { return !t.settled() })
	interval := maxPollInterval
	known := c.usage
	c.usage = map[string]*usage{}
	for _, t := range running {
		u := known[string(t.UID)]
		if u == nil {
			u = &usage{last: time.Now()}
		}
		c.usage[string(t.UID)] = u
		interval = min(interval, max(autoscaling.IdleTimeout(t.hpa)/10, minPollInterval))
	}
	var due []*target
	if len(running) > 0 && time.Since(c.lastPoll) >= interval {
		c.poll(ctx, running, 0)
		c.lastPoll = time.Now()
		due = slices.DeleteFunc(slices.Clone(running), func(t *target) bool { return !c.idle(t) || c.shared(t) })
		errs = append(errs, c.putToSleep(ctx, due))
	}
	for _, t := range targets {
		if !slices.Contains(due, t) { // otherwise t is outdated
			errs = append(errs, c.writeCondition(ctx, t.hpa, c.condition(t)))
		}
	}
	for _, hpa := range others {
		errs = append(errs, c.writeCondition(ctx, hpa, nil))
	}
	// A conflicting write triggers another pass.
	if err := errors.Join(slices.DeleteFunc(errs, controller.IsConflict)...); err != nil || len(running) == 0 {
		return err
	}
	return reconcile.After(max(time.Until(c.lastPoll.Add(interval)), time.Millisecond))
}

// load returns the Deployments that may sleep, and the autoscalers that have no such target.
func (c *Controller) load() (targets []*target, others []*autoscalingv2.HorizontalPodAutoscaler, err error) {
	all, err := list[autoscalingv2.HorizontalPodAutoscaler](c.Store, object.KindHorizontalPodAutoscaler, "", "")
	if err != nil {
		return nil, nil, err
	}
	slices.SortFunc(all, autoscaling.Compare)
	namespaces := map[string]bool{}
	for _, hpa := range all {
		if autoscaling.ScalesToZero(hpa) {
			namespaces[hpa.Namespace] = true
		}
	}
	c.namespaces.Store(&namespaces) // before reading them, so that no change is missed
	services := map[string][]*corev1.Service{}
	ingresses := map[string][]*networkingv1.Ingress{}
	for ns := range namespaces {
		if services[ns], err = list[corev1.Service](c.Store, object.KindService, ns, ""); err != nil {
			return nil, nil, err
		}
		if ingresses[ns], err = list[networkingv1.Ingress](c.Store, object.KindIngress, ns, ""); err != nil {
			return nil, nil, err
		}
	}
	routed := sync.OnceValue(func() map[state.Key]bool { return sites.RoutedServices(c.Store, time.Now()) })
	seen := map[state.Key]bool{}
	for _, hpa := range all {
		key := state.Key{Kind: hpa.Spec.ScaleTargetRef.Kind, Namespace: hpa.Namespace, Name: hpa.Spec.ScaleTargetRef.Name}
		row, exists := c.Store.Get(key)
		first := !seen[key]
		seen[key] = true
		if !exists || !first || key.Kind != object.KindDeployment || !autoscaling.ScalesToZero(hpa) {
			others = append(others, hpa)
			continue
		}
		t := &target{hpa: hpa}
		if t.Deployment, err = object.Decode[appsv1.Deployment](row); err != nil {
			return nil, nil, err
		}
		t.onTrial = projectop.OnTrial(c.Store, t.Deployment)
		t.services = autoscaling.ServicesOf(t.Deployment, services[key.Namespace])
		t.wakers = slices.DeleteFunc(slices.Clone(t.services), func(s *corev1.Service) bool {
			return !autoscaling.CanWake(s, ingresses[key.Namespace]) && !routed()[object.KeyOf(s)]
		})
		targets = append(targets, t)
	}
	return targets, others, nil
}

func list[T any](store *state.Store, kind, namespace, index string) ([]*T, error) {
	var out []*T
	for _, row := range store.List(kind, namespace, index) {
		obj, err := object.Decode[T](row)
		if err != nil {
			return nil, err
		}
		out = append(out, obj)
	}
	return out, nil
}

// markServices sets AnnotationOnDemand on the Services that can wake a target, and removes it from
// all others. It also reopens the Services that an interrupted attempt to sleep has left closing.
func (c *Controller) markServices(ctx context.Context, targets []*target) error {
	var errs []error
	marked := map[state.Key]bool{}
	for _, t := range targets {
		for _, s := range t.wakers {
			if !t.off() && !marked[object.KeyOf(s)] {
				marked[object.KeyOf(s)] = true
				_, err := c.put(ctx, mark(autoscaling.OnDemand, s)...)
				errs = append(errs, err)
			}
		}
	}
	all, err := list[corev1.Service](c.Store, object.KindService, "", object.IndexOnDemand)
	if err != nil {
		return err
	}
	for _, s := range all {
		if !marked[object.KeyOf(s)] {
			_, err := c.put(ctx, mark("", s)...)
			errs = append(errs, err)
		}
	}
	return errors.Join(slices.DeleteFunc(errs, controller.IsConflict)...)
}

// releaseDeployments wakes the sleeping Deployments that nothing else would wake, or that a trial needs.
func (c *Controller) releaseDeployments(ctx context.Context, targets []*target) error {
	all, err := list[appsv1.Deployment](c.Store, object.KindDeployment, "", object.IndexOnDemand)
	if err != nil {
		return err
	}
	wakeable := map[state.Key]bool{}
	for _, t := range targets {
		wakeable[object.KeyOf(t.Deployment)] = len(t.wakers) > 0
	}
	var errs []error
	for _, d := range all {
		switch {
		case !autoscaling.Asleep(d): // its replica count was set some other way
			delete(d.Annotations, autoscaling.AnnotationAsleep)
			_, err = c.put(ctx, d)
		case projectop.OnTrial(c.Store, d):
			err = c.scale(ctx, d, 1, "its project is in the trial of a release")
		case !wakeable[object.KeyOf(d)]:
			err = c.scale(ctx, d, 1, "the Deployment is no longer eligible to sleep")
		default:
			continue
		}
		errs = append(errs, err)
	}
	return errors.Join(slices.DeleteFunc(errs, controller.IsConflict)...)
}

// condition returns the desired ConditionIdle of a target's autoscaler, or nil if it needs none.
func (c *Controller) condition(t *target) *autoscalingv2.HorizontalPodAutoscalerCondition {
	failed := slices.DeleteFunc(slices.Sorted(maps.Keys(c.failures)), func(node string) bool {
		return time.Since(c.failures[node].since) < failureGrace
	})
	switch {
	case autoscaling.Asleep(t.Deployment):
		return asleepCondition(t.Deployment)
	case t.off():
		return nil
	case len(t.wakers) == 0:
		return newCondition(corev1.ConditionFalse, autoscaling.ReasonCannotWake, autoscaling.NoWakerText(t.Deployment))
	case !t.settled():
		return nil
	case len(failed) > 0:
		return newCondition(corev1.ConditionFalse, autoscaling.ReasonUsageUnknown,
			fmt.Sprintf("deployment/%s does not sleep while its traffic on node %s is unknown: %s", t.Name, failed[0], c.failures[failed[0]].text))
	case c.idle(t) && c.shared(t):
		return newCondition(corev1.ConditionFalse, autoscaling.ReasonCannotWake,
			fmt.Sprintf("deployment/%s does not sleep, because its Services also select other Pods, so no request would wake it", t.Name))
	}
	return nil
}
