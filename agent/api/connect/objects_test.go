package connect_test

import (
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestSelectNodesByLeaderLabel(t *testing.T) {
	w := apitest.New(t)
	for selector, want := range map[string]string{"skein.dev/leader=true": "node/n1\n", "!skein.dev/leader": ""} {
		got, err := w.Root.Get(t.Context(), &skeinv1.GetRequest{Kind: "nodes", LabelSelector: selector, Format: skeinv1.Format_FORMAT_NAME})
		if err != nil || string(got.GetDocument()) != want {
			t.Errorf("Get() with selector %s: got error %v and %q, want %q", selector, err, got.GetDocument(), want)
		}
	}
}

func TestApplyActions(t *testing.T) {
	w := apitest.New(t)
	for _, step := range []struct{ manifest, action string }{
		{apitest.WebManifest, "created"},
		{apitest.WebManifest, "unchanged"},
		{strings.Replace(apitest.WebManifest, "replicas: 2", "replicas: 3", 1), "configured"},
	} {
		out, err := w.Apply(step.manifest)
		if err != nil {
			t.Fatal(err)
		}
		if got := out.GetApplied()[0]; got.GetAction() != step.action || got.GetObject().GetKind() != "deployment" || !got.GetAwaitable() {
			t.Errorf("got %v, want %s", got, step.action)
		}
	}
}

func TestApplyIsAtomic(t *testing.T) {
	w := apitest.New(t)
	bad := apitest.WebManifest + "---\napiVersion: v1\nkind: Pod\nmetadata: {name: p, namespace: nowhere}\nspec: {containers: [{name: c, image: i}]}\n"
	_, err := w.Apply(bad)
	apitest.WantError(t, err, connect.CodeNotFound, backend.ExitUsage)
	if rows := w.Consensus.Store().List(object.KindDeployment, "", ""); len(rows) != 0 {
		t.Errorf("a rejected manifest created %d Deployments", len(rows))
	}
}

func TestUnknownFieldErrorHasLine(t *testing.T) {
	w := apitest.New(t)
	_, err := w.Apply(strings.Replace(apitest.WebManifest, "replicas:", "replcas:", 1))
	apitest.WantError(t, err, connect.CodeInvalidArgument, backend.ExitUsage)
	if !strings.Contains(err.Error(), "t.yaml:6") || !strings.Contains(err.Error(), "replcas") {
		t.Errorf("%q does not name the line and the field", err)
	}
}

func TestReadsAndWritesWithoutLeader(t *testing.T) {
	w := apitest.New(t)
	w.Consensus.SetLeader("")
	_, err := w.Apply(apitest.WebManifest)
	apitest.WantError(t, err, connect.CodeUnavailable, backend.ExitNoLeader)
	out, err := w.Root.Get(t.Context(), &skeinv1.GetRequest{Kind: "nodes"})
	if err != nil {
		t.Fatal(err)
	}
	if out.GetAgeMs() < 1000 || len(out.GetTable().GetRows()) != 1 {
		t.Errorf("got age %d ms and %d rows, want at least 1000 ms and 1 row", out.GetAgeMs(), len(out.GetTable().GetRows()))
	}
}

func TestUnconfirmedLeaderReportsAge(t *testing.T) {
	w := apitest.New(t)
	for _, noQuorum := range []bool{false, true} {
		w.Consensus.NoQuorum = noQuorum
		out, err := w.Root.Get(t.Context(), &skeinv1.GetRequest{Kind: "nodes"})
		if err != nil {
			t.Fatal(err)
		}
		if stale := out.GetAgeMs() != 0; stale != noQuorum {
			t.Errorf("leadership confirmed = %v: got age %d ms, want 0 only if confirmed", !noQuorum, out.GetAgeMs())
		}
	}
}

func TestDeleteDeploymentCascades(t *testing.T) {
	w := apitest.New(t)
	if _, err := w.Apply(apitest.WebManifest); err != nil {
		t.Fatal(err)
	}
	row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindDeployment, Namespace: "default", Name: "web"})
	d, err := object.DecodeAny(row)
	if err != nil {
		t.Fatal(err)
	}
	rev := &object.Revision{ObjectMeta: metav1.ObjectMeta{Name: "web-1", Namespace: "default", UID: "r1", OwnerReferences: []metav1.OwnerReference{object.ControllerRef(d)}}}
	w.Put(rev)
	for name, node := range map[string]string{"bound": "n1", "waiting": ""} {
		w.Put(&corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID("u-" + name), OwnerReferences: []metav1.OwnerReference{object.ControllerRef(rev)}},
			Spec:       corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Name: "c", Image: "i"}}},
		})
	}
	if _, err := w.Root.Delete(t.Context(), &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{{Kind: "deploy", Name: "web"}}, GraceSeconds: 5}); err != nil {
		t.Fatal(err)
	}
	for _, kind := range []string{object.KindDeployment, object.KindRevision} {
		if rows := w.Consensus.Store().List(kind, "", ""); len(rows) != 0 {
			t.Errorf("%d %ss remain, want 0", len(rows), kind)
		}
	}
	pods := w.Consensus.Store().List(object.KindPod, "", "")
	if len(pods) != 1 || pods[0].Key.Name != "bound" {
		t.Fatalf("%d Pods remain, want only the one that its node must stop first", len(pods))
	}
	pod, err := object.Decode[corev1.Pod](pods[0])
	if err != nil {
		t.Fatal(err)
	}
	if pod.DeletionTimestamp == nil || *pod.DeletionGracePeriodSeconds != 5 {
		t.Errorf("got deletion timestamp %v and grace period %v, want 5 s", pod.DeletionTimestamp, pod.DeletionGracePeriodSeconds)
	}
}

func TestAwaitTimeoutReportsReason(t *testing.T) {
	w := apitest.New(t)
	w.Put(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "p", Namespace: "default", UID: "u"},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "i"}}},
		Status: corev1.PodStatus{Phase: corev1.PodPending, Conditions: []corev1.PodCondition{{
			Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: "Unschedulable", Message: "0/3 nodes fit",
		}}},
	})
	last, lines := w.Await(&skeinv1.AwaitRequest{Object: &skeinv1.ObjectRef{Kind: "pod", Name: "p"}, TimeoutMs: 50})
	if last.GetExitCode() != backend.ExitPending || !strings.Contains(last.GetError(), "0/3 nodes fit") {
		t.Errorf("got %v, want exit code 3 and the reason", last)
	}
	if len(lines) == 0 || !strings.Contains(lines[0], "cannot be scheduled") {
		t.Errorf("progress lines %q do not report the reason", lines)
	}
}

func TestAwaitEndsWhenPodIsReady(t *testing.T) {
	w := apitest.New(t)
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "p", Namespace: "default", UID: "u"},
		Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "i"}}},
		Status:     corev1.PodStatus{Phase: corev1.PodPending},
	}
	w.Put(pod)
	done := make(chan *skeinv1.AwaitResponse, 1)
	go func() {
		last, _ := w.Await(&skeinv1.AwaitRequest{Object: &skeinv1.ObjectRef{Kind: "pod", Name: "p"}, TimeoutMs: 60_000})
		done <- last
	}()
	pod.Status = corev1.PodStatus{Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}}
	w.Put(pod)
	if last := <-done; last.GetExitCode() != 0 || !last.GetDone() {
		t.Errorf("got %v, want done with exit code 0", last)
	}
}

func TestNotFoundHints(t *testing.T) {
	w := apitest.New(t)
	if _, err := w.Apply(apitest.WebManifest); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		ref  *skeinv1.ObjectRef
		hint string
	}{
		"typo":              {&skeinv1.ObjectRef{Kind: "deploy", Name: "wbe"}, "did you mean web?"},
		"another namespace": {&skeinv1.ObjectRef{Kind: "deploy", Name: "web", Namespace: "shop"}, "add -n default to use the one in that namespace"},
		"no similar name":   {&skeinv1.ObjectRef{Kind: "deploy", Name: "zebra"}, `list them with "skein get deployment"`},
		"empty namespace":   {&skeinv1.ObjectRef{Kind: "pod", Name: "zebra", Namespace: "shop"}, `list them with "skein get pod -n shop"`},
		"unsupported kind":  {&skeinv1.ObjectRef{Kind: "tcproute", Name: "web"}, "use a Service of type NodePort for now"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := w.Root.Describe(t.Context(), &skeinv1.DescribeRequest{Object: c.ref})
			if got := apitest.Hint(err); got != c.hint {
				t.Errorf("%v: hint %q, want %q", err, got, c.hint)
			}
		})
	}
}

func TestGetImageByReference(t *testing.T) {
	w := apitest.New(t)
	w.Put(&object.Image{ObjectMeta: metav1.ObjectMeta{Name: object.ImageName("skein/demo:v1"), UID: "i"}, Spec: object.ImageSpec{Reference: "skein/demo:v1"}})
	out, err := w.Root.Get(t.Context(), &skeinv1.GetRequest{Kind: "img", Name: "skein/demo:v1"})
	if err != nil || len(out.GetTable().GetRows()) != 1 {
		t.Errorf("Get() by reference = %v, %v; want one row", out, err)
	}
	if _, err := w.Root.Describe(t.Context(), &skeinv1.DescribeRequest{Object: &skeinv1.ObjectRef{Kind: "image", Name: "skein/demo:v1"}}); err != nil {
		t.Errorf("Describe() by reference: %v", err)
	}
}

func TestAwaitReadyPodPrintsOnlySummary(t *testing.T) {
	w := apitest.New(t)
	w.Put(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "p", Namespace: "default", UID: "u"},
		Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "i"}}},
		Status:     corev1.PodStatus{Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}},
	})
	last, lines := w.Await(&skeinv1.AwaitRequest{Object: &skeinv1.ObjectRef{Kind: "pod", Name: "p"}})
	if !last.GetDone() || last.GetSummary() != "Running" || strings.Join(lines, "") != "" {
		t.Errorf("got %v after lines %q, want only the summary", last, lines)
	}
}

// A StatefulSet may recreate a Pod under the same name before the client starts to wait for its
// deletion.
func TestAwaitDeletionIgnoresRecreatedObject(t *testing.T) {
	w := apitest.New(t)
	manifest := []byte("{apiVersion: v1, kind: Pod, metadata: {name: db-0}, spec: {containers: [{name: c, image: i}]}}")
	apply := func() {
		t.Helper()
		if _, err := w.Root.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: manifest}); err != nil {
			t.Fatal(err)
		}
	}
	apply()
	ref := &skeinv1.ObjectRef{Kind: "pod", Name: "db-0"}
	deleted, err := w.Root.Delete(t.Context(), &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{ref}, GraceSeconds: -1})
	if err != nil {
		t.Fatal(err)
	}
	apply()
	last, _ := w.Await(&skeinv1.AwaitRequest{Object: ref, Gone: true, Uid: deleted.GetDeleted()[0].GetUid(), TimeoutMs: 50})
	if !last.GetDone() || last.GetExitCode() != 0 {
		t.Errorf("Await() for the deletion of the old Pod = %v, want done with exit code 0", last)
	}

	last, _ = w.Await(&skeinv1.AwaitRequest{Object: ref, Gone: true, TimeoutMs: 50})
	if last.GetExitCode() == 0 {
		t.Error("an existing Pod was reported as deleted")
	}
}
