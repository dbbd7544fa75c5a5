package failover_test

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/internal/project/composenet"
)

func TestRestrictedPortDoesNotSurviveItsNode(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		origin := &composenet.Origin{Node: "n3", RestrictedPorts: []composenet.Port{{Number: 8086, Protocol: "TCP"}}}
		w.Put(&projectnetwork.ProjectNetwork{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: composenet.ProjectName, UID: "network"},
			Spec:       composenet.ProjectSpec{Origin: origin},
		})
		w.Settle()

		if got := w.Predict("n3"); got.GetProblems() != 1 || got.GetAddresses()[0].GetAddress() != "n3:8086" {
			t.Errorf("the failure of n3 has the effects %v, want a problem with port 8086", got)
		}
		if got := w.Predict("n2").GetAddresses(); len(got) > 0 {
			t.Errorf("the failure of n2 affects the addresses %v", got)
		}
	})
}
