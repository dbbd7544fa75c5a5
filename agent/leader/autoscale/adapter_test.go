package autoscale_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/object/autoscaling"
)

// An adapter reports the length of one queue, which the ready Pods share.
type adapter struct {
	leader.AggregatedAPIs
	load    *load
	length  atomic.Int64 // negative if the adapter hangs
	queries atomic.Int64
}

func (a *adapter) ExternalMetric(ctx context.Context, _ string, _ autoscalingv2.MetricIdentifier) (float64, error) {
	a.queries.Add(1)
	if a.length.Load() < 0 {
		<-ctx.Done()
		return 0, errors.New("no response")
	}
	return float64(a.length.Load()), nil
}

func (a *adapter) PodMetric(ctx context.Context, namespace, pods string, metric autoscalingv2.MetricIdentifier) (map[string]float64, error) {
	if pods != "app=web" {
		return nil, errors.New("wrong selector " + pods)
	}
	total, err := a.ExternalMetric(ctx, namespace, metric)
	out := map[string]float64{"unrelated": 1000}
	for _, p := range a.load.Pods() {
		out[p.Name] = total / float64(max(a.load.ReadyPods("web"), 1))
	}
	return out, err
}

func withAdapter(t *testing.T, metric autoscalingv2.MetricSpec, test func(*load, *adapter)) {
	t.Helper()
	underLoad(t, []string{"n1", "n2"}, func(l *load) {
		a := &adapter{load: l}
		l.StopLeader()
		l.Configure(func(c *leader.Config) { c.Aggregated = func() leader.AggregatedAPIs { return a } })
		l.StartLeader()
		l.Deploy("web", 1, "web:1")
		l.Settle()
		l.autoscale("web", "web", 1, 10, func(h *autoscalingv2.HorizontalPodAutoscaler) { h.Spec.Metrics[0] = metric })
		test(l, a)
	})
}

func TestScalesOnAdapterMetrics(t *testing.T) {
	name := autoscalingv2.MetricIdentifier{Name: "queue"}
	target := autoscalingv2.MetricTarget{Type: autoscalingv2.AverageValueMetricType, AverageValue: new(resource.MustParse("10"))}
	for _, metric := range []autoscalingv2.MetricSpec{
		{Type: autoscalingv2.ExternalMetricSourceType, External: &autoscalingv2.ExternalMetricSource{Metric: name, Target: target}},
		{Type: autoscalingv2.PodsMetricSourceType, Pods: &autoscalingv2.PodsMetricSource{Metric: name, Target: target}},
	} {
		t.Run(string(metric.Type), func(t *testing.T) {
			withAdapter(t, metric, func(l *load, a *adapter) {
				a.length.Store(36)
				l.wantReplicas("web", 2*time.Minute, 1, 4)
				if got := autoscaling.Targets(l.autoscaler("web")); got[0] != "queue: 9/10" {
					t.Errorf("got the targets %q", got)
				}
				if n := a.queries.Load(); n > 9 {
					t.Errorf("the adapter got %d queries in two minutes", n)
				}
				a.length.Store(-1)
				l.wantReplicas("web", 10*time.Minute, 4)
				if got := l.condition("web", autoscalingv2.ScalingActive); !strings.Contains(got, "False FailedGetMetrics: queue: no response") {
					t.Errorf("got the condition %q", got)
				}
				a.length.Store(0)
				if got := l.replicas("web", 15*time.Minute); got[len(got)-1] != 1 {
					t.Errorf("with an empty queue, the replica counts were %v", got)
				}
			})
		})
	}
}

func TestExternalValueCountsOncePerQuery(t *testing.T) {
	withAdapter(t, autoscalingv2.MetricSpec{Type: autoscalingv2.ExternalMetricSourceType, External: &autoscalingv2.ExternalMetricSource{
		Metric: autoscalingv2.MetricIdentifier{Name: "queue"}, Target: autoscalingv2.MetricTarget{Type: autoscalingv2.ValueMetricType, Value: new(resource.MustParse("10"))},
	}}, func(l *load, a *adapter) {
		l.Sleep(time.Second)
		a.length.Store(20)
		for a.queries.Load() < 2 {
			l.Sleep(time.Second)
		}
		a.length.Store(10)
		l.Sleep(time.Minute)
		l.wantReplicas("web", time.Minute, 2)
	})
}

func TestAdapterMetricWithoutTarget(t *testing.T) {
	withAdapter(t, autoscalingv2.MetricSpec{Type: autoscalingv2.PodsMetricSourceType, Pods: &autoscalingv2.PodsMetricSource{
		Metric: autoscalingv2.MetricIdentifier{Name: "queue"}, Target: autoscalingv2.MetricTarget{Type: autoscalingv2.AverageValueMetricType},
	}}, func(l *load, _ *adapter) {
		l.wantReplicas("web", time.Minute, 1)
		if got := l.condition("web", autoscalingv2.ScalingActive); !strings.Contains(got, "positive averageValue") {
			t.Errorf("got the condition %q", got)
		}
	})
}
