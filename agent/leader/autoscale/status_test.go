package autoscale_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object/autoscaling"
)

func (l *load) wantTarget(name, when, want string) {
	l.T.Helper()
	if got := strings.Join(autoscaling.Targets(l.autoscaler(name)), ", "); got != want {
		l.T.Errorf("%s, TARGETS is %q, want %q", when, got, want)
	}
}

func TestStatusMetricsAreCurrent(t *testing.T) {
	underLoad(t, []string{"n1", "n2"}, func(l *load) {
		l.Deploy("web", 2, "web:1", leadertest.Requests("200m", "1Gi"))
		l.autoscale("web", "web", 2, 2)
		l.set("web", 0.04)
		l.Sleep(30 * time.Second)
		l.wantTarget("web", "at first", "cpu: 10%/50%")
		l.set("web", 0.4)
		l.Sleep(8 * time.Second)
		l.wantTarget("web", "after a spike", "cpu: 100%/50%")
		l.EditDeployment("web", leadertest.Replicas(0))
		l.Sleep(10 * time.Second)
		l.wantTarget("web", "disabled", "cpu: <unknown>/50%")
		l.EditDeployment("web", leadertest.Replicas(2))
		l.Sleep(30 * time.Second)
		l.wantTarget("web", "enabled again", "cpu: 100%/50%")
		l.Delete(leadertest.DeploymentKey("web"))
		l.Sleep(10 * time.Second)
		l.wantTarget("web", "without its target", "cpu: <unknown>/50%")
	})
}

func TestPermanentMetricErrorReportedImmediately(t *testing.T) {
	underLoad(t, []string{"n1"}, func(l *load) {
		l.Deploy("web", 1, "web:1", leadertest.Requests("200m", "1Gi"))
		l.Settle()
		l.autoscale("web", "web", 1, 3, func(a *autoscalingv2.HorizontalPodAutoscaler) {
			m := &a.Spec.Metrics[0]
			m.Type = autoscalingv2.ContainerResourceMetricSourceType
			m.ContainerResource = &autoscalingv2.ContainerResourceMetricSource{
				Name: corev1.ResourceCPU, Container: "nope", Target: m.Resource.Target,
			}
			m.Resource = nil
		})
		l.Settle()
		if got := l.condition("web", autoscalingv2.ScalingActive); !strings.HasPrefix(got, "False FailedGetMetrics: cpu of container nope: the target's Pods have no such container") {
			t.Errorf("ScalingActive is %q, want FailedGetMetrics for the missing container", got)
		}
	})
}

const awaitsUnprobed = "Unknown AwaitingMetrics: cpu: a Pod without a readiness probe is not counted until it has been ready for 30s"

// The first status is written before any Pod has two samples, and is not replaced for several
// seconds.
func TestFirstStatusMentionsMissingProbe(t *testing.T) {
	underLoad(t, []string{"n1"}, func(l *load) {
		l.Deploy("web", 1, "web:1", leadertest.Requests("200m", "1Gi"), leadertest.NoProbe)
		l.Sleep(5 * time.Second)
		l.autoscale("web", "web", 1, 3)
		l.Sleep(time.Second)
		if got := l.condition("web", autoscalingv2.ScalingActive); got != awaitsUnprobed {
			t.Errorf("ScalingActive is %q, want %q", got, awaitsUnprobed)
		}
	})
}

// A replica count outside the bounds is corrected without reading metrics, so ScalingActive is the
// last condition to be set. It must still be listed second.
func TestConditionsInKubernetesOrder(t *testing.T) {
	underLoad(t, []string{"n1"}, func(l *load) {
		l.Deploy("web", 1, "web:1", leadertest.Requests("200m", "1Gi"))
		l.autoscale("web", "web", 2, 3)
		l.Sleep(time.Minute)
		var got []string
		for _, c := range l.autoscaler("web").Status.Conditions {
			got = append(got, string(c.Type))
		}
		if want := "AbleToScale ScalingActive ScalingLimited"; strings.Join(got, " ") != want {
			t.Errorf("condition types = %v, want %s", got, want)
		}
	})
}

// Pods without a probe warm up for 30 seconds, which is not an error.
func TestWarmupIsNotAnError(t *testing.T) {
	underLoad(t, []string{"n1"}, func(l *load) {
		l.Deploy("web", 1, "web:1", leadertest.Requests("200m", "1Gi"), leadertest.NoProbe)
		l.autoscale("web", "web", 1, 3)
		l.Sleep(20 * time.Second)
		if got := l.condition("web", autoscalingv2.ScalingActive); got != awaitsUnprobed {
			t.Errorf("ScalingActive is %q, want %q", got, awaitsUnprobed)
		}
		l.Sleep(40 * time.Second)
		if got := l.condition("web", autoscalingv2.ScalingActive); !strings.HasPrefix(got, "True ") {
			t.Errorf("after a minute, ScalingActive is %q, want True", got)
		}
	})
}

// wantSince checks that a condition's transition time is within one sync of want, and returns it.
func (l *load) wantSince(t autoscalingv2.HorizontalPodAutoscalerConditionType, reason string, want time.Time) time.Time {
	l.T.Helper()
	for _, c := range l.autoscaler("web").Status.Conditions {
		if c.Type == t {
			if c.Reason != reason || c.LastTransitionTime.Sub(want).Abs() > 3*time.Second {
				l.T.Errorf("%s is %s since %s, want %s since %s", t, c.Reason, c.LastTransitionTime, reason, want)
			}
			return c.LastTransitionTime.Time
		}
	}
	l.T.Fatalf("condition %s not found", t)
	return time.Time{}
}

func TestMissingMetricsTransitionTime(t *testing.T) {
	underLoad(t, []string{"n1", "n2"}, func(l *load) {
		l.Deploy("web", 4, "web:1", leadertest.Requests("200m", "1Gi"))
		l.autoscale("web", "web", 1, 10)
		l.set("web", 0.4)
		l.Sleep(2 * time.Minute)
		l.silence("n2", true)
		since := time.Now()
		l.Sleep(time.Minute)
		l.wantSince(autoscalingv2.AbleToScale, "MetricsIncomplete", since)
		l.StopLeader()
		l.StartLeader()
		l.Sleep(time.Minute)
		l.wantSince(autoscalingv2.AbleToScale, "MetricsIncomplete", since)
	})
}

func TestStaleMetricsNotShown(t *testing.T) {
	underLoad(t, []string{"n1"}, func(l *load) {
		l.Deploy("web", 2, "web:1", leadertest.Requests("200m", "1Gi"))
		l.autoscale("web", "web", 2, 10)
		l.set("web", 0.04)
		l.Sleep(30 * time.Second)
		l.wantTarget("web", "at first", "cpu: 10%/50%")
		l.silence("n1", true)
		since := time.Now()
		l.Sleep(15 * time.Second)
		l.wantTarget("web", "without metrics", "cpu: <unknown>/50%")
		l.wantSince(autoscalingv2.ScalingActive, "FailedGetMetrics", since)
		l.silence("n1", false)
		l.Sleep(10 * time.Second)
		l.wantTarget("web", "with metrics again", "cpu: 10%/50%")
	})
}

func TestUncountedConnectionsShownAsUnknown(t *testing.T) {
	underLoad(t, []string{"n1"}, func(l *load) {
		l.serveWeb()
		l.Deploy("web", 2, "web:1", leadertest.Requests("200m", "1Gi"))
		l.autoscale("web", "web", 2, 10, func(a *autoscalingv2.HorizontalPodAutoscaler) {
			cpu := a.Spec.Metrics[0]
			byTraffic(autoscaling.OpenConnections, average("10"))(a)
			a.Spec.Metrics = append(a.Spec.Metrics, cpu)
		})
		l.set("web", 0.04)
		l.Sleep(time.Minute)
		l.wantTarget("web", "on a node with an older build", "open_connections of service/web: <unknown>/10, cpu: 10%/50%")
	})
}

func TestScalingDisabledMessage(t *testing.T) {
	underLoad(t, []string{"n1"}, func(l *load) {
		l.Deploy("web", 2, "web:1", leadertest.Requests("200m", "1Gi"))
		l.autoscale("web", "web", 2, 10)
		l.silence("n1", true) // so that ScalingActive is already False
		l.Sleep(time.Minute)
		l.EditDeployment("web", leadertest.Replicas(0))
		since := time.Now()
		l.Sleep(time.Minute)
		since = l.wantSince(autoscalingv2.ScalingActive, "ScalingDisabled", since)
		want := fmt.Sprintf(`False ScalingDisabled: disabled since %s UTC because deployment/web has 0 replicas; run "skein scale deployment/web --replicas 2" to enable it`, since.UTC().Format(time.DateTime))
		if got := l.condition("web", autoscalingv2.ScalingActive); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	})
}

func TestScaleDownWindowMessage(t *testing.T) {
	underLoad(t, []string{"n1"}, func(l *load) {
		l.Deploy("web", 4, "web:1", leadertest.Requests("200m", "1Gi"))
		l.autoscale("web", "web", 1, 10)
		for _, want := range []string{"for 60s", "for 2m (longer than usual, because a recent scale-down was soon followed by a scale-up)"} {
			l.set("web", 0.39)
			l.Sleep(20 * time.Second)
			l.set("web", 0.09)
			l.wantReplicas("web", 40*time.Second, 4)
			if got := l.condition("web", autoscalingv2.AbleToScale); !strings.HasSuffix(got, want) {
				t.Errorf("AbleToScale is %q, want suffix %q", got, want)
			}
			l.Sleep(40 * time.Second)
		}
	})
}

func TestReplicasReportedBeforeMetrics(t *testing.T) {
	underLoad(t, []string{"n1"}, func(l *load) {
		want := func(when string, replicas int32) {
			t.Helper()
			l.Sleep(3 * time.Second)
			got := l.autoscaler("web").Status.CurrentReplicas
			active := l.condition("web", autoscalingv2.ScalingActive)
			if got != replicas || !strings.HasPrefix(active, "Unknown AwaitingMetrics: cpu: ") {
				t.Errorf("%s: got %d replicas and ScalingActive %q, want %d and AwaitingMetrics", when, got, active, replicas)
			}
		}
		l.Deploy("web", 3, "web:1", leadertest.Requests("200m", "1Gi"), leadertest.NoProbe)
		l.autoscale("web", "web", 1, 5)
		want("new", 3)
		l.EditDeployment("web", leadertest.Replicas(0))
		l.Sleep(10 * time.Second)
		l.EditDeployment("web", leadertest.Replicas(2))
		want("enabled again", 2)
	})
}
