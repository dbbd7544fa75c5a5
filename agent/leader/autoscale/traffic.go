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

// A count holds a node's Service counters at one time, by NAMESPACE/NAME.
type count struct {
	at       time.Time
	services map[string]*skeinv1.ServiceTraffic
}

// traffic holds each node's counts for the last rateWindow, oldest first. A node that failed the
// last poll has none.
type traffic map[string][]count

// collect polls the given nodes for the given Services and forgets all other nodes.
func (t traffic) collect(ctx context.Context, sampler Sampler, nodes, services []string) {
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
			list, err := sampler.Traffic(ctx, node, services)
			now := count{time.Now(), map[string]*skeinv1.ServiceTraffic{}}
			for _, s := range list {
				now.services[s.GetNamespace()+"/"+s.GetName()] = s
			}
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

// add appends a node's count and drops old ones, keeping one that is at least rateWindow old.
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
				first, start = next, c.at
			}
			last, end = next, c.at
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
	var services []string
	for _, e := range evals {
		for _, m := range e.hpa.Spec.Metrics {
			if m.Object != nil && e.target.err == nil {
				services = append(services, e.hpa.Namespace+"/"+m.Object.DescribedObject.Name)
			}
		}
	}
	slices.Sort(services)
	c.traffic.collect(ctx, c.sampler, c.nodes, slices.Compact(services))
}

// readTraffic reads a metric of a Service.
func (c *Controller) readTraffic(namespace string, m *autoscalingv2.ObjectMetricSource, ready int, replicas int32) (Reading, autoscalingv2.MetricValueStatus) {
	name := autoscaling.ObjectMetric(m)
	if err := c.checkCountable(namespace, m.DescribedObject.Name); err != nil {
		return Reading{Metric: name, Err: err}, autoscalingv2.MetricValueStatus{}
	}
	value, open, unknown := c.traffic.total(namespace+"/"+m.DescribedObject.Name, c.nodes)
	if m.Metric.Name == autoscaling.OpenConnections {
		value = open
	}
	r, status := readValue(&m.Target, value, ready, replicas)
	r.Metric, r.Missing = name, len(unknown)
	if len(unknown) > 0 {
		r.MissingSources = strings.Join(unknown, ", ")
	}
	if r.Err == nil && len(unknown) == len(c.nodes) {
		r.Err, status = fmt.Errorf("no metrics from %s", r.MissingSources), autoscalingv2.MetricValueStatus{}
	}
	return r, status
}

// checkCountable returns an error if connections to a Service cannot be counted.
func (c *Controller) checkCountable(namespace, name string) error {
	row, ok := c.Store.Get(state.Key{Kind: object.KindService, Namespace: namespace, Name: name})
	if !ok {
		return fmt.Errorf("service %s not found", name)
	}
	s, err := object.Decode[corev1.Service](row)
	if err == nil && (networking.Headless(s) || s.Spec.Type == corev1.ServiceTypeExternalName) {
		err = fmt.Errorf("service %s has no cluster IP, so its connections are not counted", name)
	}
	return err
}

// readValue converts a value to a load in Pods. An AverageValue target applies to each Pod.
// Otherwise the existing Pods, excluding surge Pods, share the value.
func readValue(target *autoscalingv2.MetricTarget, value float64, ready int, replicas int32) (Reading, autoscalingv2.MetricValueStatus) {
	r, status := Reading{}, autoscalingv2.MetricValueStatus{}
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
	r.Load, r.MaxLoad = share*float64(min(int32(ready), replicas)), share*float64(replicas) //nolint:gosec // Pod counts are small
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
