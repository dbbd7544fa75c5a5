package statefulset_test

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
)

func TestFreePodFromLostNode(t *testing.T) {
	taint := func(w *leadertest.World, p *corev1.Pod) {
		w.EditNode(p.Spec.NodeName, func(n *corev1.Node) {
			n.Spec.Taints = []corev1.Taint{{Key: corev1.TaintNodeOutOfService, Value: "nodeshutdown", Effect: corev1.TaintEffectNoExecute}}
		})
	}
	deleteWithin := func(grace int64) func(*leadertest.World, *corev1.Pod) {
		return func(w *leadertest.World, p *corev1.Pod) {
			p.DeletionTimestamp = new(metav1.Now())
			p.DeletionGracePeriodSeconds = &grace
			w.Put(p)
		}
	}
	nfs := func(readOnly bool) func(*appsv1.StatefulSet) {
		return func(s *appsv1.StatefulSet) {
			source := corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{Server: "nas", Path: "/db", ReadOnly: readOnly}}
			s.Spec.Template.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: source}}
		}
	}
	plain := func(*appsv1.StatefulSet) {}
	const moves, stays, pending = "moves", "stays", "waits for its data"
	for name, tt := range map[string]struct {
		set    func(*appsv1.StatefulSet)
		remedy func(*leadertest.World, *corev1.Pod)
		want   string
	}{
		"taint":             {plain, taint, moves},
		"forced deletion":   {plain, deleteWithin(0), moves},
		"graceful deletion": {plain, deleteWithin(30), stays},
		"no grace period":   {func(s *appsv1.StatefulSet) { s.Spec.Template.Spec.TerminationGracePeriodSeconds = new(int64) }, deleteWithin(0), stays},
		"toleration": {func(s *appsv1.StatefulSet) {
			s.Spec.Template.Spec.Tolerations = []corev1.Toleration{{Operator: corev1.TolerationOpExists}}
		}, taint, stays},
		"claim":                   {leadertest.ClaimTemplate("1Gi"), taint, pending},
		"read-only nfs":           {nfs(true), taint, moves},
		"nfs and taint":           {nfs(false), taint, stays},
		"nfs and forced deletion": {nfs(false), deleteWithin(0), stays},
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
				w.EditNode("n1", func(n *corev1.Node) { n.Spec.Unschedulable = true }) // the leader
				w.PutStatefulSet("db", 1, "v1", tt.set)
				w.Advance(5 * time.Second)
				old := w.OnlyPod()
				w.PowerOff(old.Spec.NodeName)
				w.Advance(time.Minute)
				if cur := w.OnlyPod(); tt.want == moves && !strings.Contains(cur.Status.Message, "skein delete pod db-0 -n default --force") {
					t.Errorf("the Pod's message is %q, want the remedy", cur.Status.Message)
				}
				tt.remedy(w, w.OnlyPod())
				w.Advance(3 * time.Second)
				got := moves
				switch cur := w.OnlyPod(); {
				case cur.UID == old.UID:
					got = stays
				case cur.Spec.NodeName == "":
					got = pending
				case cur.Spec.NodeName == old.Spec.NodeName:
					got = "is recreated on the lost node"
				}
				if got != tt.want {
					t.Errorf("the Pod %s; want: it %s", got, tt.want)
				}
			})
		})
	}
}
