package peer_test

import (
	"encoding/json"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object/core"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestStatusShowsMissingPrerequisiteUntilFixed(t *testing.T) {
	t.Parallel()
	w := apitest.Start(t)
	missing := core.MissingPrerequisite(string(core.NodeMemoryCgroup), "add cgroup_enable=memory")
	for _, conditions := range [][]corev1.NodeCondition{{missing}, nil} {
		status, err := json.Marshal(corev1.NodeStatus{Conditions: conditions})
		if err != nil {
			t.Fatal(err)
		}
		if err := peerServer(w).ApplyReport(t.Context(), "n1", &skeinv1.ReportRequest{NodeStatus: status}); err != nil {
			t.Fatal(err)
		}
		res, err := w.Root.Status(t.Context(), &skeinv1.StatusRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if shown := strings.Contains(res.GetText(), "node n1: add cgroup_enable=memory"); shown != (conditions != nil) {
			t.Errorf("with conditions %v, want the prerequisite shown only while it is missing:\n%s", conditions, res.GetText())
		}
	}
}
