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

// An outcome is what one look at an autoscaler has led to.
type outcome struct {
	problem  error // the target cannot be scaled at all
	decision Decision
	readings []Reading
	metrics  []autoscalingv2.MetricStatus
	silent   string // nodes that do not answer

	window     time.Duration // of calm that it takes to remove replicas
	lengthened bool          // as some were removed too soon
}

// What the status tells between two decisions is written every figuresEvery at most, and
// figures only if they have moved by a tenth. Those that have moved by more than figuresLeapt
// are written every leapsEvery at most: that bounds what an autoscaler adds to the log.
const (
	figuresEvery = 15 * time.Second
	figuresMoved = 0.1
	leapsEvery   = 4 * time.Second
	figuresLeapt = 0.3
)

// unknownAfter is how long figures may be missing before the status says so: the first ones
// take a few looks.
const unknownAfter = 10 * time.Second

// write puts the number into the target, and what led to it into the autoscaler, in one
// transaction. It writes nothing if nothing has changed that matters.
func (c *Controller) write(ctx context.Context, l *look, o outcome) error {
	next := l.hpa.DeepCopy()
	s := &next.Status
	s.ObservedGeneration = &next.Generation
	s.CurrentReplicas, s.DesiredReplicas = l.target.replicas, l.target.replicas
	scaled := o.problem == nil && o.decision.Replicas != l.target.replicas
	now := controller.Stamp(c.Now())
	if scaled {
		s.CurrentReplicas, s.DesiredReplicas, s.LastScaleTime = o.decision.Replicas, o.decision.Replicas, &now
		autoscaling.NoteScaled(next, autoscaling.Scaled{At: now.Time, From: l.target.replicas, To: o.decision.Replicas, Why: o.why(l.target.replicas)})
	}
	s.CurrentMetrics = nil // old figures are not shown for those of now
	if o.known() {
		s.CurrentMetrics = o.metrics
	}
	settled := c.conditions(l, o, s)
	switch {
	case !settled && s.CurrentReplicas != l.hpa.Status.CurrentReplicas:
		*s = provisional(l, &o, now)
	case !settled || !scaled && !l.matters(&l.hpa.Status, s):
		return nil
	}
	op, err := object.Put(next, l.row.Version)
	if err != nil {
		return err
	}
	ops := []*logv1.Op{op}
	if scaled {
		replicas := o.decision.Replicas
		*l.target.scale = &replicas
		l.target.object.SetGeneration(l.target.object.GetGeneration() + 1)
		if op, err = object.Put(l.target.object, l.target.row.Version); err != nil {
			return err
		}
		ops = append(ops, op)
	}
	if _, err := c.Commit(ctx, ops); err != nil {
		return err
	}
	l.written = time.Now()
	if !settled {
		l.written = time.Time{} // the first figures are written as soon as there are some
	}
	if scaled {
		text := fmt.Sprintf("from %d to %d replicas: %s", l.target.replicas, o.decision.Replicas, o.why(l.target.replicas))
		c.Events.Eventf(controller.AboutObject(next), corev1.EventTypeNormal, "SuccessfulRescale", "%s", text)
		c.Events.Eventf(controller.AboutObject(l.target.object), corev1.EventTypeNormal, "SuccessfulRescale", "%s (autoscaler %s)", text, next.Name)
	}
	return nil
}

// provisional is the status while it is too early to report missing figures: the number of replicas
// is known all the same. An autoscaler that is new or was off says that it awaits figures, and any
// other keeps its conditions.
func provisional(l *look, o *outcome, now metav1.Time) autoscalingv2.HorizontalPodAutoscalerStatus {
	s := l.hpa.Status.DeepCopy()
	if s.CurrentReplicas == 0 {
		s.Conditions = []autoscalingv2.HorizontalPodAutoscalerCondition{
			{Type: autoscalingv2.AbleToScale, Status: corev1.ConditionTrue, Reason: string(ReadyForNewScale), LastTransitionTime: now},
			{Type: autoscalingv2.ScalingActive, Status: corev1.ConditionUnknown, Reason: string(AwaitingMetrics), Message: o.missingText(), LastTransitionTime: now},
		}
	}
	s.CurrentReplicas, s.DesiredReplicas = l.target.replicas, l.target.replicas
	return *s
}

// known tells whether any metric has figures.
func (o *outcome) known() bool {
	return o.problem == nil && slices.ContainsFunc(o.readings, func(r Reading) bool { return r.Err == nil })
}

// why says by which figures the number was decided. replicas is the number before.
func (o *outcome) why(replicas int32) string {
	d := o.decision
	switch {
	case d.Metric == "" && d.Limited == TooFewReplicas:
		return "the minimum is higher"
	case d.Metric == "":
		return "the maximum is lower"
	}
	text := d.Metric + ": " + d.Shows
	decided := slices.IndexFunc(o.readings, func(r Reading) bool { return r.Metric == d.Metric && r.Shows == d.Shows })
	if decided >= 0 {
		if over := o.readings[decided].Over; over > 0 && over != int(replicas) {
			text += ", averaged over " + controller.PodsText(over)
		}
	}
	// Rounded up, as the replicas are: 5.04 takes 6 Pods, and must not read as 5.0.
	text += fmt.Sprintf(", needs %.1f Pods", float64(pods(10*d.Load))/10)
	switch {
	case d.Limited != DesiredWithinRange:
		text += "; " + limits[d.Limited]
	case d.Able == ScaleUpStabilized:
		text += "; the rest was not needed throughout the scale-up stabilization window"
	case d.Able == ScaleDownStabilized:
		text += "; more were needed within the scale-down stabilization window of " + kind.SpellTime(o.window)
	}
	return text
}

// matters tells whether a status is worth writing. What may change with every look waits,
// and figures that have hardly moved do not count.
func (a *autoscaler) matters(old, next *autoscalingv2.HorizontalPodAutoscalerStatus) bool {
	if old.ObservedGeneration == nil || *old.ObservedGeneration != *next.ObservedGeneration || old.CurrentReplicas != next.CurrentReplicas || able(old) != able(next) {
		return true
	}
	switch since := time.Since(a.written); {
	case a.written.IsZero() || since >= figuresEvery:
	case since >= leapsEvery:
		return moved(old.CurrentMetrics, next.CurrentMetrics, figuresLeapt)
	default:
		return false
	}
	same := slices.EqualFunc(old.Conditions, next.Conditions, func(a, b autoscalingv2.HorizontalPodAutoscalerCondition) bool {
		return a.Type == b.Type && a.Status == b.Status && a.Reason == b.Reason && a.Message == b.Message
	})
	return !same || moved(old.CurrentMetrics, next.CurrentMetrics, figuresMoved)
}

// able is the status of the condition AbleToScale.
func able(s *autoscalingv2.HorizontalPodAutoscalerStatus) corev1.ConditionStatus {
	for _, c := range s.Conditions {
		if c.Type == autoscalingv2.AbleToScale {
			return c.Status
		}
	}
	return corev1.ConditionUnknown
}

// moved tells whether any figure has changed by more than a share of itself.
func moved(old, next []autoscalingv2.MetricStatus, share float64) bool {
	if len(old) != len(next) {
		return true
	}
	for i := range next {
		a, b := valueOf(&old[i]), valueOf(&next[i])
		if math.IsNaN(a) != math.IsNaN(b) || math.Abs(a-b) > share*max(a, b) {
			return true
		}
	}
	return false
}

// valueOf is NaN where a metric has no figure.
func valueOf(m *autoscalingv2.MetricStatus) float64 {
	var v autoscalingv2.MetricValueStatus
	switch {
	case m.Resource != nil:
		v = m.Resource.Current
	case m.ContainerResource != nil:
		v = m.ContainerResource.Current
	case m.Object != nil:
		v = m.Object.Current
	}
	switch {
	case v.AverageValue != nil:
		return v.AverageValue.AsApproximateFloat64()
	case v.Value != nil:
		return v.Value.AsApproximateFloat64()
	}
	return math.NaN()
}
