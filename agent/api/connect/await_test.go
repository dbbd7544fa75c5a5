package connect_test

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/diagnose"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Await uses the Progress function of the object's kind. A Revision stands in for any kind that
// owns Pods.
func TestAwaitUsesKindProgress(t *testing.T) {
	w := apitest.New(t)
	owner := &object.Revision{ObjectMeta: metav1.ObjectMeta{Name: "db", Namespace: "default", UID: "u1"}}
	w.Put(owner)
	for i := range 2 {
		putPod(w, fmt.Sprint("db-", i), 80, i == 0, func(p *corev1.Pod) { p.OwnerReferences = []metav1.OwnerReference{object.ControllerRef(owner)} })
	}
	k := *object.KindsByName[object.KindRevision]
	k.Progress = func(_ object.Object, pods []*corev1.Pod) kind.Progress {
		ready := 0
		for _, p := range pods {
			if core.PodReady(p) {
				ready++
			}
		}
		return kind.Progress{Summary: fmt.Sprintf("%d of %d ready", ready, len(pods)), Done: ready == len(pods)}
	}
	dg := w.Server.Diagnoser
	progress := func() diagnose.Progress {
		t.Helper()
		s, err := dg.ProgressOf(k, &skeinv1.ObjectRef{Kind: "revision", Namespace: "default", Name: "db"}, &skeinv1.AwaitRequest{})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	if s := progress(); s.Summary != "1 of 2 ready" || s.Done || len(s.Lines) == 0 {
		t.Errorf("progress with one Pod not ready = %+v, want 1 of 2 ready, not done, with progress lines", s)
	}
	putPod(w, "db-1", 80, true, func(p *corev1.Pod) { p.OwnerReferences = []metav1.OwnerReference{object.ControllerRef(owner)} })
	if s := progress(); s.Summary != "2 of 2 ready" || !s.Done {
		t.Errorf("progress with both Pods ready = %+v, want 2 of 2 ready and done", s)
	}
	k.Progress = func(object.Object, []*corev1.Pod) kind.Progress { return kind.Progress{Failure: "it gave up"} }
	var sent []*skeinv1.AwaitResponse
	reporter := &diagnose.Reporter{Seen: map[string]bool{}, Send: func(r *skeinv1.AwaitResponse) error { sent = append(sent, r); return nil }}
	if err := reporter.Report(progress()); err != nil {
		t.Fatal(err)
	}
	if last := sent[len(sent)-1]; !last.GetDone() || last.GetExitCode() != backend.ExitFailed || last.GetError() != "revision/db failed: it gave up" {
		t.Errorf("last response after a failure = %v, want done with exit code 1 and the reason", last)
	}
	k.Progress = func(object.Object, []*corev1.Pod) kind.Progress {
		return kind.Progress{Failure: "it went back", RolledBack: true}
	}
	if err := reporter.Report(progress()); err != nil {
		t.Fatal(err)
	}
	if last := sent[len(sent)-1]; last.GetExitCode() != 4 {
		t.Errorf("rollback: got %v, want exit code 4", last)
	}
}
