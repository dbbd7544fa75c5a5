package api

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	objects "github.com/skein-dev/skein/agent/api/connect"
	"github.com/skein-dev/skein/agent/api/peer"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/place"
	"github.com/skein-dev/skein/agent/printer"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// diary is what this machine has written down, by uid.
type diary map[string]string

func (d diary) PodRecord(uid string) ([]byte, error) {
	if text, there := d[uid]; there {
		return []byte(text), nil
	}
	return nil, backend.NotFound{Err: errors.New("no such Pod")}
}

// why asks for an explanation.
func (w *world) why(kind, name string) (string, error) {
	w.t.Helper()
	client := skeinv1connect.NewExplainServiceClient(w.dial(w.server.Socket(), ""))
	out, err := client.Explain(w.t.Context(), &skeinv1.ExplainRequest{Object: &skeinv1.ObjectRef{Kind: kind, Name: name}})
	return out.GetText(), err
}

func (w *world) whyHas(kind, name string, words ...string) {
	w.t.Helper()
	text, err := w.why(kind, name)
	if err != nil {
		w.t.Fatal(err)
	}
	for _, word := range words {
		if !strings.Contains(text, word) {
			w.t.Errorf("explain %s/%s: got\n%s\nwant %q in it", kind, name, text, word)
		}
	}
}

func TestExplainTakesTheNodesWordOfAPod(t *testing.T) {
	w := newWorld(t)
	w.server.Cfg.Records = diary{"u-web": `{"runs":{"c":[{"attempt":0,"create":5,"started":"2026-01-01T00:00:00Z","ended":"2026-01-01T00:00:03Z","exitCode":3,"reason":"Error","output":["out of ideas"]}]}}`}
	w.putPod("web", 80, false, func(p *corev1.Pod) {
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "c", RestartCount: 1}}
	})
	w.putPod("unwritten", 80, true, nil)
	w.whyHas("pod", "web", "ended 2 times, last with exit code 3 (Error)", "after 3.0s", "| out of ideas")
	w.whyHas("pod", "unwritten", "pod/unwritten runs on n1")
}

// What a machine says of its Pods is not believed at any length.
func TestARecordWithoutEndIsLeftOut(t *testing.T) {
	w := newWorld(t)
	w.server.Cfg.Records = diary{"u-web": `{"runs":{"c":[{"output":["` + strings.Repeat("x", objects.MaxRecord) + `"]}]}}`}
	w.putPod("web", 80, true, nil)
	w.whyHas("pod", "web", "pod/web runs on n1", "is missing here", "it is more than 1 MB")
}

func TestExplainAsksTheLeaderWhyAPodWaits(t *testing.T) {
	w := newWorld(t)
	w.putPod("web", 80, false, func(p *corev1.Pod) { p.Spec.NodeName = "" })
	w.server.Cfg.Refusal = func(key state.Key) (*place.Refusal, bool) {
		if key.Name != "web" {
			t.Errorf("asked of %v", key)
		}
		return &place.Refusal{Nodes: 2, Reasons: []place.Reason{{Filter: place.Cordoned, Nodes: 2}}, Change: "uncordon n1 to make it fit"}, true
	}
	w.whyHas("pod", "web", "0 of 2 nodes can take it", "2 nodes  cordoned", "uncordon n1")
	w.server.Cfg.Refusal = func(state.Key) (*place.Refusal, bool) {
		return &place.Refusal{Reasons: []place.Reason{{Filter: place.OverQuota, Detail: "its quota is used up"}}, Change: "raise it"}, true
	}
	w.whyHas("pod", "web", "Why it waits: its quota is used up", "The smallest change: raise it")
}

func TestAPodThatIsGoneIsExplainedByTheOneThatRunsInstead(t *testing.T) {
	w := newWorld(t)
	w.putPod("new", 80, true, func(p *corev1.Pod) {
		object.NoteReplacedPod(p, object.ReplacedPod{Pod: "old", Node: "n2", Reason: object.ReasonNodeLost, Why: "n1 missed its beats", At: time.Now()})
	})
	w.whyHas("pod", "old", "pod/new runs on n1", "It runs instead of pod/old", "n1 missed its beats")
	_, err := w.why("pod", "never")
	refused(t, err, connect.CodeNotFound, backend.ExitFailed)
}

func TestExplainPicksThePodOfADeploymentThatNeedsAPerson(t *testing.T) {
	w := newWorld(t)
	w.mustApply(webManifest)
	row, _ := w.agreed.store.Get(state.Key{Kind: object.KindDeployment, Namespace: "default", Name: "web"})
	d, err := object.DecodeAny(row)
	if err != nil {
		t.Fatal(err)
	}
	rev := &object.Revision{ObjectMeta: metav1.ObjectMeta{Name: "web-1", Namespace: "default", UID: "r1", OwnerReferences: []metav1.OwnerReference{object.Controls(d)}}}
	w.put(rev)
	owned := func(p *corev1.Pod) { p.OwnerReferences = []metav1.OwnerReference{object.Controls(rev)} }
	w.putPod("fine", 80, true, owned)
	w.putPod("ill", 80, false, func(p *corev1.Pod) {
		owned(p)
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "c", State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ErrImagePull", Message: "no such image"}}}}
	})
	w.whyHas("deploy", "web", "pod/ill is on n1", "container c does not run: ErrImagePull", "no such image")
}

func TestExplainTellsWhatTheLeaderHoldsBackOfANode(t *testing.T) {
	w := newWorld(t)
	w.server.Cfg.Throttles = func() []backend.Throttle {
		return []backend.Throttle{{Name: "node", Node: "n1", Until: time.Now().Add(time.Minute), Why: "n1 came and went"}, {Name: "node", Node: "n2", Why: "n2 came and went"}}
	}
	w.whyHas("node", "n1", "What the leader holds back", "n1 came and went")
	if text, _ := w.why("node", "n1"); strings.Contains(text, "n2 came") {
		t.Errorf("it tells of another node:\n%s", text)
	}
}

func TestExplainCallsNoNodeReadyWithoutALeader(t *testing.T) {
	w := newWorld(t)
	row, _ := w.agreed.store.Get(state.Key{Kind: object.KindNode, Name: "n1"})
	n, err := object.Decode[corev1.Node](row)
	if err != nil {
		t.Fatal(err)
	}
	n.Name, n.UID = "n2", "n2"
	n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now()}}
	w.put(n)
	w.whyHas("node", "n2", "node/n2 is ready, since")
	w.agreed.lead("")
	w.whyHas("node", "n2", "node/n2 was last known ready, since", "no leader", "it does not answer n1")
}

func TestExplainAnswersProgramsTooAndRefusesWhatItDoesNotKnow(t *testing.T) {
	w := newWorld(t)
	client := skeinv1connect.NewExplainServiceClient(w.dial(w.server.Socket(), ""))
	out, err := client.Explain(t.Context(), &skeinv1.ExplainRequest{Object: &skeinv1.ObjectRef{Kind: "node", Name: "n1"}, Json: true})
	if err != nil {
		t.Fatal(err)
	}
	var story printer.Explanation
	if err := json.Unmarshal(out.GetJson(), &story); err != nil || story.Object != "node/n1" {
		t.Errorf("%s: %v", out.GetJson(), err)
	}
	_, err = w.why("namespace", "default")
	refused(t, err, connect.CodeInvalidArgument, backend.ExitUsage)
}

func TestOnlyVotersReadRecords(t *testing.T) {
	w := newWorld(t)
	_, err := (&peer.ExplainPeerHandler{Server: w.server.peerServer}).PodRecord(t.Context(), &skeinv1.PodRecordRequest{Uid: "u"})
	var no *backend.Error
	if !errors.As(err, &no) || no.Code != connect.CodePermissionDenied {
		t.Errorf("a node without a vote: %v", err)
	}
}
