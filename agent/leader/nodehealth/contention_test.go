package nodehealth_test

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// rewrite changes an annotation of an object as fast as possible, until the object is deleted.
func rewrite(ctx context.Context, w *leadertest.World, key state.Key) {
	for i := 0; ctx.Err() == nil; i++ {
		row, ok := w.Store.Get(key)
		if !ok {
			return
		}
		obj, err := object.DecodeAny(row)
		if err != nil {
			w.T.Error(err)
			return
		}
		annotations := map[string]string{}
		maps.Copy(annotations, obj.GetAnnotations())
		annotations["example.test/count"] = strconv.Itoa(i)
		obj.SetAnnotations(annotations)
		op, err := object.Put(obj, row.Version)
		if err != nil {
			w.T.Error(err)
			return
		}
		_, _ = w.Commit(ctx, &logv1.Txn{Ops: []*logv1.Op{op}}) // a client retries after a conflict
	}
}

func TestHotLoopDoesNotDelayFailover(t *testing.T) {
	t.Parallel()
	for _, target := range []string{"nothing", "pods", "node", "owner", "all"} {
		t.Run(target, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				w.Deploy("web", 6, "web:v1")
				putBarePod(w, "alone", "n3")
				w.Settle()
				keys := map[string][]state.Key{"node": {{Kind: object.KindNode, Name: "n3"}}, "owner": {leadertest.DeploymentKey("web")}}
				for _, pod := range w.Pods() {
					if pod.Spec.NodeName == "n3" {
						keys["pods"] = append(keys["pods"], object.KeyOf(pod))
					}
				}
				keys["all"] = slices.Concat(keys["node"], keys["owner"], keys["pods"])

				w.SetCommitLatency(4 * time.Millisecond)
				ctx, stop := context.WithCancel(w.Ctx)
				var writers sync.WaitGroup
				for _, key := range keys[target] {
					writers.Go(func() { rewrite(ctx, w, key) })
				}
				w.PowerOff("n3")
				w.Sleep(1200 * time.Millisecond)
				reason := w.ReadyCondition("n3").Reason
				byNode := w.AppPodsByNode("web")
				if reason != object.ReasonNodeLost || byNode["n3"] != 0 || byNode["n1"]+byNode["n2"] != 6 {
					t.Errorf("after 1.2 s, n3 has the reason %q and the Pods are on %v, want all Pods replaced", reason, byNode)
				}
				stop()
				writers.Wait()
				w.Settle()
				w.WantComplete("web", 6)
			})
		})
	}
}
