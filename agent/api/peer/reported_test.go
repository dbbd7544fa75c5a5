package peer_test

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"net/netip"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/peer"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestNodeReportsOnlyOwnPods(t *testing.T) {
	w := apitest.New(t)
	pod := func(name, node string) *corev1.Pod {
		return &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: "u-uid"},
			Spec:       corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Name: "c", Image: "i"}}},
		}
	}
	w.Put(pod("mine", "n1"))
	w.Put(pod("other", "n2"))
	evicted := corev1.PodCondition{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue} // only the leader may set this
	status, err := json.Marshal(corev1.PodStatus{Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{evicted}})
	if err != nil {
		t.Fatal(err)
	}
	report := func(name string) error {
		return w.Server.ApplyReport(t.Context(), "n1", &skeinv1.ReportRequest{
			Pods: []*skeinv1.PodStatus{{Namespace: "default", Name: name, Uid: "u-uid", Status: status}},
		})
	}
	if err := report("mine"); err != nil {
		t.Errorf("reporting the node's own Pod: %v", err)
	}
	if err := report("other"); err == nil || !strings.Contains(err.Error(), "is not on node n1") {
		t.Errorf("another node's Pod: got %v, want an error", err)
	}
	for name, want := range map[string]corev1.PodPhase{"mine": corev1.PodRunning, "other": ""} {
		row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindPod, Namespace: "default", Name: name})
		got, err := object.Decode[corev1.Pod](row)
		if err != nil {
			t.Fatal(err)
		}
		if got.Status.Phase != want {
			t.Errorf("Pod %s is %q, want %q", name, got.Status.Phase, want)
		}
		if object.EvictionCondition(got) != nil {
			t.Errorf("the node was able to mark Pod %s as evicted", name)
		}
	}
}

func TestLargeReportIsSplit(t *testing.T) {
	w := apitest.New(t)
	report := &skeinv1.ReportRequest{}
	for _, name := range []string{"a", "b", "c", "d", "e"} {
		w.Put(&corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: "u-uid"},
			Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "i", Args: []string{strings.Repeat("a", 900<<10)}}}},
		})
		report.Pods = append(report.Pods, &skeinv1.PodStatus{Namespace: "default", Name: name, Uid: "u-uid", Status: []byte(`{"phase":"Running"}`)})
	}
	if err := w.Server.ApplyReport(t.Context(), "n1", report); err != nil {
		t.Fatal(err)
	}
	bytes := map[uint64]int{} // by transaction
	for _, row := range w.Consensus.Store().List(object.KindPod, "", "") {
		bytes[row.Version] += len(row.Body)
		if bytes[row.Version] > consensus.MaxTxnBytes || !strings.Contains(string(row.Body), "Running") {
			t.Errorf("%s is not running, or its transaction is too large (%d bytes)", row.Key, bytes[row.Version])
		}
	}
}

func TestReportKeepsPodScheduledAndRecordsEvents(t *testing.T) {
	w := apitest.New(t)
	w.Put(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "p", Namespace: "default", UID: "u"},
		Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "i"}}},
		Status:     corev1.PodStatus{Conditions: []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionTrue}}},
	})
	status, _ := json.Marshal(corev1.PodStatus{Phase: corev1.PodRunning})
	event, _ := json.Marshal(corev1.Event{InvolvedObject: corev1.ObjectReference{Kind: "Pod", Namespace: "default", Name: "p", UID: "u"}, Reason: "Started"})
	foreign, _ := json.Marshal(corev1.Event{InvolvedObject: corev1.ObjectReference{Kind: "Pod", Namespace: "default", Name: "p", UID: "another"}, Reason: "Started"})
	err := w.Server.ApplyReport(t.Context(), "n1", &skeinv1.ReportRequest{
		Pods:   []*skeinv1.PodStatus{{Namespace: "default", Name: "p", Uid: "u", Status: status}},
		Events: [][]byte{event, foreign, []byte("{")},
	})
	if err != nil {
		t.Fatal(err)
	}
	row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindPod, Namespace: "default", Name: "p"})
	pod, err := object.Decode[corev1.Pod](row)
	if err != nil {
		t.Fatal(err)
	}
	if len(pod.Status.Conditions) != 1 || pod.Status.Conditions[0].Type != corev1.PodScheduled {
		t.Errorf("got conditions %v, want PodScheduled to be kept", pod.Status.Conditions)
	}
	if len(w.Duties.Events) != 1 || len(w.Duties.HeardFrom) != 1 {
		t.Errorf("got %d events and %d reports, want 1 and 1", len(w.Duties.Events), len(w.Duties.HeardFrom))
	}
}

func TestNodeCannotSetReadyCondition(t *testing.T) {
	w := apitest.New(t)
	status, err := json.Marshal(corev1.NodeStatus{Conditions: []corev1.NodeCondition{
		{Type: corev1.NodeReady, Status: corev1.ConditionTrue}, {Type: corev1.NodeDiskPressure, Status: corev1.ConditionTrue},
	}})
	if err != nil {
		t.Fatal(err)
	}
	if err := w.Server.ApplyReport(t.Context(), "n1", &skeinv1.ReportRequest{NodeStatus: status}); err != nil {
		t.Fatal(err)
	}
	node, _ := w.Backend.Node("n1")
	got := map[corev1.NodeConditionType]corev1.ConditionStatus{}
	for _, c := range node.Status.Conditions {
		got[c.Type] = c.Status
	}
	if got[corev1.NodeReady] != corev1.ConditionUnknown || got[corev1.NodeDiskPressure] != corev1.ConditionTrue {
		t.Errorf("got conditions %v, want Ready from the leader and DiskPressure from the node", got)
	}
}

// A changed boot ID is the only record of a power failure that also hit the leader.
func TestRebootIsRecorded(t *testing.T) {
	w := apitest.New(t)
	for i, boot := range []string{"a", "a", "b"} {
		status, err := json.Marshal(corev1.NodeStatus{NodeInfo: corev1.NodeSystemInfo{BootID: boot}})
		if err != nil {
			t.Fatal(err)
		}
		if err := w.Server.ApplyReport(t.Context(), "n1", &skeinv1.ReportRequest{NodeStatus: status}); err != nil {
			t.Fatal(err)
		}
		text, err := w.Explain("node", "n1")
		if err != nil {
			t.Fatal(err)
		}
		if mentioned := strings.Contains(text, "the host rebooted"); mentioned != (i == 2) {
			t.Errorf("after report %d: reboot mentioned = %t, want true only after the boot ID changes:\n%s", i+1, mentioned, text)
		}
	}
}

func TestResolvedConditionIsCleared(t *testing.T) {
	w := apitest.New(t)
	for _, conditions := range [][]corev1.NodeCondition{
		{{Type: object.NodeDiskSlow, Status: corev1.ConditionTrue}, {Type: corev1.NodeDiskPressure, Status: corev1.ConditionFalse}},
		{{Type: corev1.NodeDiskPressure, Status: corev1.ConditionFalse}},
	} {
		status, err := json.Marshal(corev1.NodeStatus{Conditions: conditions})
		if err != nil {
			t.Fatal(err)
		}
		if err := w.Server.ApplyReport(t.Context(), "n1", &skeinv1.ReportRequest{NodeStatus: status}); err != nil {
			t.Fatal(err)
		}
		node, _ := w.Backend.Node("n1")
		var got []corev1.NodeConditionType
		for _, c := range node.Status.Conditions {
			if c.Type != corev1.NodeReady {
				got = append(got, c.Type)
			}
		}
		if len(got) != len(conditions) {
			t.Errorf("got conditions %v, want those in %v", got, conditions)
		}
	}
}

func TestTunnelKeyIsUnique(t *testing.T) {
	w := apitest.New(t)
	w.Put(peer.NewNode("n2", "f2", netip.MustParseAddrPort("192.0.2.2:7373"), "node2", time.Now()))
	status := []byte(`{"conditions":[]}`)
	key, other := bytes.Repeat([]byte{7}, 32), bytes.Repeat([]byte{8}, 32)
	for _, tt := range []struct {
		node     string
		key      []byte
		rejected bool
		want     string
	}{
		{"n1", key, false, base64.StdEncoding.EncodeToString(key)},
		{"n2", key, true, ""}, // n1's key
		{"n2", other[:31], true, ""},
		{"n2", other, false, base64.StdEncoding.EncodeToString(other)},
		{"n1", nil, false, ""}, // encryption disabled
		{"n2", key, false, base64.StdEncoding.EncodeToString(key)},
	} {
		err := w.Server.ApplyReport(t.Context(), tt.node, &skeinv1.ReportRequest{NodeStatus: status, TunnelKey: tt.key})
		if (err != nil) != tt.rejected {
			t.Errorf("%s reported key %x: got %v, want rejected = %t", tt.node, tt.key, err, tt.rejected)
		}
		row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindNode, Name: tt.node})
		node, err := object.Decode[corev1.Node](row)
		if err != nil {
			t.Fatal(err)
		}
		if got := node.Annotations[object.AnnotationTunnelKey]; got != tt.want {
			t.Errorf("after %s reported %x: got key %q, want %q", tt.node, tt.key, got, tt.want)
		}
	}
}
