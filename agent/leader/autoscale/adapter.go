package autoscale

import (
	"context"
	"errors"
	"math"
	"sync/atomic"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
)

const (
	// adapterInterval is the time between two queries for a metric, as in Kubernetes. An adapter
	// passes each query on to a database or a queue.
	adapterInterval = 15 * time.Second
	adapterTimeout  = 10 * time.Second
)

// Adapters reads metrics from aggregated APIs.
type Adapters interface {
	// PodMetric returns the values of a custom metric by the name of the Pod. pods is a label selector.
	PodMetric(ctx context.Context, namespace, pods string, metric autoscalingv2.MetricIdentifier) (map[string]float64, error)
	// ExternalMetric returns the value of an external metric.
	ExternalMetric(ctx context.Context, namespace string, metric autoscalingv2.MetricIdentifier) (float64, error)
}

var errNoAnswerYet = errors.New("the metrics adapter has not responded yet")

// A query follows one metric of an autoscaler. It runs in the background, so that a slow adapter
// delays no other metric.
type query struct {
	started time.Time
	last    atomic.Pointer[answer]
}

// An answer is the result of a query.
type answer struct {
	total float64            // of an external metric
	byPod map[string]float64 // of a custom metric
	err   error
	// The size of the target at the time. A later size would make an old value count again.
	ready    int
	replicas int32
}

// queryAdapters starts the queries that are due.
func (c *Controller) queryAdapters(ctx context.Context, e *evaluation) {
	if e.queried != e.hpa.Generation || e.target.err != nil || e.target.replicas == 0 {
		e.queries = nil
		e.queried = e.hpa.Generation
	}
	if c.Adapters == nil || e.target.err != nil || e.target.replicas == 0 {
		return
	}
	for i := range e.hpa.Spec.Metrics {
		m := &e.hpa.Spec.Metrics[i]
		if m.Pods == nil && m.External == nil {
			continue
		}
		if e.queries == nil {
			e.queries = make([]query, len(e.hpa.Spec.Metrics))
		}
		q := &e.queries[i]
		if time.Since(q.started) < adapterInterval {
			continue
		}
		q.started = time.Now()
		a := &answer{ready: len(e.pods), replicas: e.target.replicas}
		namespace := e.hpa.Namespace
		selector := podSelector(&e.target)
		go func() {
			ctx, cancel := context.WithTimeout(ctx, adapterTimeout)
			defer cancel()
			if m.Pods != nil {
				a.byPod, a.err = c.Adapters.PodMetric(ctx, namespace, selector, m.Pods.Metric)
			} else {
				a.total, a.err = c.Adapters.ExternalMetric(ctx, namespace, m.External.Metric)
			}
			q.last.Store(a)
		}()
	}
}

// podSelector returns a label selector that matches at least the Pods of a target.
func podSelector(t *target) string {
	if t.custom != nil {
		return t.custom.selector
	}
	var s *metav1.LabelSelector
	if d, ok := t.object.(*appsv1.Deployment); ok {
		s = d.Spec.Selector
	} else if selectorOf := object.KindOf(t.object).Selector; selectorOf != nil {
		s = selectorOf(t.object)
	}
	selector, err := metav1.LabelSelectorAsSelector(s)
	if err != nil {
		return ""
	}
	return selector.String()
}

// answer returns the last answer for the metric at index i, or an error.
func (e *evaluation) answer(i int, target *autoscalingv2.MetricTarget) (*answer, error) {
	positive := func(q *resource.Quantity) bool { return q != nil && q.Sign() > 0 }
	// Validation accepts any target, because earlier releases did.
	average := target.Type == autoscalingv2.AverageValueMetricType && positive(target.AverageValue)
	total := target.Type == autoscalingv2.ValueMetricType && positive(target.Value) && e.hpa.Spec.Metrics[i].Pods == nil
	if !average && !total {
		return nil, errors.New("the target needs the type AverageValue with a positive averageValue, or for an External metric the type Value with a positive value")
	}
	if i >= len(e.queries) || e.queries[i].last.Load() == nil {
		return nil, errNoAnswerYet
	}
	a := e.queries[i].last.Load()
	return a, a.err
}

// readExternal reads the External metric at index i.
func (e *evaluation) readExternal(i int) (r Reading, status autoscalingv2.MetricValueStatus) {
	m := e.hpa.Spec.Metrics[i].External
	a, err := e.answer(i, &m.Target)
	switch {
	case err != nil:
		r.Err = err
	case m.Target.Type == autoscalingv2.AverageValueMetricType: // needs no ready Pod
		r, status = readValue(&m.Target, max(a.total, 0), 1, e.target.replicas)
	default:
		r, status = readValue(&m.Target, max(a.total, 0), a.ready, a.replicas)
	}
	r.Metric = m.Metric.Name
	return r, status
}

// readPods reads the Pods metric at index i. It sums the values of the target's ready Pods.
func (e *evaluation) readPods(i int) (r Reading, status autoscalingv2.MetricValueStatus) {
	m := e.hpa.Spec.Metrics[i].Pods
	r.Metric = m.Metric.Name
	a, err := e.answer(i, &m.Target)
	if len(e.pods) == 0 {
		err = errNoneReady
	}

	r.Err = err
	if err != nil {
		return r, status
	}
	sum := 0.0
	for key := range e.pods {
		if value, ok := a.byPod[key.Name]; ok {
			sum = sum + max(value, 0)
			r.PodCount++
		} else {
			r.Missing++
		}
	}
	if r.PodCount == 0 {
		r.Err = errNoUsage
		return r, status
	}
	r.MaxLoad = sum / m.Target.AverageValue.AsApproximateFloat64()
	r.Load = r.MaxLoad / max(1, float64(len(e.pods))/float64(max(e.target.replicas, 1))) // without surge Pods
	status.AverageValue = resource.NewMilliQuantity(int64(min(math.Round(1000*sum/float64(r.PodCount)), 1<<62)), resource.DecimalSI)
	r.Summary = autoscaling.DescribeCount(&status, &m.Target)
	return r, status
}
