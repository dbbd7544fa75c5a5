// Package autoscale implements HorizontalPodAutoscalers. It samples Pod usage on the nodes,
// computes a replica count and writes it to the target workload. The workload's planner creates and
// deletes the Pods.
package autoscale

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/projectop"
	"github.com/skein-dev/skein/consensus/state"
)

// Sync intervals. The shorter one applies while a scale-up is pending, because high load must
// persist for several syncs.
const (
	syncInterval     = 2 * time.Second
	fastSyncInterval = 700 * time.Millisecond
)

// A Controller scales workloads.
type Controller struct {
	*controller.Term
	// Adapters may be set before the Controller runs. If it is nil, their metrics have no value.
	Adapters Adapters

	sampler Sampler
	owners  workload.Planners
	queue   *reconcile.Queue[state.Key]
	kinds   *crd.Registry

	// The remaining fields are used only by reconcile.
	autoscalers map[string]*autoscaler // by UID
	samples     samples
	traffic     traffic // connections
	requests    traffic
	nodes       []string              // nodes that are polled for traffic
	counts      map[string]countedPod // by UID
}

// An autoscaler is the in-memory state of a HorizontalPodAutoscaler.
type autoscaler struct {
	scaler       Scaler
	lastWrite    time.Time // time of the last status write
	unknownSince time.Time // when missing metrics began to block decisions, or zero
	missingSince time.Time // wall-clock time at which a metric went missing, or zero
	queries      []query   // by the index of the metric; nil if no metric needs an adapter
	queried      int64     // the generation that queries belong to
}

// New returns a Controller that gets Pod usage from sampler.
func New(t *controller.Term, sampler Sampler, owners workload.Planners) *Controller {
	return &Controller{
		Term: t, sampler: sampler, owners: owners, queue: controller.NewQueue(), kinds: crd.NewRegistry(func() *state.Store { return t.Store }),
		autoscalers: map[string]*autoscaler{}, samples: newSamples(), traffic: traffic{}, requests: traffic{},
		counts: map[string]countedPod{},
	}
}

// Controller returns the controller for the leader to run.
func (c *Controller) Controller() *controller.Controller {
	return &controller.Controller{
		Name: "autoscalers", Queue: c.queue, Reconcile: c.reconcile, Resync: controller.ResyncEvery,
		Watches: cache.Watches{OnRow: []cache.RowWatch{{Kind: object.KindHorizontalPodAutoscaler, Put: func(state.Key, *state.Row) error {
			c.queue.Add(controller.Everything)
			return nil
		}}}},
	}
}

// An evaluation holds one autoscaler and its target during one sync.
type evaluation struct {
	*autoscaler
	hpa    *autoscalingv2.HorizontalPodAutoscaler
	row    *state.Row
	target target
	pods   cache.Pods // ready Pods owned by the target

	outcome outcome
}

// reconcile handles all autoscalers together, so that each node is polled only once.
func (c *Controller) reconcile(ctx context.Context, _ state.Key) error {
	evals, errs := c.load(ctx)
	if len(evals) == 0 {
		c.samples = newSamples()
		c.traffic = traffic{}
		c.requests = traffic{}
		c.expireConnections(0)
		return errors.Join(errs...)
	}
	c.expireConnections(connectionCountTTL)
	pods := cache.Pods{}
	for _, e := range evals {
		c.queryAdapters(ctx, e)
		if len(e.hpa.Spec.Metrics) > 0 {
			maps.Copy(pods, e.pods)
		}
	}
	nodeErrs := c.samples.collect(ctx, c.sampler, pods)
	c.countTraffic(ctx, evals)
	requeueAfter, err := c.scale(ctx, evals, nodeErrs)
	if err := errors.Join(append(errs, err)...); err != nil && ctx.Err() == nil {
		c.Log.Warn("autoscaling failed", "err", err)
	}
	return reconcile.After(requeueAfter)
}

// load reads the autoscalers, sorted by name, and their targets.
func (c *Controller) load(ctx context.Context) (evals []*evaluation, errs []error) {
	rows := c.Store.List(object.KindHorizontalPodAutoscaler, "", "")
	slices.SortFunc(rows, func(a, b *state.Row) int { return a.Key.Compare(b.Key) })
	exists := map[string]bool{}
	for _, row := range rows {
		exists[row.UID] = true
		hpa, err := object.Decode[autoscalingv2.HorizontalPodAutoscaler](row)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		if c.autoscalers[row.UID] == nil {
			c.autoscalers[row.UID] = &autoscaler{}
		}
		evals = append(evals, &evaluation{autoscaler: c.autoscalers[row.UID], hpa: hpa, row: row, target: c.target(ctx, hpa), pods: cache.Pods{}})
	}
	for uid := range c.autoscalers {
		if !exists[uid] {
			delete(c.autoscalers, uid)
		}
	}
	disableDuplicates(evals)
	c.loadPods(evals)
	return evals, errs
}

// disableDuplicates disables all but one autoscaler of each workload. autoscaling.Compare decides
// which one is kept.
func disableDuplicates(evals []*evaluation) {
	first := map[state.Key]*evaluation{}
	for _, e := range evals {
		if winner := first[e.target.key]; e.target.err == nil && (winner == nil || autoscaling.Compare(e.hpa, winner.hpa) < 0) {
			first[e.target.key] = e
		}
	}
	for _, e := range evals {
		if winner := first[e.target.key]; e.target.err == nil && winner != e {
			e.target.err = fmt.Errorf("the target is also scaled by horizontalpodautoscaler/%s; delete one of the two autoscalers", winner.hpa.Name)
		}
	}
}

// loadPods finds the ready Pods of all targets. It matches Pods by owner, because a target's
// selector may also match other Pods. Only a custom target's Pods are those that its selector matches.
func (c *Controller) loadPods(evals []*evaluation) {
	c.Cache.Lock()
	defer c.Cache.Unlock()
	byTarget := map[state.Key][]*evaluation{}
	namespaces := map[string]bool{}
	for _, e := range evals {
		switch {
		case e.target.err != nil:
		case e.target.custom != nil:
			for _, key := range e.target.custom.pods {
				if p := c.Cache.ByNamespace[key.Namespace][key]; p != nil && p.Ready && p.Active() {
					e.pods[key] = p
				}
			}
		default:
			byTarget[e.target.key] = append(byTarget[e.target.key], e)
			namespaces[e.target.key.Namespace] = true
		}
	}
	for ns := range namespaces {
		for key, p := range c.Cache.ByNamespace[ns] {
			if !p.Ready || !p.Active() {
				continue
			}
			if workload, ok := c.owners.WorkloadOf(p); ok {
				for _, e := range byTarget[workload] {
					e.pods[key] = p
				}
			}
		}
	}
}

// scale evaluates all autoscalers, writes the changes and returns the delay until the next sync.
// Scale-downs come last because they wait for connection counts from the nodes.
func (c *Controller) scale(ctx context.Context, evals []*evaluation, nodeErrs map[string]error) (requeueAfter time.Duration, err error) {
	var (
		errs       []error
		scaleDowns []*evaluation
	)
	requeueAfter = syncInterval
	done := func(e *evaluation, err error) {
		if err != nil && !controller.IsConflict(err) {
			errs = append(errs, fmt.Errorf("%s: %w", e.row.Key, err))
		}
		if err != nil || e.outcome.decision.Able == ScaleUpStabilized {
			requeueAfter = fastSyncInterval
		}
	}
	for _, e := range evals {
		if e.target.err == nil && projectop.OnTrial(c.Store, e.target.object) {
			e.scaler = Scaler{} // the load of a closed project must not count afterwards
			continue
		}
		switch e.outcome, err = c.decide(e, nodeErrs); {
		case err != nil:
			done(e, err)
		case e.outcome.targetErr == nil && e.outcome.decision.Replicas < e.target.replicas:
			scaleDowns = append(scaleDowns, e)
		default:
			done(e, c.write(ctx, e, e.outcome))
		}
	}
	c.countConnections(ctx, scaleDowns)
	for _, e := range scaleDowns {
		done(e, c.write(ctx, e, e.outcome))
	}
	return requeueAfter, errors.Join(errs...)
}

// decide reads one autoscaler's metrics and computes its next step.
func (c *Controller) decide(e *evaluation, nodeErrs map[string]error) (outcome, error) {
	if e.target.err != nil {
		return outcome{targetErr: e.target.err}, nil //nolint:nilerr // reported in the status
	}
	pods, err := c.podsWithUsage(e)
	if err != nil {
		return outcome{}, err
	}
	o := outcome{unresponsive: unresponsiveNodes(e.pods, nodeErrs)}
	for i := range e.hpa.Spec.Metrics {
		r, status := c.read(e, i, pods)
		o.readings = append(o.readings, r)
		o.metrics = append(o.metrics, status)
	}
	now := time.Now()
	o.decision = e.scaler.Step(now, &e.hpa.Spec, e.target.replicas, o.readings)
	if e.target.replicas == 0 && autoscaling.Asleep(e.target.object) {
		o.decision.Active = Asleep
	}
	o.window, o.extended = e.scaler.DownWindow(now, &e.hpa.Spec)
	return o, nil
}

// unresponsiveNodes returns the comma-separated names of the Pods' nodes that failed to report
// usage.
func unresponsiveNodes(pods cache.Pods, nodeErrs map[string]error) string {
	var names []string
	for _, p := range pods {
		if nodeErrs[p.Node] != nil && !slices.Contains(names, p.Node) {
			names = append(names, p.Node)
		}
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// podsWithUsage returns the target's Pods with their containers and usage.
func (c *Controller) podsWithUsage(e *evaluation) ([]pod, error) {
	var out []pod
	for _, p := range e.pods.Sorted() {
		containers, known := c.samples.containers[p.Uid]
		if !known {
			row, ok := c.Store.Get(p.Key)
			if !ok || row.UID != p.Uid {
				continue
			}
			full, err := object.Decode[corev1.Pod](row)
			if err != nil {
				return nil, err
			}
			containers = containersOf(&full.Spec)
			c.samples.containers[p.Uid] = containers
		}
		out = append(out, pod{p, containers, c.samples.usage[p.Uid]})
	}
	return out, nil
}

// read reads the metric at index i.
func (c *Controller) read(e *evaluation, i int, pods []pod) (Reading, autoscalingv2.MetricStatus) {
	m := &e.hpa.Spec.Metrics[i]
	replicas := e.target.replicas
	status := autoscalingv2.MetricStatus{Type: m.Type}
	switch {
	case m.Pods != nil:
		r, value := e.readPods(i)
		status.Pods = &autoscalingv2.PodsMetricStatus{Metric: m.Pods.Metric, Current: value}
		return r, status
	case m.External != nil:
		r, value := e.readExternal(i)
		status.External = &autoscalingv2.ExternalMetricStatus{Metric: m.External.Metric, Current: value}
		return r, status
	case m.Object != nil:
		r, value := c.readTraffic(e.hpa.Namespace, m.Object, len(pods), replicas)
		status.Object = &autoscalingv2.ObjectMetricStatus{Metric: m.Object.Metric, DescribedObject: m.Object.DescribedObject, Current: value}
		return r, status
	}
	t, ok := resourceTargetOf(m)
	if !ok {
		return Reading{Metric: string(m.Type), Err: errors.New("the metric has no source")}, status
	}
	r, value := t.read(pods, replicas)
	if m.Resource != nil {
		status.Resource = &autoscalingv2.ResourceMetricStatus{Name: t.resource, Current: value}
	} else {
		status.ContainerResource = &autoscalingv2.ContainerResourceMetricStatus{Name: t.resource, Container: t.container, Current: value}
	}
	return r, status
}
