package leadertest

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Pods returns all Pods, including terminating ones.
func (w *World) Pods() []*corev1.Pod {
	w.T.Helper()
	var out []*corev1.Pod
	for _, row := range w.Store.List(object.KindPod, "", "") {
		out = append(out, Decode[corev1.Pod](w, row))
	}
	return out
}

// PodsByNode counts the Pods on each node, except terminating ones.
func (w *World) PodsByNode() map[string]int {
	got := map[string]int{}
	for _, p := range w.Pods() {
		if p.DeletionTimestamp == nil {
			got[p.Spec.NodeName]++
		}
	}
	return got
}

// ReadyPods counts the ready Pods of an app, except terminating ones.
func (w *World) ReadyPods(app string) int {
	n := 0
	for _, row := range w.Store.List(object.KindPod, "default", object.LabelIndex("app", app)) {
		if core.PodReady(Decode[corev1.Pod](w, row)) {
			n++
		}
	}
	return n
}

// TrackMinReady returns a function that reports the lowest number of ready Pods of an app after any
// transaction from now on.
func (w *World) TrackMinReady(app string) func() int {
	minReady := 1 << 30
	w.Watch(func(*logv1.Txn) { minReady = min(minReady, w.ReadyPods(app)) })
	return func() int {
		w.logMu.Lock()
		defer w.logMu.Unlock()
		return minReady
	}
}

// Evictions returns what blocks the eviction of each Pod that is marked for eviction.
func (w *World) Evictions() (out []core.EvictionBlock) {
	w.T.Helper()
	for _, p := range w.Pods() {
		if _, block, evicted := core.EvictionOf(p); evicted && p.DeletionTimestamp == nil {
			out = append(out, block)
		}
	}
	return out
}

// EnforceBounds fails the test if any later transaction leaves more than maxActive active Pods or
// fewer than minReady ready ones.
func (w *World) EnforceBounds(maxActive, minReady int) {
	w.Watch(func(*logv1.Txn) {
		active := 0
		ready := 0
		for _, row := range w.Store.List(object.KindPod, "default", "") {
			p := Decode[corev1.Pod](w, row)
			if p.DeletionTimestamp != nil {
				continue
			}
			active++
			if core.PodReady(p) {
				ready++
			}
		}
		if active > maxActive || ready < minReady {
			w.T.Errorf("%d Pods of which %d ready, want at most %d and at least %d", active, ready, maxActive, minReady)
		}
	})
}

// OnlyPod returns the only Pod, which may be terminating. It fails the test unless there is exactly
// one.
func (w *World) OnlyPod() *corev1.Pod {
	w.T.Helper()
	pods := w.Pods()
	if len(pods) != 1 {
		w.T.Fatalf("%d Pods, want 1", len(pods))
	}
	return pods[0]
}

// AppPodsByNode is PodsByNode for the Pods of one app.
func (w *World) AppPodsByNode(app string) map[string]int {
	got := map[string]int{}
	for _, p := range w.Pods() {
		if p.DeletionTimestamp == nil && p.Labels["app"] == app {
			got[p.Spec.NodeName]++
		}
	}
	return got
}

// Relabel changes the app label of the first Pod of an app, and returns that Pod.
func (w *World) Relabel(app, value string) *corev1.Pod {
	w.T.Helper()
	for _, p := range w.Pods() {
		if p.Labels["app"] == app {
			p = p.DeepCopy()
			p.Labels["app"] = value
			w.Put(p)
			return p
		}
	}
	w.T.Fatalf("no Pod has the label app=%s", app)
	return nil
}

// WantReleased checks that a Pod is still ready, has no owner and has one Released Event.
func (w *World) WantReleased(p *corev1.Pod) {
	w.T.Helper()
	cur := Decode[corev1.Pod](w, MustGet(w, object.KeyOf(p)))
	if len(cur.OwnerReferences) > 0 || cur.DeletionTimestamp != nil || cur.UID != p.UID || !core.PodReady(cur) {
		w.T.Errorf("pod %s is %+v, want it ready and without an owner", p.Name, cur.ObjectMeta)
	}
	if n := w.Events(p.Name)["Released"]; n != 1 {
		w.T.Errorf("pod %s has %d Released events, want 1", p.Name, n)
	}
}

// PodUIDs returns the set of the UIDs of all Pods.
func (w *World) PodUIDs() map[types.UID]bool {
	out := map[types.UID]bool{}
	for _, p := range w.Pods() {
		out[p.UID] = true
	}
	return out
}

// UnschedulableMessage returns the scheduler's message for the first unbound Pod, or "" if all are
// bound.
func (w *World) UnschedulableMessage() string {
	for _, p := range w.Pods() {
		if p.Spec.NodeName == "" {
			return core.PodCondition(p, corev1.PodScheduled).Message
		}
	}
	return ""
}
