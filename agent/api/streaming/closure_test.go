package streaming_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// closedProject has the Pod web-1 behind the Service web.
func closedProject(t *testing.T) *apitest.World {
	t.Helper()
	w := apitest.New(t)
	w.RunPod("foreign")
	w.Server.Cfg.Pods = oneLinePods{}
	w.MustApply("{apiVersion: v1, kind: Service, metadata: {name: web, labels: {app.kubernetes.io/part-of: default}}, spec: {selector: {app: web}, ports: [{port: 80}]}}")

	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web-1", UID: "web-1", Labels: map[string]string{release.LabelProject: "default", "app": "web"}},
		Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "i"}}},
	}
	object.Default(pod)
	w.Put(pod)
	w.PutTrial("default", &release.Trial{Phase: release.TrialStarting, Claims: []string{"data"}})
	return w
}

func TestClosedProjectRefusesAccess(t *testing.T) {
	w := closedProject(t)
	ctx := t.Context()
	inside := skeinv1connect.NewInsideServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	ref := &skeinv1.ObjectRef{Kind: "pod", Name: "web-1"}
	pod, podErr := w.Backend.SelectPod(ref)
	copyIn, copyErr := inside.CopyIn(ctx)
	if err := errors.Join(podErr, copyErr); err != nil {
		t.Fatal(err)
	}
	_ = copyIn.Send(&skeinv1.CopyInRequest{Start: &skeinv1.CopyInStart{Pod: ref, Path: "/"}}) // the response has the error
	create := func(meta, spec string) error {
		return apitest.ErrorOf(w.Apply("{apiVersion: v1, kind: Pod, metadata: {name: new, " + meta + "}, spec: {containers: [{name: c, image: i}], " + spec + "}}"))
	}
	const mount = "volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]"

	for name, err := range map[string]error{
		"exec":         apitest.ErrorOf(w.Exec(ctx, w.Root, "web-1").Receive()),
		"attach":       w.Server.RelayAttach(ctx, pod, &skeinv1.AttachRequest{}, nil), // both APIs call the relays
		"port-forward": w.Server.RelayPort(ctx, pod, &skeinv1.PortForwardRequest{}, nil),
		"copy in":      apitest.ErrorOf(copyIn.CloseAndReceive()),
		"copy out":     apitest.FirstError(inside.CopyOut(ctx, &skeinv1.CopyOutRequest{Pod: ref, Path: "/"})),
		"debug":        apitest.ErrorOf(inside.Debug(ctx, &skeinv1.DebugRequest{Pod: ref, Image: "tools"})),
		"run":          create("labels: {app.kubernetes.io/part-of: default}", ""),
		"pinned Pod":   create("", "nodeName: n1, "+mount),
	} {
		if !strings.Contains(fmt.Sprint(err), "project default is in the trial of a release") {
			t.Errorf("%s: got %v, want a refusal because of the trial", name, err)
		}
	}
	w.Kube("").Do(http.MethodGet, "/api/v1/namespaces/default/pods/web-1:80/proxy/", "").Want(http.StatusServiceUnavailable, "trial")

	if err := errors.Join(create("", mount), apitest.ErrorOf(w.Exec(ctx, w.Root, "foreign").Receive())); err != nil {
		t.Errorf("a Pod outside the project: %v", err)
	}
}

type oneLinePods struct{}

func (oneLinePods) PodExec(_ context.Context, req backend.ExecRequest) (int, error) {
	_, err := fmt.Fprint(req.Stdout, "hello")
	return 0, err
}

func (oneLinePods) PodLogs(_ context.Context, _ *skeinv1.PodLogsRequest, send func(*skeinv1.LogsResponse) error) error {
	return send(&skeinv1.LogsResponse{Line: []byte("migrating")})
}

func TestClosedProjectHasLogs(t *testing.T) {
	w := closedProject(t)
	stream, err := w.Root.Logs(t.Context(), &skeinv1.LogsRequest{Objects: []*skeinv1.ObjectRef{{Kind: "pod", Name: "web-1"}}, TailLines: -1})
	if err != nil {
		t.Fatal(err)
	}
	if m, err := stream.Receive(); string(m.GetLine()) != "migrating" {
		t.Errorf("got %v, %v, want the log", m, err)
	}
}

func TestExecInServiceWaitsForTrial(t *testing.T) {
	w := closedProject(t)
	stream, err := w.Root.Exec(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	start := &skeinv1.ExecStart{Pod: &skeinv1.ObjectRef{Kind: "service", Name: "web"}, Command: []string{"true"}, Stdin: true}
	if err := stream.Send(&skeinv1.ExecRequest{Message: &skeinv1.ExecRequest_Start{Start: start}}); err != nil {
		t.Fatal(err)
	}
	if m, err := stream.Receive(); !strings.Contains(string(m.GetStderr()), "waiting, because project default") {
		t.Fatalf("got %v, %v, want the reason for the wait", m, err)
	}

	w.PutTrial("default", nil)
	if m, err := stream.Receive(); string(m.GetStdout()) != "hello" {
		t.Errorf("got %v, %v after the trial, want the command's output", m, err)
	}
}

func TestWritesDuringTrialGetConflict(t *testing.T) {
	w := closedProject(t)
	const hint = "skein rollout abort -n default"
	w.Kube("").Do(http.MethodDelete, "/api/v1/namespaces/default/services/web", "").Want(http.StatusConflict, hint)

	const status = `{"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": {"ports": [{"port": 80}]},
		"status": {"conditions": [{"type": "Ready", "status": "True", "reason": "Edited", "lastTransitionTime": "2026-01-01T00:00:00Z"}]}}`
	w.Kube("").Do(http.MethodPut, "/api/v1/namespaces/default/services/web/status", status).Want(http.StatusConflict, hint)

	w.Put(&corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "data", UID: "data"}})
	files := skeinv1connect.NewReleaseFileServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	_, err := files.WriteFiles(t.Context(), &skeinv1.WriteFilesRequest{Claim: "data"})
	if !strings.Contains(fmt.Sprint(err), "is in the trial of a release") {
		t.Errorf("a write of local files returned %v, want a refusal because of the trial", err)
	}
}
