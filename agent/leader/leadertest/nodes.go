package leadertest

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// ReadyCondition returns the Ready condition of a node.
func (w *World) ReadyCondition(name string) corev1.NodeCondition {
	w.T.Helper()
	row, ok := w.Store.Get(state.Key{Kind: object.KindNode, Name: name})
	if !ok {
		w.T.Fatalf("node %s does not exist", name)
	}
	return core.NodeCondition(Decode[corev1.Node](w, row), corev1.NodeReady)
}

// PodCount returns n as a quantity of Pods.
func PodCount(n int64) *resource.Quantity { return resource.NewQuantity(n, resource.DecimalSI) }

// AnnounceShutdown makes a node report that it will shut down within the given time.
func (w *World) AnnounceShutdown(name string, timeout time.Duration) {
	w.T.Helper()
	w.EditNode(name, func(n *corev1.Node) {
		if err := core.SetDrainRequest(n, &object.DrainRequest{Reason: object.ReasonShutdown, Until: time.Now().Add(timeout)}); err != nil {
			w.T.Fatal(err)
		}
	})
}

// PutBudget creates a PodDisruptionBudget that keeps minAvailable Pods of an app available.
func (w *World) PutBudget(app string, minAvailable int) {
	w.T.Helper()
	n := intstr.FromInt(minAvailable)
	w.Put(&policyv1.PodDisruptionBudget{
		ObjectMeta: metav1.ObjectMeta{Name: app, Namespace: "default", UID: types.UID("budget-" + app), Generation: 1},
		Spec:       policyv1.PodDisruptionBudgetSpec{MinAvailable: &n, Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": app}}},
	})
}

// EditNode changes a Node, retrying on conflicts.
func (w *World) EditNode(name string, change func(*corev1.Node)) {
	w.T.Helper()
	for {
		row, _ := w.Store.Get(state.Key{Kind: object.KindNode, Name: name})
		n := Decode[corev1.Node](w, row)
		change(n)
		op, err := object.Put(n, row.Version)
		if err != nil {
			w.T.Fatal(err)
		}
		if _, err = w.Commit(w.Ctx, &logv1.Txn{Ops: []*logv1.Op{op}}); err == nil {
			return
		}
	}
}

// Drain cordons a node and requests a drain with the given timeout.
func (w *World) Drain(name string, timeout time.Duration, force bool) {
	w.T.Helper()
	w.EditNode(name, func(n *corev1.Node) {
		n.Spec.Unschedulable = true
		if err := core.SetDrainRequest(n, &object.DrainRequest{Reason: object.ReasonDrain, Until: time.Now().Add(timeout), Force: force}); err != nil {
			w.T.Fatal(err)
		}
	})
}

// Uncordon makes a node schedulable, which cancels a drain.
func (w *World) Uncordon(name string) {
	w.EditNode(name, func(n *corev1.Node) { n.Spec.Unschedulable = false })
}
