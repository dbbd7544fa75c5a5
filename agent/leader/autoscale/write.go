package autoscale

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/kind"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// An outcome is the result of evaluating one autoscaler.
type outcome struct {
	targetErr    error // the target cannot be scaled at all
	decision     Decision
	readings     []Reading
	metrics      []autoscalingv2.MetricStatus
	unresponsive string // nodes that did not respond

	window   time.Duration // scale-down stabilization window
	extended bool          // window was extended after premature scale-downs
}

// These constants limit how much an autoscaler adds to the Raft log. Between scaling decisions, the
// status is written at most once per statusInterval, and only if a condition changed or a metric
// changed by more than minMetricChange. A metric change above largeMetricChange is written sooner,
// at most once per largeChangeInterval.
const (
	statusInterval      = 15 * time.Second
	minMetricChange     = 0.1
	largeChangeInterval = 4 * time.Second
	largeMetricChange   = 0.3
)

// missingMetricsGrace is how long metrics may be missing before the status reports them as missing.
// The first values take a few syncs to arrive.
const missingMetricsGrace = 10 * time.Second

// write updates the target's replica count and the autoscaler's status in one transaction. It
// writes nothing if there is no significant change.
func (c *Controller) write(ctx context.Context, e *evaluation, o outcome) error {
	var resized object.Object
	if o.targetErr == nil && o.decision.Replicas != e.target.replicas {
		resized, o.targetErr = c.scaled(ctx, &e.target, o.decision.Replicas)
	}
	next := e.hpa.DeepCopy()
	s := &next.Status
	s.ObservedGeneration = &next.Generation
	s.CurrentReplicas = e.target.replicas
	s.DesiredReplicas = e.target.replicas
	scaled := o.targetErr == nil && o.decision.Replicas != e.target.replicas
	now := controller.Stamp(c.Now())
	if scaled {
		s.CurrentReplicas = o.decision.Replicas
		s.DesiredReplicas = o.decision.Replicas
		s.LastScaleTime = &now
		autoscaling.RecordDecision(next, autoscaling.Decision{At: now.Time, From: e.target.replicas, To: o.decision.Replicas, Why: o.explain(e.target.replicas)})
	}
	s.CurrentMetrics = nil // never show stale metrics as current
	if o.hasMetrics() {
		s.CurrentMetrics = o.metrics
	}
	settled := c.setConditions(e, o, s)
	switch {
	case !settled && s.CurrentReplicas != e.hpa.Status.CurrentReplicas:
		*s = provisionalStatus(e, &o, now)
	case !settled || !scaled && !e.shouldWrite(&e.hpa.Status, s):
		return nil
	}
	op, err := object.Put(next, e.row.Version)
	if err != nil {
		return err
	}
	ops := []*logv1.Op{op}
	if scaled {
		if op, err = object.Put(resized, e.target.row.Version); err != nil {
			return err
		}
		ops = append(ops, op)
	}
	if _, err := c.Commit(ctx, ops); err != nil {
		return err
	}
	e.lastWrite = time.Now()
	if !settled {
		e.lastWrite = time.Time{} // write the first metrics as soon as they arrive
	}
	if scaled {
		text := fmt.Sprintf("from %d to %d replicas: %s", e.target.replicas, o.decision.Replicas, o.explain(e.target.replicas))
		c.Events.Eventf(controller.AboutObject(next), corev1.EventTypeNormal, "SuccessfulRescale", "%s", text)
		c.Events.Eventf(controller.AboutObject(e.target.object), corev1.EventTypeNormal, "SuccessfulRescale", "%s (autoscaler %s)", text, next.Name)
	}
	return nil
}

// provisionalStatus returns the status to write when the replica count has changed but it is too
// early to report missing metrics. A new or previously disabled autoscaler reports AwaitingMetrics.
// Any other autoscaler keeps its conditions.
func provisionalStatus(e *evaluation, o *outcome, now metav1.Time) autoscalingv2.HorizontalPodAutoscalerStatus {
	s := e.hpa.Status.DeepCopy()
	if s.CurrentReplicas == 0 {
		s.Conditions = []autoscalingv2.HorizontalPodAutoscalerCondition{
			{Type: autoscalingv2.AbleToScale, Status: corev1.ConditionTrue, Reason: string(ReadyForNewScale), LastTransitionTime: now},
			{Type: autoscalingv2.ScalingActive, Status: corev1.ConditionUnknown, Reason: string(AwaitingMetrics), Message: o.missingText(), LastTransitionTime: now},
		}
	}
	s.CurrentReplicas = e.target.replicas
	s.DesiredReplicas = e.target.replicas
	return *s
}

// hasMetrics reports whether any metric has a value.
func (o *outcome) hasMetrics() bool {
	return o.targetErr == nil && slices.ContainsFunc(o.readings, func(r Reading) bool { return r.Err == nil })
}

// explain describes the metrics behind the decision. replicas is the previous count.
func (o *outcome) explain(replicas int32) string {
	d := o.decision
	switch {
	case d.Metric == "" && d.Limited == TooFewReplicas:
		return "below minReplicas"
	case d.Metric == "":
		return "above maxReplicas"
	}
	text := d.Metric + ": " + d.Summary
	decided := slices.IndexFunc(o.readings, func(r Reading) bool { return r.Metric == d.Metric && r.Summary == d.Summary })
	if decided >= 0 {
		if podCount := o.readings[decided].PodCount; podCount > 0 && podCount != int(replicas) {
			text += ", averaged over " + controller.PodsText(podCount)
		}
	}
	// Round up, like the replica count: a load of 5.04 needs 6 Pods, so it must not be shown as
	// 5.0.
	text += fmt.Sprintf(", needs %.1f Pods", float64(podsForLoad(10*d.Load))/10)
	switch {
	case d.Limited != DesiredWithinRange:
		text += "; " + limitMessages[d.Limited]
	case d.Able == ScaleUpStabilized:
		text += "; fewer Pods were needed at some point within the scale-up stabilization window"
	case d.Able == ScaleDownStabilized:
		text += "; more Pods were needed within the scale-down stabilization window of " + kind.FormatDuration(o.window)
	}
	return text
}

// shouldWrite reports whether a status change is worth writing. It rate-limits fields that can
// change on every sync and ignores small metric changes.
func (a *autoscaler) shouldWrite(old, next *autoscalingv2.HorizontalPodAutoscalerStatus) bool {
	if old.ObservedGeneration == nil || *old.ObservedGeneration != *next.ObservedGeneration || old.CurrentReplicas != next.CurrentReplicas || ableToScale(old) != ableToScale(next) {
		return true
	}
	switch since := time.Since(a.lastWrite); {
	case a.lastWrite.IsZero() || since >= statusInterval:
	case since >= largeChangeInterval:
		return metricsChanged(old.CurrentMetrics, next.CurrentMetrics, largeMetricChange)
	default:
		return false
	}
	same := slices.EqualFunc(old.Conditions, next.Conditions, func(a, b autoscalingv2.HorizontalPodAutoscalerCondition) bool {
		return a.Type == b.Type && a.Status == b.Status && a.Reason == b.Reason && a.Message == b.Message
	})
	return !same || metricsChanged(old.CurrentMetrics, next.CurrentMetrics, minMetricChange)
}

// ableToScale returns the status of the AbleToScale condition.
func ableToScale(s *autoscalingv2.HorizontalPodAutoscalerStatus) corev1.ConditionStatus {
	for _, c := range s.Conditions {
		if c.Type == autoscalingv2.AbleToScale {
			return c.Status
		}
	}
	return corev1.ConditionUnknown
}

// metricsChanged reports whether any metric changed by more than the given fraction.
func metricsChanged(old, next []autoscalingv2.MetricStatus, fraction float64) bool {
	if len(old) != len(next) {
		return true
	}
	for i := range next {
		a, b := metricValue(&old[i]), metricValue(&next[i])
		if math.IsNaN(a) != math.IsNaN(b) || math.Abs(a-b) > fraction*max(a, b) {
			return true
		}
	}
	return false
}

// metricValue returns a metric's value, or NaN if it has none.
func metricValue(m *autoscalingv2.MetricStatus) float64 {
	var v autoscalingv2.MetricValueStatus
	switch {
	case m.Resource != nil:
		v = m.Resource.Current
	case m.ContainerResource != nil:
		v = m.ContainerResource.Current
	case m.Object != nil:
		v = m.Object.Current
	case m.Pods != nil:
		v = m.Pods.Current
	case m.External != nil:
		v = m.External.Current
	}
	switch {
	case v.AverageValue != nil:
		return v.AverageValue.AsApproximateFloat64()
	case v.Value != nil:
		return v.Value.AsApproximateFloat64()
	}
	return math.NaN()
}
