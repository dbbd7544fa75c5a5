package replica_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/volume/replica/failover"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
)

func TestSpreadConstraintIsNoFailoverProblem(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.PutStatefulSet("db", 3, "db:v1", mirroredSet, func(s *appsv1.StatefulSet) {
			s.Spec.Template.Spec.TopologySpreadConstraints = []corev1.TopologySpreadConstraint{{
				MaxSkew: 1, TopologyKey: corev1.LabelHostname, WhenUnsatisfiable: corev1.DoNotSchedule,
				LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "db"}},
			}}
		})
		m.run(2 * time.Minute)
		m.wantSpread(map[string]int{"n1": 1, "n2": 1, "n3": 1})
		for _, claim := range []string{"data-db-0", "data-db-1", "data-db-2"} {
			if problem := m.VolumeStateOf(claim).FailoverProblem; problem != "" {
				t.Errorf("%s cannot fail over: %s", claim, problem)
			}
		}

		m.FailAsPredicted("n3", m.run, 30*time.Second)
		if ready := m.ReadyPods("db"); ready != 3 {
			t.Errorf("%d Pods are ready after the failure, want 3", ready)
		}
	})
}

func TestFailoverThatAntiAffinityBlocksNeedsNode(t *testing.T) {
	withDisks(t, leadertest.ThreeNodes, func(d *disks) {
		d.PutStatefulSet("db", 3, "db:v1", leadertest.ClaimTemplate("1Gi"), func(s *appsv1.StatefulSet) {
			s.Spec.Template.Spec.Affinity = &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{
				RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{{
					TopologyKey: corev1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "db"}},
				}},
			}}
		})
		d.Advance(6 * time.Minute)
		claim := "data-db-2"
		if d.VolumeNode(claim) == d.Self {
			claim = "data-db-1"
		}
		d.PowerOff(d.VolumeNode(claim))
		d.Advance(time.Minute)

		advice := storage.BlockedFailoverAdvice(d.VolumeOf(claim), d.VolumeStateOf(claim).FailoverProblem)
		if advice != "if the Pods mount a directory on that node, they must wait for it; otherwise "+storage.AddNodeAdvice {
			t.Errorf("the advice is %q, want it to add a node", advice)
		}
		_, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey(claim), failover.NodeIsOff)
		var refused *store.Error
		if !errors.As(err, &refused) || !strings.Contains(refused.Hint, storage.AddNodeAdvice) || strings.Contains(refused.Hint, "restore") {
			t.Fatalf("FailoverVolume() = %#v, want a hint to add a node", err)
		}

		d.mu.Lock()
		d.byNode["n4"] = &disk{own: map[string]*volumeDir{}, copies: map[string]*volumeDir{}, quarantinedDirs: map[string]*volumeDir{}}
		d.mu.Unlock()
		d.Join("n4")
		d.Advance(time.Minute)
		if problem := d.VolumeStateOf(claim).FailoverProblem; problem != "" {
			t.Errorf("with the added node, the volume cannot fail over: %s", problem)
		}
		if _, err := d.Leader().FailoverVolume(d.Ctx, leadertest.ClaimKey(claim), failover.NodeIsOff); err != nil {
			t.Errorf("FailoverVolume() with the added node: %v", err)
		}
	})
}
