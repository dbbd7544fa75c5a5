package leadertest

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/failover"
	"github.com/skein-dev/skein/agent/leader/failover/failovertest"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Predict returns the leader's prediction for the failure of a node.
func (w *World) Predict(node string) *skeinv1.NodeFailover {
	w.T.Helper()
	resp, err := w.Leader().PredictFailover(w.Ctx, failover.Request{Nodes: []string{node}})
	if err != nil || len(resp.GetNodes()) != 1 {
		w.T.Fatalf("PredictFailover(%s) = %v, %v; want one node", node, resp, err)
	}
	return resp.GetNodes()[0]
}

// CheckSurvival returns the leader's summary of the objects that would not survive a node. They
// must be in one namespace.
func (w *World) CheckSurvival(req failover.SurvivalRequest) *skeinv1.CheckSurvivalResponse {
	w.T.Helper()
	resp, err := w.Leader().CheckSurvival(w.Ctx, req)
	if err != nil {
		w.T.Fatalf("CheckSurvival(%+v): %v", req, err)
	}

	// The notes of "skein status" must agree with the warning of "skein apply".
	byNamespace, err := w.Leader().SurvivalByNamespace(w.Ctx, req)
	summaries := ""
	for _, risk := range byNamespace {
		summaries += risk.GetSummary()
	}
	if err != nil || summaries != resp.GetSummary() {
		w.T.Errorf("SurvivalByNamespace(%+v) = %v, %v; want %q", req, byNamespace, err, resp.GetSummary())
	}
	return resp
}

// FailAsPredicted cuts a node's power, calls wait to let d pass, and checks that the Pods are as
// the leader predicted. It returns the prediction.
func (w *World) FailAsPredicted(node string, wait func(time.Duration), d time.Duration) *skeinv1.NodeFailover {
	w.T.Helper()
	pods := func() (out []corev1.Pod) {
		for _, p := range w.Pods() {
			out = append(out, *p)
		}
		return out
	}
	prediction := w.Predict(node)
	before := pods()
	w.PowerOff(node)
	wait(d)
	for _, diff := range failovertest.Compare(prediction, before, pods(), d) {
		w.T.Error(diff)
	}
	return prediction
}
