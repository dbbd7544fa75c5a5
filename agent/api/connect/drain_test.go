package connect_test

import (
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// putWebPod puts a Pod of the Deployment web on node n2.
func putWebPod(w *apitest.World, name string, change func(*corev1.Pod)) *corev1.Pod {
	w.T.Helper()
	if _, ok := w.Consensus.Store().Get(state.Key{Kind: object.KindNode, Name: "n2"}); !ok {
		w.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2", UID: "n2"}})
		one := int32(1)
		w.Put(&appsv1.Deployment{
			ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default", UID: "d"},
			Spec:       appsv1.DeploymentSpec{Replicas: &one}, Status: appsv1.DeploymentStatus{AvailableReplicas: 1},
		})
	}
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID("u-" + name), Labels: map[string]string{object.LabelTemplateHash: "hash"}}}
	p.OwnerReferences = []metav1.OwnerReference{{Kind: object.KindRevision, Name: "web-hash", UID: "r", Controller: new(true)}}
	p.Spec = corev1.PodSpec{NodeName: "n2", Containers: []corev1.Container{{Name: "c", Image: "i"}}}
	p.Status.Phase = corev1.PodRunning
	if change != nil {
		change(p)
	}
	w.Put(p)
	return p
}

func evictedFor(block core.EvictionBlock) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		c := corev1.PodCondition{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: object.ReasonDrain, Message: "node n2 is drained"}
		p.Status.Conditions = []corev1.PodCondition{c}
		if block.Reason != "" {
			core.SetEvictionBlock(p, block)
		}
	}
}

func nodeNamed(w *apitest.World, name string) *corev1.Node {
	w.T.Helper()
	n, ok := w.Backend.Node(name)
	if !ok {
		w.T.Fatalf("node %s not found", name)
	}
	return n
}

// runDrain follows a drain to its end. It calls onProgress once, after the first summary.
func runDrain(w *apitest.World, req *skeinv1.DrainRequest, onProgress func()) (*skeinv1.AwaitResponse, string, error) {
	w.T.Helper()
	stream, err := w.Root.Drain(w.T.Context(), req)
	if err != nil {
		return nil, "", err
	}
	defer func() { _ = stream.Close() }()
	var output strings.Builder
	for {
		message, err := stream.Receive()
		if err != nil {
			return nil, output.String(), err
		}
		output.WriteString(message.GetLine() + "\n")
		if message.GetDone() {
			return message, output.String(), nil
		}
		if onProgress != nil && message.GetSummary() != "" {
			onProgress()
			onProgress = nil
		}
	}
}

func TestDrain(t *testing.T) {
	w := apitest.New(t)
	pod := putWebPod(w, "web-1", nil)
	last, output, err := runDrain(w, &skeinv1.DrainRequest{Node: "n2", TimeoutMs: 60_000}, func() {
		n := nodeNamed(w, "n2")
		if l, err := core.DrainRequestOf(n); err != nil || l == nil || l.Reason != object.ReasonDrain || !n.Spec.Unschedulable || time.Until(l.Until) < 50*time.Second {
			t.Errorf("node annotations during the drain = %v, want a drain request with a deadline, on a cordoned node", n.Annotations)
		}
		pod.Spec.NodeName = "n1"
		w.Put(pod)
	})
	if err != nil || last.GetExitCode() != 0 || !strings.Contains(output, "pod/web-1 evicted") {
		t.Errorf("Drain() = %v, %v; want exit code 0 and the eviction of web-1 in the output:\n%s", last, err, output)
	}
	if n := nodeNamed(w, "n2"); n.Annotations[object.AnnotationDrain] != "" || !n.Spec.Unschedulable {
		t.Errorf("after the drain: annotations %v, cordoned %t; want no drain request and a cordoned node", n.Annotations, n.Spec.Unschedulable)
	}
}

func TestDrainIgnoresDaemonSetPods(t *testing.T) {
	w := apitest.New(t)
	putWebPod(w, "logs-1", func(p *corev1.Pod) {
		p.OwnerReferences = []metav1.OwnerReference{{Kind: object.KindDaemonSet, Name: "logs", UID: "ds", Controller: new(true)}}
	})
	last, _, err := runDrain(w, &skeinv1.DrainRequest{Node: "n2", TimeoutMs: 60_000}, nil)
	if want := "node/n2 is empty except for 1 Pod managed by DaemonSets"; err != nil || last.GetSummary() != want {
		t.Errorf("got summary %q, %v; want %q", last.GetSummary(), err, want)
	}
}

func TestDrainReportsBlockers(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		timeout int64
		change  func(*corev1.Pod)
		exit    int32
		wantErr string
	}{
		"not blocked":         {50, evictedFor(core.EvictionBlock{}), backend.ExitPending, "1 of 1 Pod still on n2 after"},
		"blocked by a budget": {50, evictedFor(core.BlockByBudgets([]string{"web"}, false)), backend.ExitPending, "pod/web-1 cannot move: the disruption budget web does not allow its eviction"},
		"blocked permanently": {60_000, evictedFor(core.BlockByBudgets([]string{"web"}, true)), backend.ExitUnsafe, "it can never leave: the disruption budget web does not allow its eviction"},
	} {
		t.Run(name, func(t *testing.T) {
			w := apitest.New(t)
			putWebPod(w, "web-1", tt.change)
			last, _, err := runDrain(w, &skeinv1.DrainRequest{Node: "n2", TimeoutMs: tt.timeout}, nil)
			if err != nil || last.GetExitCode() != tt.exit || !strings.Contains(last.GetError(), tt.wantErr) {
				t.Errorf("got %v, %v, want exit code %d and %q", last, err, tt.exit, tt.wantErr)
			}
			if n := nodeNamed(w, "n2"); n.Annotations[object.AnnotationDrain] != "" || !n.Spec.Unschedulable {
				t.Errorf("after the drain: annotations %v, cordoned %t; want no drain request and a cordoned node", n.Annotations, n.Spec.Unschedulable)
			}
		})
	}
}

func TestDrainReportsUnschedulableReplacement(t *testing.T) {
	w := apitest.New(t)
	putWebPod(w, "web-1", evictedFor(core.EvictionBlock{}))
	putWebPod(w, "web-2", func(p *corev1.Pod) {
		p.Spec.NodeName = ""
		p.Status = corev1.PodStatus{Phase: corev1.PodPending, Conditions: []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Message: "memory: 2"}}}
	})
	last, _, err := runDrain(w, &skeinv1.DrainRequest{Node: "n2", TimeoutMs: 50}, nil)
	if want := "its replacement cannot be scheduled: memory: 2"; err != nil || last.GetExitCode() != backend.ExitPending || !strings.Contains(last.GetError(), want) {
		t.Errorf("got %v, %v, want %q", last, err, want)
	}
}

func TestUncordonEndsDrain(t *testing.T) {
	w := apitest.New(t)
	putWebPod(w, "web-1", evictedFor(core.EvictionBlock{}))
	last, _, err := runDrain(w, &skeinv1.DrainRequest{Node: "n2", TimeoutMs: 60_000}, func() {
		n := nodeNamed(w, "n2")
		n.Spec.Unschedulable = false
		w.Put(n)
	})
	if err != nil || last.GetExitCode() != backend.ExitFailed || !strings.Contains(last.GetError(), "was uncordoned during the drain") {
		t.Errorf("Drain() = %v, %v; want exit code 1 and an error about the uncordon", last, err)
	}
}

func TestDrainUnmanagedPodsRequiresForce(t *testing.T) {
	w := apitest.New(t)
	pod := putWebPod(w, "lonely", func(p *corev1.Pod) { p.OwnerReferences = nil })
	_, _, err := runDrain(w, &skeinv1.DrainRequest{Node: "n2", TimeoutMs: 60_000}, nil)
	apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitUnsafe)
	if n := nodeNamed(w, "n2"); n.Spec.Unschedulable || n.Annotations[object.AnnotationDrain] != "" {
		t.Error("a rejected drain modified the node")
	}
	last, _, err := runDrain(w, &skeinv1.DrainRequest{Node: "n2", TimeoutMs: 60_000, Force: true}, func() {
		if l, err := core.DrainRequestOf(nodeNamed(w, "n2")); err != nil || !l.Force {
			t.Errorf("drain request = %v, %v; want one with Force set", l, err)
		}
		pod.Status.Phase = corev1.PodSucceeded // finished Pods may stay, so that their result can be read
		w.Put(pod)
	})
	if err != nil || last.GetExitCode() != 0 {
		t.Errorf("forced Drain() = %v, %v; want exit code 0", last, err)
	}
}
