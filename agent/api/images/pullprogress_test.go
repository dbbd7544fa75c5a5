package images_test

import (
	"errors"
	"sync"
	"testing"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/images"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// fakePulls is the list of pulls that a node reports.
type fakePulls struct {
	mu      sync.Mutex
	list    []*skeinv1.ImagePull
	changed chan struct{}
	calls   int
}

func (a *fakePulls) pulls() ([]*skeinv1.ImagePull, <-chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.calls++
	return a.list, a.changed
}

func (a *fakePulls) set(list ...*skeinv1.ImagePull) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.list = list
	close(a.changed)
	a.changed = make(chan struct{})
}

// An Await reports the pulls of its own Pod and no others.
func TestAwaitReportsPullProgress(t *testing.T) {
	w := apitest.New(t)
	node := &fakePulls{changed: make(chan struct{})}
	w.Server.Cfg.Pulls = node.pulls
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "p", Namespace: "default", UID: "u1"},
		Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "web:1"}}},
		Status:     corev1.PodStatus{Phase: corev1.PodPending},
	}
	w.Put(pod)
	node.set(&skeinv1.ImagePull{Image: "web:1", Pods: []string{"u1"}, Layers: 2}, &skeinv1.ImagePull{Image: "secret:1", Pods: []string{"u2"}})
	stream, err := w.Root.Await(t.Context(), &skeinv1.AwaitRequest{Object: &skeinv1.ObjectRef{Kind: "pod", Name: "p"}, TimeoutMs: 60_000})
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	next := func() *skeinv1.AwaitResponse {
		t.Helper()
		for {
			msg, err := stream.Receive()
			if err != nil {
				t.Fatal(err)
			}
			if len(msg.GetPulls()) > 0 || msg.GetDone() {
				return msg
			}
		}
	}
	if got := next().GetPulls(); len(got) != 1 || got[0].GetImage() != "web:1" || got[0].GetNode() != "n1" || got[0].GetDone() || len(got[0].GetPods()) > 0 {
		t.Fatalf("got pulls %v, want web:1 on n1", got)
	}
	node.set(&skeinv1.ImagePull{Image: "web:1", Pods: []string{"u1"}, Layers: 2, LayersDone: 2, Done: true})
	if got := next().GetPulls(); len(got) != 1 || !got[0].GetDone() {
		t.Fatalf("got pulls %v, want web:1 done", got)
	}
	pod.Status.Phase = corev1.PodRunning
	pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	w.Put(pod)
	for msg := next(); !msg.GetDone(); msg = next() {
	}
}

// Nodes are not asked for pulls if no Pod is waiting for one.
func TestAwaitReadyPodQueriesNoNode(t *testing.T) {
	w := apitest.New(t)
	node := &fakePulls{changed: make(chan struct{})}
	w.Server.Cfg.Pulls = node.pulls
	w.Put(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "p", Namespace: "default", UID: "u1"},
		Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "web:1"}}},
		Status: corev1.PodStatus{Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{
			{Type: corev1.PodReady, Status: corev1.ConditionTrue},
		}},
	})
	w.Await(&skeinv1.AwaitRequest{Object: &skeinv1.ObjectRef{Kind: "pod", Name: "p"}})
	if node.calls != 0 {
		t.Errorf("pulls were requested %d times, want 0", node.calls)
	}
}

func TestFollowPullsRequiresVoter(t *testing.T) {
	w := apitest.New(t)
	w.Server.Cfg.Pulls = (&fakePulls{changed: make(chan struct{})}).pulls
	err := (&images.LayerHandler{Server: images.New(w.Backend)}).FollowPulls(t.Context(), &skeinv1.FollowPullsRequest{}, skeinv1connect.LayerServiceFollowPullsServerStream{})
	var r *backend.Error
	if !errors.As(err, &r) || r.Code != connect.CodePermissionDenied || r.Exit != backend.ExitDenied {
		t.Errorf("non-voter: got %v, want permission denied", err)
	}
	methods := skeinv1.File_skein_v1_layer_proto.Services().Get(0).Methods()
	for i := range methods.Len() {
		if name := methods.Get(i).Name(); name != "FollowPulls" {
			t.Errorf("%s is not covered by this test", name)
		}
	}
}
