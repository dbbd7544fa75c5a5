package node

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// withResources sets the requests and limits of the first container, and increments the generation.
func withResources(cpu, memory string) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		list := corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpu), corev1.ResourceMemory: resource.MustParse(memory)}
		p.Spec.Containers[0].Resources = corev1.ResourceRequirements{Requests: list, Limits: list}
		p.Generation++
	}
}

func (w *world) resize(cpu, memory string) {
	pod := w.get("web")
	withResources(cpu, memory)(pod)
	w.putObject(pod)
	advance(5 * time.Second)
}

// wantResources checks the running attempt of the Pod "web", the CPU and memory that it has in the
// driver and in the status, and the Pod's resize conditions as TYPE:REASON.
func (w *world) wantResources(attempt int, cpu, memory string, conditions ...string) {
	w.t.Helper()
	running := w.running("web")
	pod := w.get("web")
	c, m := resource.MustParse(cpu), resource.MustParse(memory)
	want := container.Allocation{CPUMilli: c.MilliValue(), CPUShares: c.MilliValue(), MemoryBytes: m.Value(), MemoryRequest: m.Value()}
	if len(running) != 1 || running[0].ID.Attempt != attempt || running[0].Allocation != want {
		w.t.Errorf("running = %+v, want attempt %d with %+v", running, attempt, want)
	}
	if got := pod.Status.ContainerStatuses[0].Resources; got == nil || !got.Limits.Cpu().Equal(c) || !got.Requests.Memory().Equal(m) {
		w.t.Errorf("status.resources = %v, want %s and %s", got, cpu, memory)
	}
	var got []string
	for _, c := range pod.Status.Conditions {
		if core.IsResizeCondition(c.Type) {
			got = append(got, string(c.Type)+":"+c.Reason)
		}
	}
	if strings.Join(got, " ") != strings.Join(conditions, " ") {
		w.t.Errorf("conditions = %q, want %q", got, conditions)
	}
}

func uses32Mi(container.Spec) containertest.Process {
	return containertest.Process{Runs: containertest.Forever, Usage: container.Usage{UnreclaimedBytes: 32 << 20}}
}

func TestResizeInPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, uses32Mi)
		defer w.run()()
		w.putObject(newPod("web", withResources("100m", "64Mi")))
		advance(5 * time.Second)
		w.wantResources(0, "100m", "64Mi")
		w.resize("500m", "128Mi")
		w.wantResources(0, "500m", "128Mi")
		if sandboxes, _ := w.driver.Sandboxes(t.Context()); sandboxes[0].CPUShares != 500 {
			t.Errorf("the Pod's CPU weight is %d, want 500", sandboxes[0].CPUShares)
		}

		w.resize("500m", "16Mi")
		w.wantResources(0, "500m", "128Mi", "PodResizeInProgress:Error")
		if got := w.get("web").Status.ContainerStatuses[0].AllocatedResources.Memory().String(); got != "16Mi" {
			t.Errorf("allocated memory = %s, want 16Mi", got)
		}
		w.resize("500m", "48Mi")
		w.wantResources(0, "500m", "48Mi")
	})
}

// A resize that the node has not granted takes effect neither at an agent restart nor at a container
// restart.
func TestResizeWaitsForRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, uses32Mi)
		stop := w.run()
		w.putObject(newPod("web", withResources("100m", "64Mi")))
		w.putObject(newPod("other", withResources("1500m", "64Mi")))
		advance(5 * time.Second)
		w.resize("100m", "2Gi")
		w.wantResources(0, "100m", "64Mi", "PodResizePending:Infeasible")
		w.resize("1", "64Mi")
		w.wantResources(0, "100m", "64Mi", "PodResizePending:Deferred")

		stop()
		w.driver.Exit(webAttempt, 1)
		defer w.run()()
		advance(time.Minute)
		w.wantResources(1, "100m", "64Mi", "PodResizePending:Deferred")

		w.delete("other", 0)
		advance(5 * time.Second)
		w.wantResources(1, "1", "64Mi")
	})
}

// The container exits with code 0 when it is stopped, which must not complete the Pod.
func TestResizePolicyRestartsContainer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, uses32Mi)
		defer w.run()()
		w.putObject(newPod("web", withResources("100m", "64Mi"), func(p *corev1.Pod) {
			p.Spec.RestartPolicy = corev1.RestartPolicyOnFailure
			p.Spec.Containers[0].ResizePolicy = []corev1.ContainerResizePolicy{{ResourceName: corev1.ResourceMemory, RestartPolicy: corev1.RestartContainer}}
		}))
		advance(5 * time.Second)
		w.resize("200m", "64Mi")
		w.wantResources(0, "200m", "64Mi")
		w.resize("200m", "16Mi")
		w.wantResources(1, "200m", "16Mi")
		w.resize("200m", "96Mi")
		w.wantResources(2, "200m", "96Mi")
		if last := w.get("web").Status.ContainerStatuses[0].LastTerminationState.Terminated; !strings.Contains(last.Message, "resizePolicy") {
			t.Errorf("last state = %+v, want a message about the resizePolicy", last)
		}
	})
}
