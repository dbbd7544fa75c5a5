package printer

import (
	"fmt"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/kind"
)

func (d *description) horizontalPodAutoscaler(a *autoscalingv2.HorizontalPodAutoscaler) {
	d.put("Scales", a.Spec.ScaleTargetRef.Kind+"/"+a.Spec.ScaleTargetRef.Name)
	replicas := fmt.Sprintf("%d (min %d, max %d)", a.Status.CurrentReplicas, kind.Deref(a.Spec.MinReplicas), a.Spec.MaxReplicas)
	if d.related.Ready < a.Status.CurrentReplicas {
		command := "skein explain hpa/" + a.Name
		if a.Namespace != object.DefaultNamespace {
			command += " -n " + a.Namespace
		}
		replicas += fmt.Sprintf("; %d ready (run %q for details)", d.related.Ready, command)
	}
	d.put("Replicas", replicas)
	if autoscaling.ScalesToZero(a) {
		d.put("Idle timeout", kind.FormatDuration(autoscaling.IdleTimeout(a)))
	}
	// Right after scaling, the metrics still reflect the previous number of Pods.
	justScaled := a.Status.LastScaleTime != nil && d.now.Sub(a.Status.LastScaleTime.Time) < 20*time.Second
	for i, target := range autoscaling.DescribeTargets(a) {
		if why := autoscaling.ScaleDownProjection(a, i, d.related.Ready); why != "" && !justScaled {
			target += "; " + why
		}
		d.put("Metric", target)
	}
	var list []condition
	for _, c := range a.Status.Conditions {
		list = append(list, condition{string(c.Type), string(c.Status), c.Reason, c.Message, c.LastTransitionTime})
	}
	d.conditions(list)
	decisions := autoscaling.Decisions(a)
	if len(decisions) == 0 {
		return
	}
	d.title("Decisions")
	table := [][]string{{"AGE", "FROM", "TO", "BECAUSE"}}
	for _, s := range decisions {
		table = append(table, []string{d.ago(s.At), fmt.Sprint(s.From), fmt.Sprint(s.To), s.Why})
	}
	d.table(table)
	d.end()
}
