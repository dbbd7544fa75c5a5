package api

import (
	"errors"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/backend"
	objects "github.com/skein-dev/skein/agent/api/connect"
	"github.com/skein-dev/skein/agent/api/peer"
	"github.com/skein-dev/skein/agent/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const webManifest = `apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: skein/demo:v1
`

func TestNodesAreFoundByWhoLeads(t *testing.T) {
	w := newWorld(t)
	for selector, want := range map[string]string{"skein.dev/leader=true": "node/n1\n", "!skein.dev/leader": ""} {
		got, err := w.root.Get(t.Context(), &skeinv1.GetRequest{Kind: "nodes", LabelSelector: selector, Format: skeinv1.Format_FORMAT_NAME})
		if err != nil || string(got.GetDocument()) != want {
			t.Errorf("%s: %v, %q, want %q", selector, err, got.GetDocument(), want)
		}
	}
}

func TestApplyCreatesThenChangesThenDoesNothing(t *testing.T) {
	w := newWorld(t)
	for _, step := range []struct{ manifest, action string }{
		{webManifest, "created"},
		{webManifest, "unchanged"},
		{strings.Replace(webManifest, "replicas: 2", "replicas: 3", 1), "configured"},
	} {
		out, err := w.apply(step.manifest)
		if err != nil {
			t.Fatal(err)
		}
		if got := out.GetApplied()[0]; got.GetAction() != step.action || got.GetObject().GetKind() != "deployment" || !got.GetAwaitable() {
			t.Errorf("got %v, want %s", got, step.action)
		}
	}
}

func TestAManifestIsAppliedWholeOrNotAtAll(t *testing.T) {
	w := newWorld(t)
	bad := webManifest + "---\napiVersion: v1\nkind: Pod\nmetadata: {name: p, namespace: nowhere}\nspec: {containers: [{name: c, image: i}]}\n"
	_, err := w.apply(bad)
	refused(t, err, connect.CodeNotFound, backend.ExitUsage)
	if rows := w.agreed.store.List(object.KindDeployment, "", ""); len(rows) != 0 {
		t.Errorf("%d Deployments were made by a refused manifest", len(rows))
	}
}

func TestWhatIsNotUnderstoodIsRefusedWithItsLine(t *testing.T) {
	w := newWorld(t)
	_, err := w.apply(strings.Replace(webManifest, "replicas:", "replcas:", 1))
	refused(t, err, connect.CodeInvalidArgument, backend.ExitUsage)
	if !strings.Contains(err.Error(), "t.yaml:6") || !strings.Contains(err.Error(), "replcas") {
		t.Errorf("%q does not tell line and field", err)
	}
}

func TestWithoutALeaderWritesAreRefusedAndReadsTellTheirAge(t *testing.T) {
	w := newWorld(t)
	w.agreed.lead("")
	_, err := w.apply(webManifest)
	refused(t, err, connect.CodeUnavailable, backend.ExitNoLeader)
	out, err := w.root.Get(t.Context(), &skeinv1.GetRequest{Kind: "nodes"})
	if err != nil {
		t.Fatal(err)
	}
	if out.GetAgeMs() < 1000 || len(out.GetTable().GetRows()) != 1 {
		t.Errorf("age %d ms and %d rows, want an answer that is more than a second old", out.GetAgeMs(), len(out.GetTable().GetRows()))
	}
}

func TestALeaderThatNobodyConfirmsTellsTheAgeOfWhatItReads(t *testing.T) {
	w := newWorld(t)
	for _, alone := range []bool{false, true} {
		w.agreed.alone = alone
		out, err := w.root.Get(t.Context(), &skeinv1.GetRequest{Kind: "nodes"})
		if err != nil {
			t.Fatal(err)
		}
		if told := out.GetAgeMs() != 0; told != alone {
			t.Errorf("confirmed %v: the age is %d ms", !alone, out.GetAgeMs())
		}
	}
}

func TestDeletingADeploymentTakesItsPodsAlong(t *testing.T) {
	w := newWorld(t)
	if _, err := w.apply(webManifest); err != nil {
		t.Fatal(err)
	}
	row, _ := w.agreed.store.Get(state.Key{Kind: object.KindDeployment, Namespace: "default", Name: "web"})
	d, err := object.DecodeAny(row)
	if err != nil {
		t.Fatal(err)
	}
	rev := &object.Revision{ObjectMeta: metav1.ObjectMeta{Name: "web-1", Namespace: "default", UID: "r1", OwnerReferences: []metav1.OwnerReference{object.Controls(d)}}}
	w.put(rev)
	for name, node := range map[string]string{"bound": "n1", "waiting": ""} {
		w.put(&corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID("u-" + name), OwnerReferences: []metav1.OwnerReference{object.Controls(rev)}},
			Spec:       corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Name: "c", Image: "i"}}},
		})
	}
	if _, err := w.root.Delete(t.Context(), &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{{Kind: "deploy", Name: "web"}}, GraceSeconds: 5}); err != nil {
		t.Fatal(err)
	}
	for _, kind := range []string{object.KindDeployment, object.KindRevision} {
		if rows := w.agreed.store.List(kind, "", ""); len(rows) != 0 {
			t.Errorf("%d %ss are left", len(rows), kind)
		}
	}
	pods := w.agreed.store.List(object.KindPod, "", "")
	if len(pods) != 1 || pods[0].Key.Name != "bound" {
		t.Fatalf("%d Pods are left, want the one that its node must stop first", len(pods))
	}
	pod, err := object.Decode[corev1.Pod](pods[0])
	if err != nil {
		t.Fatal(err)
	}
	if pod.DeletionTimestamp == nil || *pod.DeletionGracePeriodSeconds != 5 {
		t.Errorf("the Pod is to go at %v within %v, want 5 s of grace", pod.DeletionTimestamp, pod.DeletionGracePeriodSeconds)
	}
}

func TestAwaitTellsWhyItIsStillPendingAtItsDeadline(t *testing.T) {
	w := newWorld(t)
	w.put(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "p", Namespace: "default", UID: "u"},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "i"}}},
		Status: corev1.PodStatus{Phase: corev1.PodPending, Conditions: []corev1.PodCondition{{
			Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: "Unschedulable", Message: "0/3 nodes fit",
		}}},
	})
	last, lines := w.await(&skeinv1.AwaitRequest{Object: &skeinv1.ObjectRef{Kind: "pod", Name: "p"}, TimeoutMs: 50})
	if last.GetExitCode() != backend.ExitPending || !strings.Contains(last.GetError(), "0/3 nodes fit") {
		t.Errorf("got %v, want exit code 3 and the reason", last)
	}
	if len(lines) == 0 || !strings.Contains(lines[0], "not placed") {
		t.Errorf("lines %q do not tell it on the way", lines)
	}
}

func TestAwaitEndsWhenThePodIsReady(t *testing.T) {
	w := newWorld(t)
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "p", Namespace: "default", UID: "u"},
		Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "i"}}},
		Status:     corev1.PodStatus{Phase: corev1.PodPending},
	}
	w.put(pod)
	done := make(chan *skeinv1.AwaitResponse, 1)
	go func() {
		last, _ := w.await(&skeinv1.AwaitRequest{Object: &skeinv1.ObjectRef{Kind: "pod", Name: "p"}, TimeoutMs: 60_000})
		done <- last
	}()
	pod.Status = corev1.PodStatus{Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}}
	w.put(pod)
	if last := <-done; last.GetExitCode() != 0 || !last.GetDone() {
		t.Errorf("got %v, want done with exit code 0", last)
	}
}

// await returns the outcome and the lines before it.
func (w *world) await(req *skeinv1.AwaitRequest) (last *skeinv1.AwaitResponse, lines []string) {
	stream, err := w.root.Await(w.t.Context(), req)
	if err != nil {
		w.t.Error(err)
		return nil, nil
	}
	defer func() { _ = stream.Close() }()
	for {
		msg, err := stream.Receive()
		if err != nil {
			return last, lines
		}
		last = msg
		if msg.GetLine() != "" {
			lines = append(lines, msg.GetLine())
		}
	}
}

func TestATokenThatIsWrongOldOrRevokedOpensNothing(t *testing.T) {
	w := newWorld(t)
	issue := func(req *skeinv1.CreateTokenRequest) *skeinv1.CreateTokenResponse {
		out, err := w.root.CreateToken(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	join := issue(&skeinv1.CreateTokenRequest{})
	short := issue(&skeinv1.CreateTokenRequest{Role: "view", TtlMs: 1})
	gone := issue(&skeinv1.CreateTokenRequest{Role: "admin"})
	if _, err := w.root.RevokeToken(t.Context(), &skeinv1.RevokeTokenRequest{Id: gone.GetId()}); err != nil {
		t.Fatal(err)
	}
	other, err := identity.NewToken(true, time.Now().Add(time.Hour), w.ca.Certificate(), strings.NewReader(strings.Repeat("x", 4096)))
	if err != nil {
		t.Fatal(err)
	}
	for name, token := range map[string]string{
		"none": "", "rubbish": "skein1-x", "one to join with": join.GetToken(), "expired": short.GetToken(),
		"revoked": gone.GetToken(), "never issued": other.String(),
	} {
		_, err := w.client(w.server.People(), token).Get(t.Context(), &skeinv1.GetRequest{Kind: "pods"})
		t.Run(name, func(t *testing.T) { refused(t, err, connect.CodeUnauthenticated, backend.ExitDenied) })
	}
}

func TestOnlyALeaderWithAQuorumCallsANodeRemoved(t *testing.T) {
	w := newWorld(t)
	j := &peer.JoinHandler{Server: w.server.peerServer}
	for name, tt := range map[string]struct {
		node, key, leader string
		want              bool
	}{
		"in the cluster":        {"n1", "f1", "n1", false},
		"removed":               {"n9", "f9", "n1", true},
		"removed and made anew": {"n1", "f0", "n1", true},
		"which a quorum left":   {"n9", "f9", "n2", false},
	} {
		w.agreed.lead(tt.leader)
		if got := j.Removed(t.Context(), tt.node, tt.key); got != tt.want {
			t.Errorf("%s: removed %t, want %t", name, got, tt.want)
		}
	}
}

func TestWhatIsNotThereIsToldWithTheNearest(t *testing.T) {
	w := newWorld(t)
	if _, err := w.apply(webManifest); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		ref  *skeinv1.ObjectRef
		hint string
	}{
		"a typo":                 {&skeinv1.ObjectRef{Kind: "deploy", Name: "wbe"}, "did you mean web?"},
		"another namespace":      {&skeinv1.ObjectRef{Kind: "deploy", Name: "web", Namespace: "shop"}, "there is one with -n default"},
		"nothing like it":        {&skeinv1.ObjectRef{Kind: "deploy", Name: "zebra"}, `see what there is with "skein get deployment"`},
		"nothing in a namespace": {&skeinv1.ObjectRef{Kind: "pod", Name: "zebra", Namespace: "shop"}, `see what there is with "skein get pod -n shop"`},
		"a kind for later":       {&skeinv1.ObjectRef{Kind: "ingress", Name: "web"}, "until then write a Service of type NodePort"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := w.root.Describe(t.Context(), &skeinv1.DescribeRequest{Object: c.ref})
			if got := hintOf(err); got != c.hint {
				t.Errorf("%v: hint %q, want %q", err, got, c.hint)
			}
		})
	}
}

func hintOf(err error) string {
	var remote *connect.Error
	if !errors.As(err, &remote) {
		return ""
	}
	for _, detail := range remote.Details() {
		message, err := connectproto.UnmarshalErrorDetail(detail)
		if info, ok := message.(*skeinv1.ErrorInfo); err == nil && ok {
			return info.GetHint()
		}
	}
	return ""
}

func TestWithoutALeaderAnUnknownTokenIsNotCalledWrong(t *testing.T) {
	w := newWorld(t)
	other, err := identity.NewToken(true, time.Now().Add(time.Hour), w.ca.Certificate(), strings.NewReader(strings.Repeat("x", 4096)))
	if err != nil {
		t.Fatal(err)
	}
	w.agreed.lead("")
	_, err = w.client(w.server.People(), other.String()).Get(t.Context(), &skeinv1.GetRequest{Kind: "pods"})
	refused(t, err, connect.CodeUnavailable, backend.ExitNoLeader)
}

func TestAnImageGoesByItsReference(t *testing.T) {
	w := newWorld(t)
	w.put(&object.Image{ObjectMeta: metav1.ObjectMeta{Name: object.ImageName("skein/demo:v1"), UID: "i"}, Spec: object.ImageSpec{Reference: "skein/demo:v1"}})
	out, err := w.root.Get(t.Context(), &skeinv1.GetRequest{Kind: "img", Name: "skein/demo:v1"})
	if err != nil || len(out.GetTable().GetRows()) != 1 {
		t.Errorf("get: %v, %v", out, err)
	}
	if _, err := w.root.Describe(t.Context(), &skeinv1.DescribeRequest{Object: &skeinv1.ObjectRef{Kind: "image", Name: "skein/demo:v1"}}); err != nil {
		t.Errorf("describe: %v", err)
	}
}

func TestAwaitTellsNoNewsOfWhatWasReadyBefore(t *testing.T) {
	w := newWorld(t)
	w.put(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "p", Namespace: "default", UID: "u"},
		Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "i"}}},
		Status:     corev1.PodStatus{Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}},
	})
	last, lines := w.await(&skeinv1.AwaitRequest{Object: &skeinv1.ObjectRef{Kind: "pod", Name: "p"}})
	if !last.GetDone() || last.GetSummary() != "Running" || strings.Join(lines, "") != "" {
		t.Errorf("got %v after lines %q, want the summary alone", last, lines)
	}
}

func TestDurationsAreSpelledShort(t *testing.T) {
	for d, want := range map[time.Duration]string{2 * time.Minute: "2m", 4999 * time.Millisecond: "5s", time.Hour: "1h", 90 * time.Second: "1m30s"} {
		if got := objects.FormatDuration(d); got != want {
			t.Errorf("%v is spelled %s, want %s", d, got, want)
		}
	}
}

// A StatefulSet makes a Pod again under its name before who deleted it has looked.
func TestWhatIsMadeAgainUnderItsNameIsNotAwaited(t *testing.T) {
	w := newWorld(t)
	manifest := []byte("{apiVersion: v1, kind: Pod, metadata: {name: db-0}, spec: {containers: [{name: c, image: i}]}}")
	apply := func() {
		t.Helper()
		if _, err := w.root.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: manifest}); err != nil {
			t.Fatal(err)
		}
	}
	apply()
	ref := &skeinv1.ObjectRef{Kind: "pod", Name: "db-0"}
	deleted, err := w.root.Delete(t.Context(), &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{ref}, GraceSeconds: -1})
	if err != nil {
		t.Fatal(err)
	}
	apply()
	last, _ := w.await(&skeinv1.AwaitRequest{Object: ref, Gone: true, Uid: deleted.GetDeleted()[0].GetUid(), TimeoutMs: 50})
	if !last.GetDone() || last.GetExitCode() != 0 {
		t.Errorf("to wait for the old Pod ends with %v", last)
	}
	if last, _ = w.await(&skeinv1.AwaitRequest{Object: ref, Gone: true, TimeoutMs: 50}); last.GetExitCode() == 0 {
		t.Error("a Pod that is there counts as gone")
	}
}
