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

// rateWindow is over how long connections are counted at most. They come by chance, so that
// a shorter time tells more of chance than of load.
const rateWindow = 5 * time.Second

// A count is what a node had told of Services at some time, by NAMESPACE/NAME.
type count struct {
	at       time.Time
	services map[string]*skeinv1.ServiceTraffic
}

// traffic is what the nodes have told within the last rateWindow, the oldest first. A node
// that did not answer the last time has nothing.
type traffic map[string][]count

// collect asks nodes for some Services, and forgets all other nodes.
func (t traffic) collect(ctx context.Context, from Sampler, nodes, services []string) {
	if len(services) == 0 {
		clear(t)
		return
	}
	maps.DeleteFunc(t, func(name string, _ []count) bool { return !slices.Contains(nodes, name) })
	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	var (
		mu   sync.Mutex
		wait sync.WaitGroup
	)
	for _, node := range nodes {
		wait.Go(func() {
			list, err := from.Traffic(ctx, node, services)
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
			t.take(node, now)
		})
	}
	wait.Wait()
}

// take takes in what a node has told. One count at least as old as the window stays.
func (t traffic) take(node string, now count) {
	all := append(t[node], now)
	for len(all) > 2 && now.at.Sub(all[1].at) >= rateWindow {
		all = all[1:]
	}
	t[node] = all
}

// of adds up what has come to a Service through all nodes, and names those whose part is
// unknown.
func (t traffic) of(service string, nodes []string) (perSecond, open float64, unknown []string) {
	for _, node := range nodes {
		counts := t[node]
		var first, last *skeinv1.ServiceTraffic
		var began, ended time.Time
		for _, c := range counts {
			next := c.services[service]
			if first == nil || next == nil || next.GetBegun() < last.GetBegun() { // the node counts anew
				first, began = next, c.at
			}
			last, ended = next, c.at
		}
		if first == nil || ended.Sub(began) < windowLeast {
			unknown = append(unknown, node)
			continue
		}
		perSecond += float64(last.GetBegun()-first.GetBegun()) / ended.Sub(began).Seconds()
		open += float64(last.GetOpen())
	}
	return perSecond, open, unknown
}

// countTraffic asks the nodes for the Services that autoscalers go by. A lost node has no
// part in them.
func (c *Controller) countTraffic(ctx context.Context, looks []*look) {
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
	for _, l := range looks {
		for _, m := range l.hpa.Spec.Metrics {
			if m.Object != nil && l.target.err == nil {
				services = append(services, l.hpa.Namespace+"/"+m.Object.DescribedObject.Name)
			}
		}
	}
	slices.Sort(services)
	c.traffic.collect(ctx, c.sampler, c.nodes, slices.Compact(services))
}

// readTraffic reads a metric of a Service.
func (c *Controller) readTraffic(namespace string, m *autoscalingv2.ObjectMetricSource, ready int, replicas int32) (Reading, autoscalingv2.MetricValueStatus) {
	name := autoscaling.ObjectMetric(m)
	if err := c.counted(namespace, m.DescribedObject.Name); err != nil {
		return Reading{Metric: name, Err: err}, autoscalingv2.MetricValueStatus{}
	}
	value, open, unknown := c.traffic.of(namespace+"/"+m.DescribedObject.Name, c.nodes)
	if m.Metric.Name == autoscaling.OpenConnections {
		value = open
	}
	r, status := readValue(&m.Target, value, ready, replicas)
	r.Metric, r.Missing = name, len(unknown)
	if len(unknown) > 0 {
		r.Without = strings.Join(unknown, ", ")
	}
	if r.Err == nil && len(unknown) == len(c.nodes) {
		r.Err, status = fmt.Errorf("no figures of %s", r.Without), autoscalingv2.MetricValueStatus{}
	}
	return r, status
}

// counted tells why the connections to a Service are not counted.
func (c *Controller) counted(namespace, name string) error {
	row, ok := c.Store.Get(state.Key{Kind: object.KindService, Namespace: namespace, Name: name})
	if !ok {
		return fmt.Errorf("there is no service %s", name)
	}
	s, err := object.Decode[corev1.Service](row)
	if err == nil && (networking.Headless(s) || s.Spec.Type == corev1.ServiceTypeExternalName) {
		err = fmt.Errorf("service %s has no address of its own, and what goes past it is not counted", name)
	}
	return err
}

// readValue counts a value in Pods. As an average, each Pod is to carry the target; else the
// Pods that there are carry the value, whatever a rollout has in surplus.
func readValue(target *autoscalingv2.MetricTarget, value float64, ready int, replicas int32) (Reading, autoscalingv2.MetricValueStatus) {
	r, status := Reading{}, autoscalingv2.MetricValueStatus{}
	if ready == 0 {
		r.Err = errNoneReady
		return r, status
	}
	if target.Type == autoscalingv2.AverageValueMetricType {
		r.Load = value / target.AverageValue.AsApproximateFloat64()
		r.Most = r.Load
		status.AverageValue = rounded(value / float64(max(replicas, 1)))
		r.Shows = autoscaling.CountInWords(&status, target)
		return r, status
	}
	share := value / target.Value.AsApproximateFloat64()
	r.Load, r.Most = share*float64(min(int32(ready), replicas)), share*float64(replicas) //nolint:gosec // few
	status.Value = rounded(value)
	r.Shows = autoscaling.CountInWords(&status, target)
	return r, status
}

// rounded writes a number as people want to read it: tenths matter in small ones alone.
func rounded(v float64) *resource.Quantity {
	if v >= 10 {
		return resource.NewQuantity(int64(math.Round(v)), resource.DecimalSI)
	}
	return resource.NewMilliQuantity(100*int64(math.Round(10*v)), resource.DecimalSI)
}
