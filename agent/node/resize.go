package node

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/runtime/container"
)

// A container has desired resources in the Pod's spec, allocated ones that the node has granted, and
// actual ones that the driver has applied. Containers only ever start with allocated resources. The
// Pod's status preserves the allocation across an agent restart.

// resizeRetry is how often a deferred or failed resize is tried again.
const resizeRetry = 2 * time.Second

// resizeState is the state of a Pod's unfinished resize.
type resizeState struct {
	pending waitingReason // why the desired resources are not allocated; zero if they are
	failure string        // why the allocated resources could not be applied
	// granted is the generation of the Pod whose resources were last allocated; 0 if unknown.
	granted int64
}

// allocate grants a Pod its desired resources if the node has room for them. It returns the Pod with
// its allocated resources, and does not modify pod.
func (w *podWorker) allocate(pod *corev1.Pod) *corev1.Pod {
	before := w.resize.pending
	w.resize.pending = waitingReason{}
	if !podspec.MayBeResized(pod) {
		w.allocated.Store(&pod.Spec)
		return pod
	}
	current := w.allocated.Load()
	if current == nil {
		current = podspec.Allocated(pod)
	}
	if sameResources(current, &pod.Spec) {
		w.allocated.Store(&pod.Spec)
		return pod
	}
	w.node.allocationMu.Lock()
	defer w.node.allocationMu.Unlock()
	why := w.node.refuseResize(w.uid, podspec.Requests(&pod.Spec), podspec.Requests(current))
	if why.reason == "" {
		w.resize.granted = pod.Generation
		w.allocated.Store(&pod.Spec)
		return pod
	}

	w.resize.pending = why
	if why.reason != before.reason {
		w.event(pod, corev1.EventTypeWarning, "Resize"+why.reason, why.message)
	}
	pod = pod.DeepCopy()
	old := slices.Concat(current.InitContainers, current.Containers)
	podspec.EachContainer(&pod.Spec, func(c *corev1.Container) {
		c.Resources = old[0].Resources
		old = old[1:]
	})
	w.allocated.Store(&pod.Spec)
	return pod
}

func sameResources(a, b *corev1.PodSpec) bool {
	same := func(a, b corev1.Container) bool { return equality.Semantic.DeepEqual(a.Resources, b.Resources) }
	return slices.EqualFunc(a.InitContainers, b.InitContainers, same) && slices.EqualFunc(a.Containers, b.Containers, same)
}

// refuseResize returns why a Pod's requests cannot grow from have to want, or the zero value. The
// caller must hold allocationMu.
func (n *Node) refuseResize(uid types.UID, want, have podspec.Amounts) (why waitingReason) {
	if want.CPU <= have.CPU && want.Memory <= have.Memory {
		return why
	}
	others, err := n.allocatedToOthers(uid)
	if err != nil {
		return waitingReason{corev1.PodReasonDeferred, err.Error()}
	}
	for _, r := range []struct {
		name                       string
		want, have, used, capacity int64
		quantity                   func(int64, resource.Format) *resource.Quantity
		format                     resource.Format
	}{
		{"cpu", want.CPU, have.CPU, others.CPU, n.cfg.Machine.CPUMilli, resource.NewMilliQuantity, resource.DecimalSI},
		{"memory", want.Memory, have.Memory, others.Memory, n.cfg.Machine.MemoryBytes, resource.NewQuantity, resource.BinarySI},
	} {
		text := fmt.Sprintf("the Pod requests %s %s, but node %s has ", r.quantity(r.want, r.format), r.name, n.cfg.Name)
		switch {
		case r.want <= r.have:
		case r.want > r.capacity:
			return waitingReason{corev1.PodReasonInfeasible, text + "only " + r.quantity(r.capacity, r.format).String()}
		case r.want+r.used > r.capacity:
			why = waitingReason{corev1.PodReasonDeferred, text + "only " + r.quantity(max(r.capacity-r.used, 0), r.format).String() + " that other Pods do not request"}
		}
	}
	return why
}

// allocatedToOthers returns the requests that are allocated to the node's other unfinished Pods.
func (n *Node) allocatedToOthers(uid types.UID) (sum podspec.Amounts, err error) {
	for _, row := range n.cfg.Replica.Store().List(object.KindPod, "", object.NodeIndex(n.cfg.Name)) {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return sum, err
		}
		if pod.UID == uid || finished(pod) {
			continue
		}
		var spec *corev1.PodSpec
		n.mu.Lock()
		if w := n.workers[pod.UID]; w != nil {
			spec = w.allocated.Load()
		}
		n.mu.Unlock()
		if spec == nil {
			spec = podspec.Allocated(pod)
		}
		requests := podspec.Requests(spec)
		sum.CPU += requests.CPU
		sum.Memory += requests.Memory
	}
	return sum, nil
}

// resizeInPlace applies the allocated resources to the running containers that need no restart for
// that. It returns the current statuses, and when to try again.
func (w *podWorker) resizeInPlace(ctx context.Context, pod *corev1.Pod, statuses []container.Status) (_ []container.Status, again time.Time) {
	if !podspec.MayBeResized(pod) {
		return statuses, again
	}
	var failures []string
	for _, m := range containerspec.Members(pod) {
		attempt, ok := staleAttempt(pod, m, statuses)
		if !ok || containerspec.RestartsToResize(pod, m, attempt) {
			continue
		}
		if err := w.node.cfg.Driver.Resize(ctx, attempt.ID, containerspec.Allocation(m.Container)); err != nil {
			failures = append(failures, "container "+m.Name+": "+err.Error())
			continue
		}
		statuses = w.relist(ctx, statuses)
		if w.resize.granted > 0 { // otherwise an earlier release has not recorded all of its resources
			w.event(pod, corev1.EventTypeNormal, "ResizeCompleted", "resized container "+m.Name)
		}
	}
	failure := strings.Join(failures, "; ")
	if failure != "" && failure != w.resize.failure {
		w.event(pod, corev1.EventTypeWarning, "ResizeError", failure)
	}

	w.resize.failure = failure
	if failure != "" || w.resize.pending.reason == corev1.PodReasonDeferred {
		again = time.Now().Add(resizeRetry)
	}
	return statuses, again
}

// recordResizeRestarts marks the attempts that are about to be stopped for a resize as interrupted,
// so that their exit counts neither as success nor as a crash. It reports whether there are any.
func (w *podWorker) recordResizeRestarts(pod *corev1.Pod, statuses []container.Status) bool {
	if !podspec.MayBeResized(pod) {
		return false
	}
	var stopping []container.Status
	for _, m := range containerspec.Members(pod) {
		if attempt, ok := staleAttempt(pod, m, statuses); ok && containerspec.RestartsToResize(pod, m, attempt) {
			stopping = append(stopping, attempt)
		}
	}
	if len(stopping) == 0 {
		return false
	}
	if err := w.node.interruptions.add(w.uid, append(stopping, slices.DeleteFunc(slices.Clone(statuses), isRunning)...)); err != nil {
		w.log.Warn("cannot record that containers were stopped for a resize", "err", err)
	}
	return true
}

// staleAttempt returns the running attempt of a container, if it lacks the allocated resources.
func staleAttempt(pod *corev1.Pod, m containerspec.Member, statuses []container.Status) (container.Status, bool) {
	if !podspec.MayBeResized(pod) {
		return container.Status{}, false
	}
	attempts := containerspec.Attempts(m.Name, statuses)
	if len(attempts) == 0 {
		return container.Status{}, false
	}
	return attempts[0], isRunning(attempts[0]) && containerspec.Resized(pod, m, attempts[0])
}

// setResources adds the allocated and the actual resources to a container's status. A BestEffort Pod
// has none, and cannot get any.
func (v view) setResources(s *corev1.ContainerStatus, m containerspec.Member, class corev1.PodQOSClass) {
	if class == corev1.PodQOSBestEffort {
		return
	}
	s.AllocatedResources = m.Resources.Requests
	s.Resources = &m.Resources
	if attempt, ok := staleAttempt(v.pod, m, v.statuses); ok {
		s.Resources = containerspec.ActualResources(m.Container, attempt.Allocation)
	}
}

// resizeConditions returns the conditions of an unfinished resize, without their transition times.
func (v view) resizeConditions() (out []corev1.PodCondition) {
	if !podspec.MayBeResized(v.pod) {
		return nil
	}
	if why := v.resize.pending; why.reason != "" {
		out = append(out, corev1.PodCondition{
			Type: corev1.PodResizePending, Status: corev1.ConditionTrue, Reason: why.reason, Message: why.message, ObservedGeneration: v.pod.Generation,
		})
	}
	if slices.ContainsFunc(containerspec.Members(v.pod), func(m containerspec.Member) bool { _, ok := staleAttempt(v.pod, m, v.statuses); return ok }) {
		c := corev1.PodCondition{Type: corev1.PodResizeInProgress, Status: corev1.ConditionTrue, ObservedGeneration: v.resize.granted}
		c.Message = v.resize.failure
		if c.Message != "" {
			c.Reason = corev1.PodReasonError
		}
		out = append(out, c)
	}
	return out
}
