package inspection_test

import (
	"context"
	"fmt"
	"io"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/inspection"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// An activeNode reports a second of CPU for each Pod, and in a Closure one attempt of the service ended.
type activeNode string

func (n activeNode) ProjectActivity(_ context.Context, req *skeinv1.ProjectActivityRequest) (*skeinv1.ProjectActivityResponse, error) {
	if n == "down" {
		return nil, io.EOF
	}

	services := map[string]*skeinv1.ProjectServiceActivity{}
	for _, service := range req.GetPods() {
		services[service] = &skeinv1.ProjectServiceActivity{CpuNs: 1e9, Served: []int32{80}}
	}
	if req.GetClosureUid() != "" && req.GetClosureVersion() > 0 {
		services["ended"] = &skeinv1.ProjectServiceActivity{Blocked: map[string]int64{"example.com": 1}}
	}
	return &skeinv1.ProjectActivityResponse{Services: services}, nil
}

var closedAt = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func newActiveProject(t *testing.T) *project {
	p := newProject(t)
	p.LocalActivity = activeNode("n1")
	p.SetActivityDial(func(name string) inspection.ActivityNode { return activeNode(name) })
	return p
}

func (p *project) putClosure() {
	meta := metav1.ObjectMeta{Namespace: "default", Name: release.ProjectHistory, UID: "closure", CreationTimestamp: metav1.NewTime(closedAt)}
	p.Put(&release.Closure{ObjectMeta: meta, Stage: release.StageClosed})
}

func TestActivitySumsTheNodes(t *testing.T) {
	p := newActiveProject(t)
	p.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n3", UID: "n3"}})
	p.runPod("web-1", "n1")
	p.runPod("web-2", "n2")
	p.runPod("job-1", "n2", func(pod *corev1.Pod) { pod.OwnerReferences[0] = object.ControllerRef(&batchv1.Job{}) })

	want := release.ProjectActivity{Services: map[string]release.ServiceActivity{
		"web": {CPU: 2 * time.Second, Served: []int32{80}},
		"job": {CPU: time.Second, Served: []int32{80}},
	}}
	check := func() {
		t.Helper()
		got, err := p.Activity(t.Context(), "default")
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("Activity: %v (-want +got):\n%s", err, diff)
		}
	}
	check()

	p.putClosure()
	want.Services["ended"] = release.ServiceActivity{Blocked: map[string]int64{"example.com": 3}}
	check()
}

func TestActivityWithANodeDown(t *testing.T) {
	for name, tt := range map[string]struct {
		hasPod bool
		lostAt time.Time
		want   string // Partial and the error
	}{
		"with a Pod":            {hasPod: true, want: "false node down is not responding"},
		"without a Pod":         {want: "true <nil>"},
		"lost during the trial": {hasPod: true, lostAt: closedAt.Add(time.Minute), want: "true <nil>"},
		"lost before the trial": {lostAt: closedAt.Add(-time.Minute), want: "false <nil>"},
	} {
		t.Run(name, func(t *testing.T) {
			p := newActiveProject(t)
			p.putClosure()
			node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "down", UID: "down"}}
			if !tt.lostAt.IsZero() {
				node.Status.Conditions = []corev1.NodeCondition{
					{Type: corev1.NodeReady, Status: corev1.ConditionUnknown, Reason: object.ReasonNodeLost, LastTransitionTime: metav1.NewTime(tt.lostAt)},
				}
			}
			p.Put(node)
			if tt.hasPod {
				p.runPod("web-1", "down")
			}

			activity, err := p.Activity(t.Context(), "default")
			if got := fmt.Sprint(activity.Partial, err); got != tt.want {
				t.Errorf("got %s, want %s", got, tt.want)
			}
		})
	}
}

func TestOnlyVotersReadActivity(t *testing.T) {
	w := apitest.New(t)
	peer := skeinv1connect.NewProjectActivityPeerServiceClient(w.Dial(w.Server.NodeHandler(), ""))
	_, err := peer.ProjectActivity(t.Context(), &skeinv1.ProjectActivityRequest{})
	if connect.CodeOf(err) != connect.CodePermissionDenied {
		t.Errorf("got %v, want PermissionDenied", err)
	}
}
