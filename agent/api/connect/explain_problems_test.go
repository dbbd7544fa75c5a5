package connect_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

type fixedUsage struct {
	backend.Containers
	usage *skeinv1.ContainerUsage
}

func (f fixedUsage) Usage(context.Context) ([]*skeinv1.ContainerUsage, error) {
	return []*skeinv1.ContainerUsage{f.usage}, nil
}

func TestExplainReportsThrottling(t *testing.T) {
	w := apitest.New(t)
	putPod(w, "web", 80, true, func(p *corev1.Pod) {
		p.Spec.Containers[0].Resources.Limits = corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("100m")}
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "c", Ready: true, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}}
	})
	for name, tt := range map[string]struct {
		milli, permille int64
		want            bool
	}{"at its limit": {100, 1000, true}, "rarely throttled": {80, 50, false}, "one short burst": {2, 1000, false}} {
		w.Server.Cfg.Containers = fixedUsage{usage: &skeinv1.ContainerUsage{PodUid: "u-web", Container: "c", CpuMilli: tt.milli, ThrottledPermille: tt.permille}}
		text, err := w.Explain("pod", "web")
		if err != nil || strings.Contains(text, "is throttled by its CPU limit") != tt.want {
			t.Errorf("%s: got %v and\n%s\nwant throttled = %v", name, err, text, tt.want)
		}
	}
}

func TestExplainReportsCurrentControllerFailure(t *testing.T) {
	p := apitest.NewRollout(t)
	for _, step := range []struct {
		reason string
		age    time.Duration
		want   bool
	}{
		{core.ReasonReconcileFailed, time.Hour, false},
		{core.ReasonReconcileFailed, 20 * time.Second, true},
		{core.ReasonReconcileRecovered, 10 * time.Second, false},
	} {
		name := "web." + step.age.String()
		p.Put(&corev1.Event{
			ObjectMeta:     metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name)},
			InvolvedObject: corev1.ObjectReference{Kind: object.KindDeployment, Namespace: "default", Name: "web", UID: p.Web.UID},
			Reason:         step.reason, Message: "too many bytes", LastTimestamp: metav1.NewTime(p.Server.Cfg.Now().Add(-step.age)),
		})
		text, err := p.Explain("deploy", "web")
		if err != nil || strings.Contains(text, "too many bytes") != step.want || strings.Contains(text, "No problems found") == step.want {
			t.Errorf("explain after %+v: error %v; want the failure reported only while it is current:\n%s", step, err, text)
		}
	}
}

func TestWideTableShowsRunningImageAfterRollback(t *testing.T) {
	p := apitest.NewRollout(t)
	p.RollBack(object.ReasonRolledBack)
	got, err := p.Root.Get(t.Context(), &skeinv1.GetRequest{Kind: "deploy", Format: skeinv1.Format_FORMAT_WIDE})
	if err != nil {
		t.Fatal(err)
	}
	table := got.GetTable()
	if image := table.GetRows()[0].GetCells()[slices.Index(table.GetColumns(), "IMAGES")]; image != "web:2" {
		t.Errorf("IMAGES is %q, want web:2", image)
	}
}
