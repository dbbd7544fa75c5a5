// Package autoscale owns how many replicas the workloads have that a HorizontalPodAutoscaler
// names: it asks the nodes what their Pods use, decides, and writes the number into the
// workload. Making the Pods it leaves to the workload's planner.
package autoscale

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/reconcile"
	"github.com/skein-dev/skein/consensus/state"
)

// How often the load is looked at: sooner while it asks for more than there is, as it has
// to last for a few looks.
const (
	lookEvery = 2 * time.Second
	lookAgain = 700 * time.Millisecond
)

// A Controller scales workloads.
type Controller struct {
	*controller.Term
	sampler Sampler
	owners  workload.Planners
	queue   *reconcile.Queue[state.Key]

	// Of reconcile alone.
	autoscalers map[string]*autoscaler // by uid
	samples     samples
	traffic     traffic
	nodes       []string              // that have a part in it
	counts      map[string]countedPod // by uid
}

// An autoscaler is what is kept in memory of a HorizontalPodAutoscaler.
type autoscaler struct {
	scaler  Scaler
	written time.Time // when its status was written last
	unknown time.Time // since when there are no figures; zero: there are some
	missing time.Time // since when some figures are missing, by the wall clock; zero: none is
}

// New returns a controller that learns from sampler what Pods use.
func New(t *controller.Term, sampler Sampler, owners workload.Planners) *Controller {
	return &Controller{
		Term: t, sampler: sampler, owners: owners, queue: controller.NewQueue(),
		autoscalers: map[string]*autoscaler{}, samples: newSamples(), traffic: traffic{},
		counts: map[string]countedPod{},
	}
}

// Controller returns how to run it.
func (c *Controller) Controller() *controller.Controller {
	return &controller.Controller{
		Name: "autoscalers", Queue: c.queue, Reconcile: c.reconcile, Resync: controller.ResyncEvery,
		Watches: cache.Watches{OnRow: []cache.RowWatch{{Kind: object.KindHorizontalPodAutoscaler, Put: func(state.Key, *state.Row) error {
			c.queue.Add(controller.Everything)
			return nil
		}}}},
	}
}

// A look is one autoscaler with what it scales, at one moment.
type look struct {
	*autoscaler
	hpa    *autoscalingv2.HorizontalPodAutoscaler
	row    *state.Row
	target target
	pods   cache.Pods // that the target owns and that are ready

	outcome outcome
}

// reconcile looks at all autoscalers, so that each node is asked once.
func (c *Controller) reconcile(ctx context.Context, _ state.Key) error {
	looks, problems := c.load()
	if len(looks) == 0 {
		c.samples, c.traffic = newSamples(), traffic{}
		c.forgetConnections(0)
		return errors.Join(problems...)
	}
	c.forgetConnections(connectionsLast)
	pods := cache.Pods{}
	for _, l := range looks {
		for key, p := range l.pods {
			pods[key] = p
		}
	}
	silent := c.samples.collect(ctx, c.sampler, pods)
	c.countTraffic(ctx, looks)
	again, err := c.scale(ctx, looks, silent)
	if err := errors.Join(append(problems, err)...); err != nil && ctx.Err() == nil {
		c.Log.Warn("cannot scale", "err", err)
	}
	return reconcile.After(again)
}

// load reads the autoscalers, in the order of their names, and what they scale.
func (c *Controller) load() (looks []*look, problems []error) {
	rows := c.Store.List(object.KindHorizontalPodAutoscaler, "", "")
	slices.SortFunc(rows, func(a, b *state.Row) int { return a.Key.Compare(b.Key) })
	there := map[string]bool{}
	for _, row := range rows {
		there[row.UID] = true
		hpa, err := object.Decode[autoscalingv2.HorizontalPodAutoscaler](row)
		if err != nil {
			problems = append(problems, err)
			continue
		}
		if c.autoscalers[row.UID] == nil {
			c.autoscalers[row.UID] = &autoscaler{}
		}
		looks = append(looks, &look{autoscaler: c.autoscalers[row.UID], hpa: hpa, row: row, target: c.target(hpa), pods: cache.Pods{}})
	}
	for uid := range c.autoscalers {
		if !there[uid] {
			delete(c.autoscalers, uid)
		}
	}
	yield(looks)
	c.loadPods(looks)
	return looks, problems
}

// yield has all autoscalers of a workload rest but the first.
func yield(looks []*look) {
	first := map[state.Key]*look{}
	for _, l := range looks {
		if have := first[l.target.key]; l.target.err == nil && (have == nil || autoscaling.Compare(l.hpa, have.hpa) < 0) {
			first[l.target.key] = l
		}
	}
	for _, l := range looks {
		if have := first[l.target.key]; l.target.err == nil && have != l {
			l.target.err = fmt.Errorf("horizontalpodautoscaler/%s scales it, too: delete one of them", have.hpa.Name)
		}
	}
}

// loadPods finds the ready Pods of all targets: those that a target owns, and not all that
// its selector finds.
func (c *Controller) loadPods(looks []*look) {
	c.Cache.Lock()
	defer c.Cache.Unlock()
	byTarget := map[state.Key][]*look{}
	namespaces := map[string]bool{}
	for _, l := range looks {
		if l.target.err == nil {
			byTarget[l.target.key] = append(byTarget[l.target.key], l)
			namespaces[l.target.key.Namespace] = true
		}
	}
	for ns := range namespaces {
		for key, p := range c.Cache.ByNamespace[ns] {
			if !p.Ready || !p.Active() {
				continue
			}
			if workload, ok := c.owners.WorkloadOf(p); ok {
				for _, l := range byTarget[workload] {
					l.pods[key] = p
				}
			}
		}
	}
}

// scale decides for all autoscalers, writes what changes, and says when to look again.
// Replicas are removed last: that waits for the nodes to count connections.
func (c *Controller) scale(ctx context.Context, looks []*look, silent map[string]error) (again time.Duration, err error) {
	var (
		problems []error
		fewer    []*look
	)
	again = lookEvery
	done := func(l *look, err error) {
		if err != nil && !controller.IsConflict(err) {
			problems = append(problems, fmt.Errorf("%s: %w", l.row.Key, err))
		}
		if err != nil || l.outcome.decision.Able == ScaleUpStabilized {
			again = lookAgain
		}
	}
	for _, l := range looks {
		switch l.outcome, err = c.decide(l, silent); {
		case err != nil:
			done(l, err)
		case l.outcome.problem == nil && l.outcome.decision.Replicas < l.target.replicas:
			fewer = append(fewer, l)
		default:
			done(l, c.write(ctx, l, l.outcome))
		}
	}
	c.countConnections(ctx, fewer)
	for _, l := range fewer {
		done(l, c.write(ctx, l, l.outcome))
	}
	return again, errors.Join(problems...)
}

// decide reads the metrics of one autoscaler, and takes a step by them.
func (c *Controller) decide(l *look, silent map[string]error) (outcome, error) {
	if l.target.err != nil {
		return outcome{problem: l.target.err}, nil //nolint:nilerr // the status tells it
	}
	pods, err := c.podsOf(l)
	if err != nil {
		return outcome{}, err
	}
	o := outcome{silent: silentNodes(l.pods, silent)}
	for i := range l.hpa.Spec.Metrics {
		r, status := c.read(l.hpa.Namespace, &l.hpa.Spec.Metrics[i], pods, l.target.replicas)
		o.readings, o.metrics = append(o.readings, r), append(o.metrics, status)
	}
	now := time.Now()
	o.decision = l.scaler.Step(now, &l.hpa.Spec, l.target.replicas, o.readings)
	o.window, o.lengthened = l.scaler.DownWindow(now, &l.hpa.Spec)
	return o, nil
}

// silentNodes names the nodes of some Pods that do not tell what they use.
func silentNodes(pods cache.Pods, silent map[string]error) string {
	var names []string
	for _, p := range pods {
		if silent[p.Node] != nil && !slices.Contains(names, p.Node) {
			names = append(names, p.Node)
		}
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// podsOf joins the Pods of a target with what is known of them.
func (c *Controller) podsOf(l *look) ([]pod, error) {
	var out []pod
	for _, p := range l.pods.Sorted() {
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

func (c *Controller) read(namespace string, m *autoscalingv2.MetricSpec, pods []pod, replicas int32) (Reading, autoscalingv2.MetricStatus) {
	status := autoscalingv2.MetricStatus{Type: m.Type}
	if m.Object != nil {
		r, value := c.readTraffic(namespace, m.Object, len(pods), replicas)
		status.Object = &autoscalingv2.ObjectMetricStatus{Metric: m.Object.Metric, DescribedObject: m.Object.DescribedObject, Current: value}
		return r, status
	}
	t, ok := resourceTargetOf(m)
	if !ok {
		return Reading{Metric: string(m.Type), Err: errors.New("the cluster knows no metrics of its programs")}, status
	}
	r, value := t.read(pods, replicas)
	if m.Resource != nil {
		status.Resource = &autoscalingv2.ResourceMetricStatus{Name: t.resource, Current: value}
	} else {
		status.ContainerResource = &autoscalingv2.ContainerResourceMetricStatus{Name: t.resource, Container: t.container, Current: value}
	}
	return r, status
}
