package streaming_test

import (
	"context"
	"errors"
	"io"
	"testing"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// partialLogs returns logs for the Pod with one UID and fails for all others.
type partialLogs struct {
	backend.Pods
	uid string
}

func (n partialLogs) PodLogs(_ context.Context, req *skeinv1.PodLogsRequest, send func(*skeinv1.LogsResponse) error) error {
	if req.GetUid() != n.uid {
		return errors.New("the node does not answer")
	}
	return send(&skeinv1.LogsResponse{Pod: req.GetPod(), Line: []byte("hello")})
}

func TestLogsFailIfNoneAreReadable(t *testing.T) {
	w := apitest.New(t)
	for _, name := range []string{"a", "b"} {
		w.Put(&corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name), Labels: map[string]string{"app": "web"}},
			Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "i"}}},
		})
	}
	for name, c := range map[string]struct {
		uid  string
		fail bool
	}{"none readable": {"", true}, "one readable": {"a", false}} {
		t.Run(name, func(t *testing.T) {
			w.Server.Cfg.Pods = partialLogs{uid: c.uid}
			stream, err := w.Root.Logs(t.Context(), &skeinv1.LogsRequest{LabelSelector: "app=web"})
			for err == nil {
				_, err = stream.Receive()
			}
			if !c.fail {
				if !errors.Is(err, io.EOF) {
					t.Errorf("got %v, want EOF", err)
				}
				return
			}
			apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitFailed)
		})
	}
}
