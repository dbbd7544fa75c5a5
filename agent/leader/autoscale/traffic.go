package autoscale

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// rateWindow is the maximum window for connection rates. Connections arrive at random, so a shorter
// window would mostly measure noise.
const rateWindow = 5 * time.Second

// A count holds a node's counters at one time. Connections are keyed by NAMESPACE/NAME, and
// requests by NAMESPACE/KIND/NAME.
type count struct {
	at       time.Time
	services map[string]*skeinv1.ServiceTraffic
}

// traffic holds each node's counts for the last rateWindow, oldest first. A node that failed the
// last poll has none.
type traffic map[string][]count

// A counter returns one node's counters for the named objects.
type counter func(ctx context.Context, node string, names []string) (map[string]*skeinv1.ServiceTraffic, error)

func (c *Controller) countConnectionsOn(ctx context.Context, node string, services []string) (map[string]*skeinv1.ServiceTraffic, error) {
	list, err := c.sampler.Traffic(ctx, node, services)
	out := map[string]*skeinv1.ServiceTraffic{}
	for _, s := range list {
		out[s.GetNamespace()+"/"+s.GetName()] = s
	}
	return out, err
}

func (c *Controller) countRequestsOn(ctx context.Context, node string, objects []string) (map[string]*skeinv1.ServiceTraffic, error) {
	started, err := c.sampler.Requests(ctx, node, objects)
	out := map[string]*skeinv1.ServiceTraffic{}
	for name, n := range started {
		out[name] = &skeinv1.ServiceTraffic{Begun: n}
	}
	return out, err
}

func requestKey(namespace string, m *autoscalingv2.ObjectMetricSource) string {
	return namespace + "/" + m.DescribedObject.Kind + "/" + m.DescribedObject.Name
}

// collect polls the given nodes for the given objects and forgets all other nodes.
func (t traffic) collect(ctx context.Context, read counter, nodes, services []string) {
	if len(services) == 0 {
		clear(t)
		return
	}
	maps.DeleteFunc(t, func(name string, _ []count) bool { return !slices.Contains(nodes, name) })
	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	var (
		mu sync.Mutex
		wg sync.WaitGroup
	)
	for _, node := range nodes {
		wg.Go(func() {
			counters, err := read(ctx, node, services)
			now := count{time.Now(), counters}
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				t[node] = nil
				return
			}
			t.add(node, now)
		})
	}
	wg.Wait()
}

// add appends a node's count and drops old counts. It keeps one that is at least rateWindow old.
func (t traffic) add(node string, now count) {
	all := append(t[node], now)
	for len(all) > 2 && now.at.Sub(all[1].at) >= rateWindow {
		all = all[1:]
	}
	t[node] = all
}

// total sums a Service's traffic over all nodes, and lists the nodes whose traffic is unknown.
func (t traffic) total(service string, nodes []string) (perSecond, open float64, unknown []string) {
	for _, node := range nodes {
		counts := t[node]
		var first, last *skeinv1.ServiceTraffic
		var start, end time.Time
		for _, c := range counts {
			next := c.services[service]
			if first == nil || next == nil || next.GetBegun() < last.GetBegun() { // the counter was reset
				first = next
				start = c.at
			}
			last = next
			end = c.at
		}
		if first == nil || end.Sub(start) < minSampleWindow {
			unknown = append(unknown, node)
			continue
		}
		perSecond += float64(last.GetBegun()-first.GetBegun()) / end.Sub(start).Seconds()
		open += float64(last.GetOpen())
	}
	return perSecond, open, unknown
}

// countTraffic polls the nodes for the Services that autoscalers refer to. It skips lost nodes.
func (c *Controller) countTraffic(ctx context.Context, evals []*evaluation) {
	c.Cache.Lock()
	c.nodes = nil
	for name, n := range c.Cache.Nodes {
		if !n.Lost() {
			c.nodes = append(c.nodes, name)
		}
	}
	c.Cache.Unlock()
	slices.Sort(c.nodes)
	var services, routed []string
	for _, e := range evals {
		for _, m := range e.hpa.Spec.Metrics {
			switch {
			case m.Object == nil || e.target.err != nil || e.target.replicas == 0:
			case autoscaling.CountsRequests(m.Object):
				routed = append(routed, requestKey(e.hpa.Namespace, m.Object))
			default:
				services = append(services, e.hpa.Namespace+"/"+m.Object.DescribedObject.Name)
			}
		}
	}
	slices.Sort(services)
	c.traffic.collect(ctx, c.countConnectionsOn, c.nodes, slices.Compact(services))
	c.requests.collect(ctx, c.countRequestsOn, c.nodes, routed)
}

// readTraffic reads a metric of a Service or an Ingress.
func (c *Controller) readTraffic(namespace string, m *autoscalingv2.ObjectMetricSource, ready int, replicas int32) (Reading, autoscalingv2.MetricValueStatus) {
	name := autoscaling.ObjectMetric(m)
	if err := c.checkCountable(namespace, m); err != nil {
		return Reading{Metric: name, Err: err}, autoscalingv2.MetricValueStatus{}
	}
	counts := c.traffic
	key := namespace + "/" + m.DescribedObject.Name
	if autoscaling.CountsRequests(m) {
		counts = c.requests
		key = requestKey(namespace, m)
	}
	value, open, unknown := counts.total(key, c.nodes)
	if m.Metric.Name == autoscaling.OpenConnections {
		value = open
	}
	r, status := readValue(&m.Target, value, ready, replicas)
	r.Metric = name
	r.Missing = len(unknown)
	if len(unknown) > 0 {
		r.MissingSources = strings.Join(unknown, ", ")
	}
	if r.Err == nil && len(unknown) == len(c.nodes) {
		r.Err = fmt.Errorf("no metrics from %s", r.MissingSources)
		status = autoscalingv2.MetricValueStatus{}
	}
	return r, status
}

// checkCountable returns an error if a metric cannot be measured.
func (c *Controller) checkCountable(namespace string, m *autoscalingv2.ObjectMetricSource) error {
	name := m.DescribedObject.Name
	row, ok := c.Store.Get(state.Key{Kind: m.DescribedObject.Kind, Namespace: namespace, Name: name})
	if !ok {
		return fmt.Errorf("%s %s not found", strings.ToLower(m.DescribedObject.Kind), name)
	}
	if autoscaling.CountsRequests(m) {
		return nil
	}
	s, err := object.Decode[corev1.Service](row)
	if err == nil && (networking.Headless(s) || s.Spec.Type == corev1.ServiceTypeExternalName) {
		err = fmt.Errorf("service %s has no cluster IP, so its connections are not counted", name)
	}
	return err
}

// readValue converts a value to a load in Pods. An AverageValue target applies to each Pod. A Value
// target applies to all existing Pods together, excluding surge Pods.
func readValue(target *autoscalingv2.MetricTarget, value float64, ready int, replicas int32) (Reading, autoscalingv2.MetricValueStatus) {
	r := Reading{}
	status := autoscalingv2.MetricValueStatus{}
	if ready == 0 {
		r.Err = errNoneReady
		return r, status
	}
	if target.Type == autoscalingv2.AverageValueMetricType {
		r.Load = value / target.AverageValue.AsApproximateFloat64()
		r.MaxLoad = r.Load
		status.AverageValue = rounded(value / float64(max(replicas, 1)))
		r.Summary = autoscaling.DescribeCount(&status, target)
		return r, status
	}
	share := value / target.Value.AsApproximateFloat64()
	r.Load = share * float64(min(int32(ready), replicas))
	r.MaxLoad = share * float64(replicas)
	status.Value = rounded(value)
	r.Summary = autoscaling.DescribeCount(&status, target)
	return r, status
}

// rounded rounds v for display, keeping one decimal only below 10.
func rounded(v float64) *resource.Quantity {
	if v >= 10 {
		return resource.NewQuantity(int64(math.Round(v)), resource.DecimalSI)
	}
	return resource.NewMilliQuantity(100*int64(math.Round(10*v)), resource.DecimalSI)
}
