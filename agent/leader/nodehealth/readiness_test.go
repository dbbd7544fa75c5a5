package nodehealth

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
)

// A node that comes back is often not ready immediately.
func TestOutageIsRecordedOnRecovery(t *testing.T) {
	lost := time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	for name, reasons := range map[string][]string{
		"immediately ready": {object.ReasonNodeLost, "Ready"}, "disconnected first": {object.ReasonNodeLost, object.ReasonDisconnected, "Ready"},
		"agent returns last": {object.ReasonAgentGone, core.ReasonSuspect, "Ready"},
	} {
		row := newRow(t, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "u1"}})
		for i, reason := range reasons {
			status := corev1.ConditionFalse
			if reason == "Ready" {
				status = corev1.ConditionTrue
			}
			op, changed, err := setReadyCondition(row, status, reason, "because of "+reason, lost.Add(time.Duration(i)*time.Minute))
			if err != nil || !changed {
				t.Fatalf("%s: setReadyCondition: err = %v, changed = %t; want a change", name, err, changed)
			}
			row = &state.Row{Key: state.Key{Kind: object.KindNode, Name: "n1"}, Body: op.GetPut().GetBody(), Version: row.Version + 1}
		}
		n, err := object.Decode[corev1.Node](row)
		if err != nil {
			t.Fatal(err)
		}
		outage := object.JSONAnnotation[object.NodeLoss](n, object.AnnotationWasLost)
		if outage == nil || outage.Reason != reasons[0] || !outage.From.Equal(lost) || !outage.To.Equal(lost.Add(time.Minute)) {
			t.Errorf("%s: recorded %+v, want %s for one minute", name, outage, reasons[0])
		}
	}
}

func newRow(t *testing.T, obj object.Object) *state.Row {
	t.Helper()
	op, err := object.Put(obj, 0)
	if err != nil {
		t.Fatal(err)
	}
	return &state.Row{Key: state.Key{Kind: object.KindNode, Name: "n1"}, Body: op.GetPut().GetBody(), Version: 1}
}
