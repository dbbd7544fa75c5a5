package autoscale

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
)

// conditions sets those of the status. It is false while it is too early to tell.
func (c *Controller) conditions(l *look, o outcome, s *autoscalingv2.HorizontalPodAutoscalerStatus) (settled bool) {
	l.noteMissing(&o, c.Now())
	set := func(t autoscalingv2.HorizontalPodAutoscalerConditionType, status metav1.ConditionStatus, reason Reason, text string) *autoscalingv2.HorizontalPodAutoscalerCondition {
		since := c.Now()
		if (reason == MetricsIncomplete || reason == FailedGetMetrics) && !l.missing.IsZero() {
			since = l.missing // which is not written at once
		}
		return setCondition(s, autoscalingv2.HorizontalPodAutoscalerCondition{
			Type: t, Status: corev1.ConditionStatus(status), Reason: string(reason), Message: text, LastTransitionTime: controller.Stamp(since),
		})
	}
	if o.problem != nil {
		set(autoscalingv2.AbleToScale, metav1.ConditionFalse, "FailedGetScale", o.problem.Error())
		s.Conditions = slices.DeleteFunc(s.Conditions, func(c autoscalingv2.HorizontalPodAutoscalerCondition) bool {
			return c.Type != autoscalingv2.AbleToScale
		})
		return true
	}
	d := o.decision
	if d.Active == FailedGetMetrics || d.Able == MetricsIncomplete {
		if l.unknown.IsZero() {
			l.unknown = time.Now()
		}
	} else {
		l.unknown = time.Time{}
	}
	settled = l.unknown.IsZero() || time.Since(l.unknown) >= unknownAfter || o.fails(func(err error) bool { return !passing(err) })
	set(autoscalingv2.AbleToScale, metav1.ConditionTrue, d.Able, o.ableText())
	switch d.Active {
	case "":
	case ValidMetricFound:
		text := ""
		if slices.ContainsFunc(o.readings, func(r Reading) bool { return r.Err != nil }) {
			text = o.missingText()
		}
		set(autoscalingv2.ScalingActive, metav1.ConditionTrue, d.Active, text)
	case FailedGetMetrics:
		if o.fails(func(err error) bool { return errors.Is(err, errNoneCounts) }) {
			set(autoscalingv2.ScalingActive, metav1.ConditionUnknown, AwaitingMetrics, o.missingText())
			break
		}
		set(autoscalingv2.ScalingActive, metav1.ConditionFalse, d.Active, o.missingText())
	case ScalingDisabled:
		off := set(autoscalingv2.ScalingActive, metav1.ConditionFalse, d.Active, "")
		off.Message = offText(l.hpa, off.LastTransitionTime.Time)
	}
	limited := metav1.ConditionTrue
	if d.Limited == DesiredWithinRange {
		limited = metav1.ConditionFalse
	}
	set(autoscalingv2.ScalingLimited, limited, d.Limited, limits[d.Limited])
	// Sorted last, as set returns a pointer into the list.
	slices.SortStableFunc(s.Conditions, func(a, b autoscalingv2.HorizontalPodAutoscalerCondition) int {
		return slices.Index(conditionOrder, a.Type) - slices.Index(conditionOrder, b.Type)
	})
	return settled
}

// conditionOrder is that of Kubernetes.
var conditionOrder = []autoscalingv2.HorizontalPodAutoscalerConditionType{autoscalingv2.AbleToScale, autoscalingv2.ScalingActive, autoscalingv2.ScalingLimited}

// noteMissing remembers since when any figures are missing.
func (a *autoscaler) noteMissing(o *outcome, now time.Time) {
	switch {
	case o.decision.Active == ScalingDisabled || !slices.ContainsFunc(o.readings, func(r Reading) bool { return r.Err != nil || r.Missing > 0 }):
		a.missing = time.Time{}
	case a.missing.IsZero():
		a.missing = now
	}
}

// fails tells whether no metric has figures, and each for a reason of some sort.
func (o *outcome) fails(is func(error) bool) bool {
	return len(o.readings) > 0 && !slices.ContainsFunc(o.readings, func(r Reading) bool { return r.Err == nil || !is(r.Err) })
}

// passing tells whether time alone may bring the figures that are missing.
func passing(err error) bool {
	return errors.Is(err, errNoneReady) || errors.Is(err, errNoneCounts) || errors.Is(err, errUnknown)
}

// limits say what keeps the number from following the load.
var limits = map[Reason]string{
	TooFewReplicas:  "the minimum holds it",
	TooManyReplicas: "the maximum holds it",
	ScaleUpLimit:    "behavior.scaleUp lets it grow no faster",
	ScaleDownLimit:  "behavior.scaleDown lets it shrink no faster",
}

func (o *outcome) ableText() string {
	switch o.decision.Able {
	case ScaleDownStabilized:
		text := "fewer would do, and the load has to stay that low for " + kind.SpellTime(o.window)
		if o.lengthened {
			text += ": longer than usual, as replicas that were removed were soon needed again"
		}
		return text
	case ScaleUpStabilized:
		return "the load asks for more, and has to last"
	case MetricsIncomplete:
		return "fewer would do by what is known, but that is not all: " + o.missingText()
	}
	return ""
}

// offText says that the workload of an autoscaler has no replicas, and how it gets some.
func offText(a *autoscalingv2.HorizontalPodAutoscaler, since time.Time) string {
	target := strings.ToLower(a.Spec.ScaleTargetRef.Kind) + "/" + a.Spec.ScaleTargetRef.Name
	least, _ := bounds(&a.Spec)
	command := fmt.Sprintf("skein scale %s --replicas %d", target, least)
	if a.Namespace != object.DefaultNamespace {
		command += " -n " + a.Namespace
	}
	return fmt.Sprintf("off since %s UTC, as %s has 0 replicas: %q turns it on", since.UTC().Format(time.DateTime), target, command)
}

func (o *outcome) missingText() string {
	var parts []string
	for _, r := range o.readings {
		switch {
		case r.Err != nil:
			parts = append(parts, fmt.Sprintf("%s: %v", r.Metric, r.Err))
		case r.Without != "":
			parts = append(parts, fmt.Sprintf("%s: no figures of %s", r.Metric, r.Without))
		case r.Missing > 0:
			parts = append(parts, fmt.Sprintf("%s: no figures of %s", r.Metric, controller.PodsText(r.Missing)))
		}
	}
	if o.silent != "" {
		parts = append(parts, "no answer from "+o.silent)
	}
	return strings.Join(parts, "; ")
}

// dated are the reasons of which people ask since when they hold. A condition that takes or
// loses one has a new time, though its status stays.
var dated = map[Reason]bool{MetricsIncomplete: true, FailedGetMetrics: true, ScalingDisabled: true}

// setCondition returns the condition as the status has it afterwards.
func setCondition(s *autoscalingv2.HorizontalPodAutoscalerStatus, c autoscalingv2.HorizontalPodAutoscalerCondition) *autoscalingv2.HorizontalPodAutoscalerCondition {
	for i := range s.Conditions {
		if old := &s.Conditions[i]; old.Type == c.Type {
			if old.Status == c.Status && (old.Reason == c.Reason || !dated[Reason(old.Reason)] && !dated[Reason(c.Reason)]) {
				c.LastTransitionTime = old.LastTransitionTime
			}
			*old = c
			return old
		}
	}
	s.Conditions = append(s.Conditions, c)
	return &s.Conditions[len(s.Conditions)-1]
}
