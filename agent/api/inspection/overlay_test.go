package inspection_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/scheduling"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// refusingNode quotes each request in its response. Only the overlay "intact" has no problem.
type refusingNode struct{}

func (refusingNode) CheckOverlay(_ context.Context, req *skeinv1.CheckOverlayRequest) (*skeinv1.CheckOverlayResponse, error) {
	return &skeinv1.CheckOverlayResponse{Refusal: fmt.Sprintf("%s %s %s", req.GetNamespace(), req.GetHostPaths(), req.GetVolumes())}, nil
}

func (refusingNode) OverlayProblem(_ context.Context, req *skeinv1.OverlayProblemRequest) (*skeinv1.OverlayProblemResponse, error) {
	return &skeinv1.OverlayProblemResponse{Problem: strings.TrimPrefix(req.GetId(), "intact"), NoRoom: req.GetId() == "full"}, nil
}

func TestCheckOverlay(t *testing.T) {
	p := newProject(t)
	p.LocalOverlays = refusingNode{}
	p.NodesFor = func(*corev1.PodSpec) []string { return []string{"n1"} }
	p.Cfg.Simulate = func([][]*corev1.Pod, []scheduling.Claim) ([]scheduling.Choice, error) {
		return []scheduling.Choice{{Node: "n1"}}, nil
	}

	pod := p.runPod("web-1", "n1")
	pod.Spec.Volumes = []corev1.Volume{
		{VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/data"}}},
		{VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/read-only"}}},
		{VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "added"}}},
	}
	workload := &appsv1.Deployment{Spec: appsv1.DeploymentSpec{Template: corev1.PodTemplateSpec{ObjectMeta: pod.ObjectMeta, Spec: pod.Spec}}}
	overlay := &release.Overlay{HostPaths: []string{"/data", "/on-another-node"}, Claims: []string{"added"}}

	got, err := p.CheckOverlay(t.Context(), "default", overlay, []object.Object{workload, workload})
	if want := "on node n1, default [/data] map[added:]"; got != want {
		t.Errorf("CheckOverlay = %q, %v; want %q", got, err, want)
	}

	workload.Spec.Template.Spec.HostUsers = new(false)
	got, err = p.CheckOverlay(t.Context(), "default", overlay, []object.Object{workload})
	if !strings.Contains(got, "web has a user namespace") {
		t.Errorf("with a user namespace, CheckOverlay = %q, %v", got, err)
	}
}

func TestOverlayProblem(t *testing.T) {
	p := newProject(t)
	p.LocalOverlays = refusingNode{}
	p.runPod("migrate-1", "n1", func(pod *corev1.Pod) { pod.Status.Phase = corev1.PodFailed })

	for id, want := range map[string]release.Cause{"intact": "", "full": release.CauseNoRoom, "lost": release.CauseInterrupted} {
		p.Put(&release.Closure{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: release.ProjectHistory, UID: "c"}, Overlay: &release.Overlay{ID: id},
		})

		problem, err := p.OverlayProblem(t.Context(), "default")
		var got release.Cause
		if problem != nil {
			got = problem.Cause
		}
		if got != want || err != nil {
			t.Errorf("%s: OverlayProblem = %v, %v; want the cause %q", id, problem, err, want)
		}
	}
}

func TestOnlyVotersExamineOverlays(t *testing.T) {
	w := apitest.New(t)
	peer := skeinv1connect.NewOverlayPeerServiceClient(w.Dial(w.Server.NodeHandler(), ""))
	for _, err := range []error{
		apitest.ErrorOf(peer.CheckOverlay(t.Context(), &skeinv1.CheckOverlayRequest{})),
		apitest.ErrorOf(peer.OverlayProblem(t.Context(), &skeinv1.OverlayProblemRequest{})),
	} {
		if connect.CodeOf(err) != connect.CodePermissionDenied {
			t.Errorf("got %v, want PermissionDenied", err)
		}
	}
}
