package statefulset_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
)

func TestStatefulSetCreatesPodsInOrder(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		w.PutStatefulSet("db", 3, "v1")
		time.Sleep(150 * time.Millisecond)
		w.WantStatefulPods("db", "db-0 v1 ready, db-1 v1")
		w.Advance(time.Second)
		w.WantStatefulPods("db", "db-0 v1 ready, db-1 v1 ready, db-2 v1 ready")
		for i, p := range w.Pods() {
			name := fmt.Sprint("db-", i)
			got := []string{p.Spec.Hostname, p.Spec.Subdomain, p.Labels["statefulset.kubernetes.io/pod-name"], p.Labels["apps.kubernetes.io/pod-index"]}
			if want := []string{name, "db", name, fmt.Sprint(i)}; !slices.Equal(got, want) {
				t.Errorf("pod %s has hostname, subdomain and labels %q, want %q", p.Name, got, want)
			}
		}
		s := leadertest.Decode[appsv1.StatefulSet](w, leadertest.MustGet(w, leadertest.StatefulSetKey("db"))).Status
		if got := []int32{s.Replicas, s.ReadyReplicas, s.AvailableReplicas, s.UpdatedReplicas, s.CurrentReplicas}; !slices.Equal(got, []int32{3, 3, 3, 3, 3}) {
			t.Errorf("status counts = %v, want all 3", got)
		}
	})
}

// An update to a misspelled image stops at the first Pod. An update to the correct image then
// replaces all Pods.
func TestBadUpdateStopsAtFirstPod(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		w.PutStatefulSet("db", 3, "v1")
		w.Advance(3 * time.Second)
		w.PutStatefulSet("db", 3, "bad")
		w.Advance(time.Minute)
		w.WantStatefulPods("db", "db-0 v1 ready, db-1 v1 ready, db-2 bad")
		w.PutStatefulSet("db", 3, "v2")
		w.Advance(10 * time.Second)
		w.WantStatefulPods("db", "db-0 v2 ready, db-1 v2 ready, db-2 v2 ready")
	})
}

func TestStatefulSetRecoversFromBadInitialImage(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		w.PutStatefulSet("db", 2, "bad")
		w.Advance(10 * time.Second)
		w.WantStatefulPods("db", "db-0 bad")
		w.PutStatefulSet("db", 2, "v1")
		w.Advance(10 * time.Second)
		w.WantStatefulPods("db", "db-0 v1 ready, db-1 v1 ready")
	})
}

// A lost node may still be running its Pods, so their ordinals must not be recreated.
func TestPodStaysOnLostNode(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		w.PutStatefulSet("db", 3, "v1")
		w.Advance(3 * time.Second)
		const hint = "\"skein node rm n3\""
		var lost *corev1.Pod
		for _, p := range w.Pods() {
			if p.Spec.NodeName == "n3" {
				lost = p
			}
		}
		w.PowerOff("n3")
		w.Advance(time.Minute)
		cur := leadertest.Decode[corev1.Pod](w, leadertest.MustGet(w, object.KeyOf(lost)))
		if cur.UID != lost.UID || cur.Spec.NodeName != "n3" || cur.Status.Reason != object.ReasonNodeLost || !strings.Contains(cur.Status.Message, hint) {
			t.Errorf("pod %s has UID %s, node %s, reason %q, message %s; want the original Pod on n3, with NodeLost and a hint", lost.Name, cur.UID, cur.Spec.NodeName, cur.Status.Reason, cur.Status.Message)
		}
		w.Delete(state.Key{Kind: object.KindNode, Name: "n3"}) // the user asserts that the node is off
		w.Advance(5 * time.Second)
		w.WantStatefulPods("db", "db-0 v1 ready, db-1 v1 ready, db-2 v1 ready")
	})
}

func TestExclusivePodMovesAfterLeaseExpires(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		w.PutStatefulSet("db", 3, "v1", func(s *appsv1.StatefulSet) {
			s.Spec.Template.Annotations = map[string]string{object.AnnotationExclusive: "true"}
		})
		w.Advance(3 * time.Second)
		w.PowerOff("n3")
		w.Advance(time.Minute)
		w.WantStatefulPods("db", "db-0 v1 ready, db-1 v1 ready, db-2 v1 ready")
		if byNode := w.PodsByNode(); byNode["n3"] > 0 {
			t.Errorf("%d Pods are on the lost node", byNode["n3"])
		}
	})
}

// Each ordinal has its own claim, and later Pods with that ordinal reuse the claim.
func TestPodsKeepTheirClaims(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		w.PutStatefulSet("db", 3, "v1", leadertest.ClaimTemplate("1Gi"))
		w.Advance(5 * time.Second)
		w.WantStatefulPods("db", "db-0 v1 ready, db-1 v1 ready, db-2 v1 ready")
		dataNode := map[string]string{}
		for _, p := range w.Pods() {
			dataNode[p.Name] = w.VolumeNode("data-" + p.Name)
			if dataNode[p.Name] != p.Spec.NodeName {
				t.Errorf("pod %s runs on %s, but its data is on %s", p.Name, p.Spec.NodeName, dataNode[p.Name])
			}
		}
		w.PutStatefulSet("db", 1, "v2", leadertest.ClaimTemplate("2Gi"))
		w.Advance(10 * time.Second)
		w.WantStatefulPods("db", "db-0 v2 ready")
		w.PutStatefulSet("db", 3, "v2", leadertest.ClaimTemplate("2Gi"))
		w.Advance(10 * time.Second)
		w.WantStatefulPods("db", "db-0 v2 ready, db-1 v2 ready, db-2 v2 ready")
		for _, p := range w.Pods() {
			if p.Spec.NodeName != dataNode[p.Name] {
				t.Errorf("pod %s was recreated on %s, but its data is on %s", p.Name, p.Spec.NodeName, dataNode[p.Name])
			}
			c := leadertest.Decode[corev1.PersistentVolumeClaim](w, leadertest.MustGet(w, leadertest.ClaimKey("data-"+p.Name)))
			if size := c.Spec.Resources.Requests.Storage().String(); size != "2Gi" {
				t.Errorf("claim %s requests %s, want 2Gi", c.Name, size)
			}
		}
	})
}

// A healthy Pod is not updated if its replacement would stay pending.
func TestHealthyPodIsKeptIfReplacementDoesNotFit(t *testing.T) {
	withCPU := func(cpu string) func(*appsv1.StatefulSet) {
		return func(s *appsv1.StatefulSet) {
			s.Spec.Template.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpu)}
		}
	}
	disk := func(w *leadertest.World, full corev1.ConditionStatus) {
		for _, name := range []string{"n1", "n2"} {
			w.EditNode(name, func(n *corev1.Node) {
				n.Status.Conditions = slices.DeleteFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Type == corev1.NodeDiskPressure })
				n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: corev1.NodeDiskPressure, Status: full})
			})
		}
	}
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		held := func(want string) {
			t.Helper()
			s := leadertest.Decode[appsv1.StatefulSet](w, leadertest.MustGet(w, leadertest.StatefulSetKey("db")))
			if why := apps.HeldUpdate(s); want == "" && why != "" || !strings.Contains(why, want) {
				t.Errorf("reason for holding the update = %q, want %q", why, want)
			}
		}
		w.PutStatefulSet("db", 1, "v1")
		w.Advance(3 * time.Second)
		w.PutStatefulSet("db", 1, "v2", withCPU("200"))
		w.Advance(time.Minute)
		w.WantStatefulPods("db", "db-0 v1 ready")
		held("insufficient cpu")

		disk(w, corev1.ConditionTrue)
		w.PutStatefulSet("db", 1, "v2")
		w.Advance(time.Minute)
		w.WantStatefulPods("db", "db-0 v1 ready")
		held("n1: its disk is full")

		disk(w, corev1.ConditionFalse)
		w.Advance(10 * time.Second)
		w.WantStatefulPods("db", "db-0 v2 ready")
		held("")
	})
}

// A released Pod keeps its name, so the StatefulSet cannot create a replacement until the released
// Pod is deleted.
func TestStatefulSetWaitsForReleasedPodName(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutStatefulSet("db", 1, "v1")
		w.Settle()
		p := w.Relabel("db", "debug")
		w.Advance(20 * time.Second)
		w.WantReleased(p)
		if w.Events("db")["FailedCreate"] == 0 {
			t.Error("no FailedCreate event for the name conflict")
		}
		w.Relabel("debug", "db")
		w.Advance(20 * time.Second)
		if adopted := w.Pods()[0]; adopted.UID != p.UID || len(adopted.OwnerReferences) != 1 {
			t.Errorf("Pod was not adopted after restoring its labels: %+v", adopted.ObjectMeta)
		}
		p = w.Relabel("db", "debug")
		w.Advance(20 * time.Second)
		w.Delete(object.KeyOf(p))
		w.Advance(20 * time.Second)
		if next := w.Pods()[0]; next.UID == p.UID || next.Labels["app"] != "db" || !core.PodReady(next) {
			t.Errorf("Pod metadata = %+v, want a new, ready Pod of the StatefulSet", next.ObjectMeta)
		}
	})
}
