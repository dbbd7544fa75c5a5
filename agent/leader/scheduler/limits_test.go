package scheduler_test

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/quota"
)

func memory(text string) corev1.ResourceList {
	return corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(text)}
}

// putLimitRange creates or updates a container LimitRange in the default namespace.
func putLimitRange(w *leadertest.World, item corev1.LimitRangeItem) {
	w.T.Helper()
	r := &corev1.LimitRange{Spec: corev1.LimitRangeSpec{Limits: []corev1.LimitRangeItem{item}}}
	r.Name = "team"
	r.Namespace = "default"
	r.UID = "uid-of-range"
	r.Spec.Limits[0].Type = corev1.LimitTypeContainer
	object.Default(r)
	w.Put(r)
}

// memoryLimits returns the distinct memory limits of all Pods.
func memoryLimits(w *leadertest.World) string {
	var out []string
	for _, p := range w.Pods() {
		text := p.Spec.Containers[0].Resources.Limits.Memory().String()
		if !strings.Contains(strings.Join(out, " "), text) {
			out = append(out, text)
		}
	}
	return strings.Join(out, " ")
}

func TestLimitRangeAppliesToAllWorkloads(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		putLimitRange(w, corev1.LimitRangeItem{Default: memory("256Mi"), DefaultRequest: memory("64Mi")})
		w.Deploy("web", 1, "v1")
		w.PutStatefulSet("db", 1, "v1")
		w.PutDaemonSet("logs", "v1")
		w.PutReplicaSet("set", 1, "v1")
		w.PutJob("once", "v1")
		w.Settle()
		owners := map[string]bool{}
		for _, p := range w.Pods() {
			owners[p.OwnerReferences[0].Kind] = true
			r := p.Spec.Containers[0].Resources
			if r.Limits.Memory().String() != "256Mi" || r.Requests.Memory().String() != "64Mi" || quota.LimitedBy(p, "main", "limits.memory") != "team" {
				t.Errorf("%s has request %s and limit %s, set by %q; want 64Mi and 256Mi, set by team", p.Name, r.Requests.Memory(), r.Limits.Memory(), p.Annotations[quota.AnnotationLimits])
			}
		}
		if len(owners) != 5 {
			t.Errorf("got Pods owned by %v, want five kinds", owners)
		}
	})
}

func TestLimitRangeLeavesRunningPods(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 3, "v1")
		w.Settle()
		before := w.PodUIDs()
		putLimitRange(w, corev1.LimitRangeItem{Default: memory("256Mi")})
		w.Advance(time.Minute)
		for uid := range w.PodUIDs() {
			if !before[uid] {
				t.Errorf("Pod %s was created because of a LimitRange", uid)
			}
		}
		w.Drain("n2", time.Minute, false)
		w.Advance(10 * time.Second)
		w.WantComplete("web", 3)
		if got := memoryLimits(w); got != "0 256Mi" && got != "256Mi 0" {
			t.Errorf("got limits %q after a drain, want 256Mi on the new Pod only", got)
		}
		if n := w.Count(object.KindRevision); n != 1 {
			t.Errorf("got %d revisions, want 1", n)
		}
	})
}

func TestPendingPodsGetNewLimitRange(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		q := &corev1.ResourceQuota{Spec: corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{corev1.ResourceLimitsMemory: resource.MustParse("1Gi")}}}
		q.Name = "team"
		q.Namespace = "default"
		q.UID = "uid-of-team"
		w.Put(q)
		w.Deploy("web", 2, "v1")
		w.Settle()
		if got := w.UnschedulableMessage(); !strings.Contains(got, "add resources.limits.memory") {
			t.Errorf("without limits: unexpected message %q", got)
		}
		putLimitRange(w, corev1.LimitRangeItem{Default: memory("256Mi")})
		w.Settle()
		w.WantComplete("web", 2)
		putLimitRange(w, corev1.LimitRangeItem{Default: memory("768Mi")})
		w.Deploy("web", 3, "v1")
		w.Settle()
		if got := w.UnschedulableMessage(); !strings.Contains(got, "the Pod needs 768Mi") {
			t.Errorf("third Pod: unexpected message %q", got)
		}
		putLimitRange(w, corev1.LimitRangeItem{Default: memory("512Mi")})
		w.Settle()
		w.WantComplete("web", 3)
	})
}

func TestLimitRangeViolationKeepsOldPods(t *testing.T) {
	const want = `limitrange "team" in namespace default allows a container at most 256Mi of memory, but container main specifies 512Mi`
	limited := func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].Resources.Limits = memory("512Mi") }
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 3, "v1")
		w.Settle()
		putLimitRange(w, corev1.LimitRangeItem{Max: memory("256Mi")})
		w.EnforceBounds(5, 3)
		w.Deploy("web", 3, "v2", limited)
		w.Advance(time.Minute)
		if got := w.UnschedulableMessage(); got != want {
			t.Errorf("got message %q, want %q", got, want)
		}
		if text := w.Progressing("web").Message; !strings.Contains(text, `limitrange "team"`) {
			t.Errorf("progress message %q does not name the LimitRange", text)
		}
		putLimitRange(w, corev1.LimitRangeItem{Max: memory("1Gi")})
		w.Advance(time.Minute)
		w.WantComplete("web", 3)
		putLimitRange(w, corev1.LimitRangeItem{Max: memory("256Mi")})
		w.Drain("n2", time.Minute, false)
		w.Advance(30 * time.Second)
		if ready := w.ReadyPods("web"); ready != 3 {
			t.Errorf("%d Pods are ready after a drain whose replacements are forbidden, want 3", ready)
		}
	})
}

func TestStatefulSetWaitsForRejectedClaims(t *testing.T) {
	t.Parallel()
	setQuota := func(w *leadertest.World, limit string) {
		q := &corev1.ResourceQuota{Spec: corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{corev1.ResourceRequestsStorage: resource.MustParse(limit)}}}
		q.Name = "team"
		q.Namespace = "default"
		q.UID = "uid-of-team"
		w.Put(q)
	}
	t.Run("ResourceQuota", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			setQuota(w, "3Gi")
			w.PutStatefulSet("db", 2, "v1", leadertest.ClaimTemplate("2Gi"))
			w.Advance(time.Minute)
			if n := w.Count(object.KindPersistentVolumeClaim); n != 1 {
				t.Errorf("got %d claims of 2Gi under a 3Gi quota, want 1", n)
			}
			w.WantStatefulPods("db", "db-0 v1 ready")
			const want = `1 of 2 available, 1 of 2 updated; persistentvolumeclaim data-db-1 is blocked: quota "team" in namespace default limits requests.storage to 3Gi, but this request would raise usage to 4Gi (currently 2Gi)`
			if got := apps.StatefulSetText(leadertest.Decode[appsv1.StatefulSet](w, leadertest.MustGet(w, leadertest.StatefulSetKey("db")))); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
			setQuota(w, "4Gi")
			w.Advance(time.Minute)
			w.WantStatefulPods("db", "db-0 v1 ready, db-1 v1 ready")
			if got := apps.StatefulSetText(leadertest.Decode[appsv1.StatefulSet](w, leadertest.MustGet(w, leadertest.StatefulSetKey("db")))); got != "2 of 2 available" {
				t.Errorf("after raising the quota: unexpected status %q", got)
			}
		})
	})
	t.Run("LimitRange", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			r := &corev1.LimitRange{Spec: corev1.LimitRangeSpec{Limits: []corev1.LimitRangeItem{{Type: corev1.LimitTypePersistentVolumeClaim, Max: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}}}}}
			r.Name = "team"
			r.Namespace = "default"
			r.UID = "uid-of-range"
			w.Put(r)
			w.PutStatefulSet("db", 1, "v1", leadertest.ClaimTemplate("2Gi"))
			w.Advance(time.Minute)
			if got := apps.StatefulSetText(leadertest.Decode[appsv1.StatefulSet](w, leadertest.MustGet(w, leadertest.StatefulSetKey("db")))); !strings.Contains(got, "allows claims of at most 1Gi, but this one requests 2Gi") {
				t.Errorf("message %q does not state the expected cause", got)
			}
		})
	})
}
