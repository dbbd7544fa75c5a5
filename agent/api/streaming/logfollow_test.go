package streaming_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A logRead is the answer to one request for a container's log. Line i has the time i+1.
type logRead struct {
	lines []string
	err   error
}

// scriptedLogs answers each request that follows a log with the next logRead.
type scriptedLogs struct {
	backend.Pods
	reads chan logRead
}

func (n scriptedLogs) PodLogs(ctx context.Context, req *skeinv1.PodLogsRequest, send func(*skeinv1.LogsResponse) error) error {
	if !req.GetFollow() {
		return nil
	}

	select {
	case <-ctx.Done():
		return ctx.Err()
	case read := <-n.reads:
		for i, text := range read.lines {
			if err := send(&skeinv1.LogsResponse{Pod: req.GetPod(), Container: req.GetContainer(), TimeUnixNano: int64(i + 1), Line: []byte(text)}); err != nil {
				return err
			}
		}
		return read.err
	}
}

// A followedWorkload is the workload "app", whose logs a client follows.
type followedWorkload struct {
	*apitest.World
	owner object.Object
	reads chan logRead
}

const appTemplate = `template: {metadata: {labels: {app: app}}, spec: {containers: [{name: c, image: i}], restartPolicy: `

func newFollowedWorkload(t *testing.T, kind string) *followedWorkload {
	w := &followedWorkload{World: apitest.New(t), reads: make(chan logRead, 10)}
	w.Server.Cfg.Pods = scriptedLogs{reads: w.reads}
	w.MustApply(map[string]string{
		object.KindDeployment: `{apiVersion: apps/v1, kind: Deployment, metadata: {name: app}, spec: {selector: {matchLabels: {app: app}}, ` + appTemplate + `Always}}}}`,
		object.KindJob:        `{apiVersion: batch/v1, kind: Job, metadata: {name: app}, spec: {` + appTemplate + `Never}}}}`,
	}[kind])

	row, _ := w.Consensus.Store().Get(state.Key{Kind: kind, Namespace: "default", Name: "app"})
	owner, err := object.DecodeAny(row)
	if err != nil {
		t.Fatal(err)
	}
	w.owner = owner
	return w
}

func (w *followedWorkload) runPod(name string) *corev1.Pod {
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Name: name, Namespace: "default", UID: types.UID(name), Labels: map[string]string{"app": "app"},
			OwnerReferences: []metav1.OwnerReference{object.ControllerRef(w.owner)},
		},
		Spec:   corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "i"}}},
		Status: corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{Name: "c", State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}}},
	}
	w.Put(pod)
	return pod
}

func (w *followedWorkload) remove(obj object.Object) {
	w.T.Helper()
	if _, err := w.Consensus.Commit(w.T.Context(), &logv1.Txn{Ops: []*logv1.Op{object.Delete(object.KeyOf(obj), object.AnyVersion)}}); err != nil {
		w.T.Fatal(err)
	}
}

// follow starts a call. The result checks that the next line or notice has a prefix, or is "EOF".
func (w *followedWorkload) follow(req *skeinv1.LogsRequest) (want func(prefix string)) {
	ctx, cancel := context.WithTimeout(w.T.Context(), time.Minute)
	w.T.Cleanup(cancel)
	req.Follow = true
	req.TailLines = -1
	stream, err := w.Root.Logs(ctx, req)
	if err != nil {
		w.T.Fatal(err)
	}

	return func(prefix string) {
		w.T.Helper()
		msg, err := stream.Receive()
		got := string(msg.GetLine()) + msg.GetNotice()
		if errors.Is(err, io.EOF) {
			got = "EOF"
		} else if err != nil {
			w.T.Fatalf("got %v, want %q", err, prefix)
		}
		if !strings.HasPrefix(got, prefix) {
			w.T.Fatalf("got %q, want %q", got, prefix)
		}
	}
}

func named(kind, name string) *skeinv1.LogsRequest {
	return &skeinv1.LogsRequest{Objects: []*skeinv1.ObjectRef{{Kind: kind, Name: name}}}
}

func TestLogOfAWorkloadOutlastsItsPods(t *testing.T) {
	filtered := named("deployment", "app")
	filtered.Grep = "Pod"
	for name, req := range map[string]*skeinv1.LogsRequest{"name": named("deployment", "app"), "selector": {LabelSelector: "app=app"}, "filter": filtered} {
		t.Run(name, func(t *testing.T) {
			w := newFollowedWorkload(t, object.KindDeployment)
			first := w.runPod("first")
			w.reads <- logRead{lines: []string{"first Pod"}}
			want := w.follow(req)
			want("first Pod")

			w.remove(first)
			want("waiting for a Pod to start")
			w.reads <- logRead{lines: []string{"second Pod"}}
			w.runPod("second")
			want("second Pod")

			w.remove(w.owner)
			want("EOF")
		})
	}
}

func TestLogOfAWorkloadOutlastsItsNode(t *testing.T) {
	w := newFollowedWorkload(t, object.KindDeployment)
	first := w.runPod("first")
	lost := errors.New("the node does not answer")
	w.reads <- logRead{lines: []string{"one"}, err: lost}
	want := w.follow(named("deployment", "app"))
	want("one")
	want("cannot read the logs of pod first")

	// The agent has only restarted, and repeats the line.
	w.reads <- logRead{lines: []string{"one", "two"}, err: lost}
	want("two")
	want("cannot read the logs of pod first")

	w.remove(first)
	w.reads <- logRead{lines: []string{"replacement"}}
	w.runPod("second")
	want("replacement")
}

func TestLogOfAPodOrAJobEnds(t *testing.T) {
	for kind, name := range map[string]string{"pod": "only", "job": "app"} {
		t.Run(kind, func(t *testing.T) {
			w := newFollowedWorkload(t, object.KindJob)
			w.runPod("only")
			w.reads <- logRead{lines: []string{"done"}}
			want := w.follow(named(kind, name))
			want("done")

			job := w.owner.(*batchv1.Job).DeepCopy()
			job.Status.Conditions = []batchv1.JobCondition{{Type: batchv1.JobComplete, Status: corev1.ConditionTrue}}
			w.Put(job)
			want("EOF")
		})
	}
}
