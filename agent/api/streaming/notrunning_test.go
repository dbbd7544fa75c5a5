package streaming_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/streaming"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// stoppedPods fails every exec because no container is running.
type stoppedPods struct{ backend.Pods }

func (stoppedPods) PodExec(context.Context, backend.ExecRequest) (int, error) {
	return 0, backend.NotFound{Err: errors.New("container does not run: not found")}
}

func TestExecReportsStateOfStoppedContainer(t *testing.T) {
	t.Parallel()
	exited := &corev1.ContainerStateTerminated{ExitCode: 3, Reason: "Error"}
	for name, c := range map[string]struct {
		status     corev1.ContainerStatus
		text, hint string
	}{
		"waiting to restart": {
			corev1.ContainerStatus{
				State:                corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}},
				LastTerminationState: corev1.ContainerState{Terminated: exited},
			},
			`container "c" of pod "web" is not running: it is waiting (CrashLoopBackOff) after it exited with code 3 (Error)`, "skein logs web -c c -p",
		},
		"exited": {
			corev1.ContainerStatus{State: corev1.ContainerState{Terminated: exited}},
			`container "c" of pod "web" is not running: it exited with code 3 (Error)`, "skein logs web -c c",
		},
		"it has not started": {
			corev1.ContainerStatus{State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ImagePullBackOff"}}},
			`container "c" of pod "web" is not running: it is waiting (ImagePullBackOff)`, "skein describe pod/web",
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := apitest.New(t)
			w.Server.Cfg.Pods = stoppedPods{}
			c.status.Name = "c"
			w.Put(&corev1.Pod{
				ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default", UID: "u"},
				Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "i"}}},
				Status:     corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{c.status}},
			})
			_, err := w.Exec(t.Context(), w.Root, "web").Receive()
			info := apitest.WantError(t, err, connect.CodeNotFound, backend.ExitFailed)
			if !strings.HasSuffix(err.Error(), c.text) || !strings.Contains(info.GetHint(), c.hint) {
				t.Errorf("got %v (%s)\nwant %s (%s)", err, info.GetHint(), c.text, c.hint)
			}
		})
	}
}

// execRecorder records the exec requests it receives.
type execRecorder struct {
	backend.Pods
	got chan backend.ExecRequest
}

func (a execRecorder) PodExec(_ context.Context, req backend.ExecRequest) (int, error) {
	a.got <- req
	return 0, nil
}

func TestExecIndexAndUser(t *testing.T) {
	w := apitest.New(t)
	pods := execRecorder{got: make(chan backend.ExecRequest, 1)}
	w.Server.Cfg.Pods = pods
	w.MustApply(apitest.WebManifest)
	row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindDeployment, Namespace: "default", Name: "web"})
	for _, name := range []string{"web-10", "web-2", "web-1"} {
		w.Put(&corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID("uid-" + name), OwnerReferences: []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "Deployment", Name: "web", UID: types.UID(row.UID), Controller: new(true)}}},
			Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "i"}}},
		})
	}
	for index, want := range map[int32]string{1: "uid-web-1", 2: "uid-web-2", 3: "uid-web-10", 4: "", -1: ""} {
		stream, err := w.Root.Exec(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		start := &skeinv1.ExecStart{Pod: &skeinv1.ObjectRef{Kind: "deploy", Name: "web"}, Command: []string{"id"}, User: "redis", Workdir: "/srv", Index: index}
		if err := stream.Send(&skeinv1.ExecRequest{Message: &skeinv1.ExecRequest_StartExactly{StartExactly: start}}); err != nil {
			t.Fatal(err)
		}
		_, err = stream.Receive()
		if want == "" {
			if err == nil || !strings.Contains(err.Error(), "which has 3") {
				t.Errorf("Exec() with index %d = %v, want an out-of-range error", index, err)
			}
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		if got := <-pods.got; got.UID != want || got.User != "redis" || got.Dir != "/srv" {
			t.Errorf("index %d: ran in %s as %q in %q; want %s as redis in /srv", index, got.UID, got.User, got.Dir, want)
		}
	}
}

// brokenStream is a stream to a node that disconnects after the first message.
type brokenStream struct{ sendErr error }

func (w brokenStream) Send(*skeinv1.ExecRequest) error { return w.sendErr }

func (brokenStream) Receive() (*skeinv1.ExecResponse, error) {
	return nil, connect.NewError(connect.CodeUnavailable, "unexpected EOF")
}

func (brokenStream) CloseSend() error { return nil }

func (brokenStream) Close() error { return nil }

// quietClient sends nothing.
type quietClient struct{}

func (quietClient) Receive() (*skeinv1.ExecRequest, error) { return nil, errors.New("gone") }

func (quietClient) Send(*skeinv1.ExecResponse) error { return nil }

func TestSpliceDistinguishesLostConnection(t *testing.T) {
	w := apitest.New(t)
	for name, c := range map[string]struct {
		sendErr error
		exit    int32
	}{"connection lost": {nil, backend.ExitLost}, "never connected": {errors.New("connection refused"), backend.ExitFailed}} {
		t.Run(name, func(t *testing.T) {
			var got *backend.Error
			if err := streaming.Splice(streaming.New(w.Backend), "n2", quietClient{}, brokenStream{c.sendErr}, &skeinv1.ExecRequest{}); !errors.As(err, &got) || got.Exit != c.exit {
				t.Errorf("got %v, want exit code %d", err, c.exit)
			}
		})
	}
}
