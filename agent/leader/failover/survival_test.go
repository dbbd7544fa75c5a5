package failover_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/failover"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

func deployments(names ...string) (keys []state.Key) {
	for _, name := range names {
		keys = append(keys, state.Key{Kind: object.KindDeployment, Namespace: "default", Name: name})
	}
	return keys
}

func TestSurvivalCoversOnlyTheRequestedObjects(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 1, "app:v1")
		w.Deploy("apart", 3, "app:v1", leadertest.AntiAffinity("apart"))
		for _, name := range []string{"a", "b", "c", "d", "e", "f"} {
			w.Deploy(name, 1, "app:v1", onlyOnN3)
		}
		w.PutStatefulSet("plain", 1, "db:v1")
		w.Advance(time.Minute)

		const (
			pinned = "deployment/a would not survive the loss of a node: it can run only on n3"
			unpin  = "remove the node selector, placement constraint or host path that ties it to that node"
		)
		set := state.Key{Kind: object.KindStatefulSet, Namespace: "default", Name: "plain"}
		before := len(w.Transactions())
		for _, tt := range []struct {
			req          failover.SurvivalRequest
			summary, fix string
		}{
			{req: failover.SurvivalRequest{}},
			{req: failover.SurvivalRequest{Objects: deployments("web", "apart", "missing")}},
			{req: failover.SurvivalRequest{Objects: deployments("web", "a"), ReadsStatus: true}, summary: pinned, fix: unpin},
			{req: failover.SurvivalRequest{Objects: deployments("a", "b")}, summary: pinned + "; nor would deployment/b", fix: unpin},
			{
				req:     failover.SurvivalRequest{Objects: deployments("a", "b", "c", "d", "e", "f"), ReadsStatus: true},
				summary: pinned + "; nor would deployment/b, deployment/c, deployment/d and 2 others",
				fix:     unpin + `; for details, run "skein doctor failover"`,
			},
		} {
			if got := w.CheckSurvival(tt.req); got.GetSummary() != tt.summary || got.GetFix() != tt.fix {
				t.Errorf("CheckSurvival(%+v) = %v, want %q and %q", tt.req, got, tt.summary, tt.fix)
			}
		}

		got := w.CheckSurvival(failover.SurvivalRequest{Objects: []state.Key{set}})
		if !strings.HasPrefix(got.GetSummary(), "statefulset/plain would not survive") || !strings.Contains(got.GetFix(), object.AnnotationExclusive) {
			t.Errorf("for a StatefulSet: got %v, want the advice to make it exclusive", got)
		}

		w.Settle()
		if len(w.Transactions()) != before {
			t.Errorf("the checks led to %d transactions", len(w.Transactions())-before)
		}
	})
}

func TestSurvivalWithoutASpareVoter(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		onNode(w, "n2", func() {
			w.Deploy("api", 1, "app:v1")
			w.Deploy("web", 1, "app:v1")
		})
		w.Advance(time.Minute)

		const want = "deployment/api and deployment/web would not survive the loss of a node: the cluster would lose its quorum"
		for readsStatus, fix := range map[bool]string{true: "skein explain node/n3", false: ""} {
			got := w.CheckSurvival(failover.SurvivalRequest{Objects: deployments("api", "web"), Impaired: []string{"n3"}, ReadsStatus: readsStatus})
			if got.GetSummary() != want || got.GetFix() != fix {
				t.Errorf("with ReadsStatus %t: got %v, want %q and %q", readsStatus, got, want, fix)
			}
		}
	})
}

func TestSurvivalIsNotReportedForTwoNodes(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		w.PutStatefulSet("plain", 1, "db:v1")
		w.Advance(time.Minute)

		set := state.Key{Kind: object.KindStatefulSet, Namespace: "default", Name: "plain"}
		if got := w.CheckSurvival(failover.SurvivalRequest{Objects: []state.Key{set}}); got.GetSummary() != "" {
			t.Errorf("got %v, want nothing", got)
		}
	})
}

func TestSurvivalIgnoresAnImageThatWasJustPushed(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		digest := "sha256:" + strings.Repeat("1", 64)
		w.Put(&object.Image{ObjectMeta: metav1.ObjectMeta{Name: object.ImageName("app:v1"), UID: "image"}, Spec: object.ImageSpec{Reference: "app:v1", Digest: digest}})
		w.EditNode("n3", func(n *corev1.Node) { n.Status.Images = []corev1.ContainerImage{{Names: []string{"app:v1", digest}}} })
		onNode(w, "n3", func() { w.Deploy("web", 1, "app:v1") })
		w.Advance(time.Minute)

		if got := outcomes(w.Predict("n3"))["web"]; got != "down: waits image" {
			t.Fatalf("the prediction is %q, want the Pod to wait for the image", got)
		}
		if got := w.CheckSurvival(failover.SurvivalRequest{Objects: deployments("web")}); got.GetSummary() != "" {
			t.Errorf("got %v, want nothing", got)
		}
	})
}
