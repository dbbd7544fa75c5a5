package connect_test

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/diagnose"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// fakeRecords holds this node's Pod records, by UID.
type fakeRecords map[string]string

func (d fakeRecords) PodRecord(uid string) ([]byte, error) {
	if text, ok := d[uid]; ok {
		return []byte(text), nil
	}
	return nil, backend.NotFound{Err: errors.New("no such Pod")}
}

func wantExplanation(w *apitest.World, kind, name string, words ...string) {
	w.T.Helper()
	text, err := w.Explain(kind, name)
	if err != nil {
		w.T.Fatal(err)
	}
	for _, word := range words {
		if !strings.Contains(text, word) {
			w.T.Errorf("explain %s/%s: got\n%s\nwant it to contain %q", kind, name, text, word)
		}
	}
}

func TestExplainUsesPodRecord(t *testing.T) {
	w := apitest.New(t)
	w.Server.Cfg.Records = fakeRecords{"u-web": `{"runs":{"c":[{"attempt":0,"create":5,"started":"2026-01-01T00:00:00Z","ended":"2026-01-01T00:00:03Z","exitCode":3,"reason":"Error","output":["out of ideas"]}]}}`}
	putPod(w, "web", 80, false, func(p *corev1.Pod) {
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "c", RestartCount: 1}}
	})
	putPod(w, "unwritten", 80, true, nil)
	wantExplanation(w, "pod", "web", "terminated 2 times, most recently with exit code 3\n  (Error)", "after 3.0s", "| out of ideas")
	wantExplanation(w, "pod", "unwritten", "pod/unwritten is running on n1")
}

// Explain limits the size of the Pod record that it accepts from a node.
func TestOversizedRecordIsOmitted(t *testing.T) {
	w := apitest.New(t)
	w.Server.Cfg.Records = fakeRecords{"u-web": `{"runs":{"c":[{"output":["` + strings.Repeat("x", diagnose.MaxRecord) + `"]}]}}`}
	putPod(w, "web", 80, true, nil)
	wantExplanation(w, "pod", "web", "pod/web is running on n1", "Could not get the Pod's history from n1", "larger than 1 MiB")
}

func TestExplainUnschedulablePod(t *testing.T) {
	w := apitest.New(t)
	putPod(w, "web", 80, false, func(p *corev1.Pod) { p.Spec.NodeName = "" })
	w.Server.Cfg.Refusal = func(key state.Key) (*scheduling.Refusal, bool) {
		if key.Name != "web" {
			t.Errorf("Refusal called for %v, want web", key)
		}
		return &scheduling.Refusal{Nodes: 2, Reasons: []scheduling.Reason{{Filter: scheduling.Cordoned, Nodes: 2}}, Change: "uncordon n1 to make it fit"}, true
	}
	wantExplanation(w, "pod", "web", "0 of 2 nodes can run it", "2 nodes  cordoned", "uncordon n1")
	w.Server.Cfg.Refusal = func(state.Key) (*scheduling.Refusal, bool) {
		return &scheduling.Refusal{Reasons: []scheduling.Reason{{Filter: scheduling.OverQuota, Detail: "its quota is used up"}}, Change: "raise it"}, true
	}
	wantExplanation(w, "pod", "web", "The Pod is pending: its quota is used up", "Smallest fix: raise it")
}

func TestExplainDeletedPodShowsReplacement(t *testing.T) {
	w := apitest.New(t)
	putPod(w, "new", 80, true, func(p *corev1.Pod) {
		object.RecordReplacedPod(p, object.ReplacedPod{Pod: "old", Node: "n2", Reason: object.ReasonNodeLost, Why: "n1 missed its heartbeats", At: time.Now()})
	})
	wantExplanation(w, "pod", "old", "pod/new is running on n1", "It replaces pod/old", "n1 missed its heartbeats")
	_, err := w.Explain("pod", "never")
	apitest.WantError(t, err, connect.CodeNotFound, backend.ExitFailed)
}

func TestExplainDeploymentPicksFailingPod(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(apitest.WebManifest)
	row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindDeployment, Namespace: "default", Name: "web"})
	d, err := object.DecodeAny(row)
	if err != nil {
		t.Fatal(err)
	}
	rev := &object.Revision{ObjectMeta: metav1.ObjectMeta{Name: "web-1", Namespace: "default", UID: "r1", OwnerReferences: []metav1.OwnerReference{object.ControllerRef(d)}}}
	w.Put(rev)
	owned := func(p *corev1.Pod) { p.OwnerReferences = []metav1.OwnerReference{object.ControllerRef(rev)} }
	putPod(w, "fine", 80, true, owned)
	putPod(w, "ill", 80, false, func(p *corev1.Pod) {
		owned(p)
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "c", State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ErrImagePull", Message: "no such image"}}}}
	})
	wantExplanation(w, "deploy", "web", "pod/ill is on n1", "Container c is not running: ErrImagePull", "no such image")
}

func TestExplainNodeShowsThrottles(t *testing.T) {
	w := apitest.New(t)
	w.Server.Cfg.Throttles = func() []backend.Throttle {
		return []backend.Throttle{{Name: "node", Node: "n1", Until: time.Now().Add(time.Minute), Why: "n1 came and went"}, {Name: "node", Node: "n2", Why: "n2 came and went"}}
	}
	wantExplanation(w, "node", "n1", "The leader is delaying some actions", "n1 came and went")
	if text, _ := w.Explain("node", "n1"); strings.Contains(text, "n2 came") {
		t.Errorf("the explanation mentions another node:\n%s", text)
	}
}

func TestExplainNodeWithoutLeader(t *testing.T) {
	w := apitest.New(t)
	row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindNode, Name: "n1"})
	n, err := object.Decode[corev1.Node](row)
	if err != nil {
		t.Fatal(err)
	}
	n.Name = "n2"
	n.UID = "n2"
	n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now()}}
	w.Put(n)
	wantExplanation(w, "node", "n2", "node/n2 has been ready since")
	w.Consensus.SetLeader("")
	wantExplanation(w, "node", "n2", "last known state: node/n2 has been ready since", "no leader", "it is unreachable from n1")
}

func TestExplainJSONAndUnsupportedKind(t *testing.T) {
	w := apitest.New(t)
	client := skeinv1connect.NewExplainServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	out, err := client.Explain(t.Context(), &skeinv1.ExplainRequest{Object: &skeinv1.ObjectRef{Kind: "node", Name: "n1"}, Json: true})
	if err != nil {
		t.Fatal(err)
	}
	var explanation printer.Explanation
	if err := json.Unmarshal(out.GetJson(), &explanation); err != nil || explanation.Object != "node/n1" {
		t.Errorf("Explain() as JSON = %s, decode error %v; want the object node/n1", out.GetJson(), err)
	}
	_, err = w.Explain("namespace", "default")
	apitest.WantError(t, err, connect.CodeInvalidArgument, backend.ExitUsage)
}
