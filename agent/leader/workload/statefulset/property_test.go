package statefulset_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Nodes fail and return while a StatefulSet is updated and scaled. A Pod must not be deleted, which
// would free its ordinal, while its node might still be running it.
func TestOrdinalsStayUniqueDuringNodeFailures(t *testing.T) {
	t.Parallel()
	names := []string{"n1", "n2", "n3", "n4"}
	for seed := range leadertest.Seeds(15) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			leadertest.Run(t, names, func(w *leadertest.World) {
				r := rand.New(rand.NewPCG(seed, 3))
				placed := map[string]string{} // node by Pod name
				w.Watch(func(txn *logv1.Txn) {
					for _, op := range txn.GetOps() {
						key := state.KeyOf(op.GetKey())
						if key.Kind != object.KindPod || op.GetCheck() {
							continue
						}
						node := placed[key.Name]
						if power, _ := w.NodeState(node); node != "" && !power && op.GetDelete() {
							t.Errorf("pod %s was deleted from %s, which may still be running it", key.Name, node)
						}
						delete(placed, key.Name)
						if row, ok := w.Store.Get(key); ok {
							if p, err := object.Decode[corev1.Pod](row); err == nil {
								placed[key.Name] = p.Spec.NodeName
							}
						}
					}
				})
				for i := range 8 {
					w.PutStatefulSet("db", int32(2+r.IntN(3)), []string{"v1", "v2", "bad"}[r.IntN(3)])
					w.Advance(time.Duration(r.IntN(6)) * time.Second)
					name := names[1+i%3]
					w.PowerOff(name)
					w.Advance(time.Duration(r.IntN(20)) * time.Second)
					w.Restore(name)
					w.Settle()
					for _, p := range w.Pods() { // the node has rebooted and restarts its Pods
						if p.Spec.NodeName == name && p.Status.Reason == object.ReasonNodeLost {
							p.Status = corev1.PodStatus{Phase: corev1.PodPending}
							w.Put(p)
						}
					}
					w.Advance(time.Duration(r.IntN(6)) * time.Second)
				}
				w.PutStatefulSet("db", 3, "v3")
				w.Advance(time.Minute)
				w.WantStatefulPods("db", "db-0 v3 ready, db-1 v3 ready, db-2 v3 ready")
				w.Watch(nil)
			})
		})
	}
}
