package autoscale

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

func TestExplainDecision(t *testing.T) {
	for name, tt := range map[string]struct {
		ready, replicas int32
		cores           float64
		able            Reason
		want            string
	}{
		"fraction is rounded up":         {3, 3, 0.0504, ReadyForNewScale, "cpu: 50m per Pod (target 30m), needs 5.1 Pods"},
		"whole number is not rounded up": {3, 3, 0.07, ReadyForNewScale, "cpu: 70m per Pod (target 30m), needs 7.0 Pods"},
		"no load":                        {3, 3, 0, ReadyForNewScale, "cpu: 0 per Pod (target 30m), needs 0.0 Pods"},
		"some Pods are not running":      {3, 7, 0.052, ReadyForNewScale, "cpu: 52m per Pod (target 30m), averaged over 3 Pods, needs 5.2 Pods"},
		"scale-up is stabilized": {
			2, 2, 0.09, ScaleUpStabilized,
			"cpu: 90m per Pod (target 30m), needs 6.0 Pods; fewer Pods were needed at some point within the " +
				"scale-up stabilization window",
		},
		"scale-down is stabilized": {
			6, 6, 0.01, ScaleDownStabilized,
			"cpu: 10m per Pod (target 30m), needs 2.0 Pods; more Pods were needed within the scale-down stabilization window of 2m",
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := readyPod(corev1.ResourceCPU, []testContainer{{"main", "", "", usage{cpu: tt.cores}}})
			r, _ := resourceTarget{corev1.ResourceCPU, "", averageValue("30m")}.read(slices.Repeat([]pod{p}, int(tt.ready)), tt.replicas)
			o := outcome{readings: []Reading{r}, window: 2 * time.Minute, decision: Decision{Able: tt.able, Limited: DesiredWithinRange}}
			o.decision.recommend(tt.replicas, o.readings, DefaultTolerance, DefaultTolerance)
			if got := o.explain(tt.replicas); got != tt.want {
				t.Errorf("got  %s\nwant %s", got, tt.want)
			}
		})
	}
}
