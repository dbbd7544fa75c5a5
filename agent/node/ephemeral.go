package node

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/runtime/container"
)

// exitStartError is the exit code that Kubernetes reports for a container that could not be started.
const exitStartError = 128

// prepareEphemeral returns the next action for an ephemeral container, which runs at most once.
func (w *podWorker) prepareEphemeral(ctx context.Context, pod *corev1.Pod, m containerspec.Member, statuses []container.Status) action {
	if len(containerspec.Attempts(m.Name, statuses)) > 0 || endedEphemeral(pod, m, w.waitingReasons[m.Name]) != nil {
		return action{}
	}
	if _, err := pidTarget(pod, m.Name, statuses); err != nil {
		w.waitingReasons[m.Name] = &waitingReason{reasonTarget, err.Error()}
		return action{}
	}
	// The first container that mounts a new volume initializes it, possibly from its image.
	for _, mount := range m.VolumeMounts {
		v := containerspec.VolumeNamed(pod, mount.Name)
		if v != nil && core.ClaimOf(pod, v) != "" && mountedBy(containerspec.Members(pod), v.Name) && !core.StartedWith(pod, core.ClaimOf(pod, v)) {
			w.waitingReasons[m.Name] = &waitingReason{reasonTarget, "none of the Pod's containers has started with the volume " + v.Name + " yet"}
			return action{}
		}
	}
	if why := w.waitingReasons[m.Name]; why != nil && why.reason == reasonTarget {
		delete(w.waitingReasons, m.Name)
	}
	return w.prepare(ctx, pod, m, statuses)
}

// reasonTarget is the waiting reason of an ephemeral container that needs another container to start.
const reasonTarget = "WaitingForTarget"

// pidTarget returns the attempt whose PID namespace the named container joins, or the zero ID.
func pidTarget(pod *corev1.Pod, name string, statuses []container.Status) (container.ID, error) {
	e := podspec.EphemeralContainer(&pod.Spec, name)
	if shared := pod.Spec.ShareProcessNamespace; e == nil || e.TargetContainerName == "" || pod.Spec.HostPID || shared != nil && *shared {
		return container.ID{}, nil
	}
	attempts := containerspec.Attempts(e.TargetContainerName, statuses)
	if len(attempts) == 0 || !isRunning(attempts[0]) {
		return container.ID{}, fmt.Errorf("the target container %s is not running", e.TargetContainerName)
	}
	return attempts[0].ID, nil
}

// endedEphemeral returns the final state of an ephemeral container that the driver does not list, or
// nil if the container has yet to start. why may be nil.
func endedEphemeral(pod *corev1.Pod, m containerspec.Member, why *waitingReason) *corev1.ContainerStateTerminated {
	reported := pod.Status.EphemeralContainerStatuses
	if i := slices.IndexFunc(reported, func(s corev1.ContainerStatus) bool { return s.Name == m.Name }); i >= 0 {
		switch state := reported[i].State; {
		case state.Terminated != nil:
			return state.Terminated
		case state.Running != nil: // its records were lost in a power failure
			return &corev1.ContainerStateTerminated{ExitCode: containerspec.UnknownCode, Reason: reasonUnknown, Message: core.NodeRestarted, StartedAt: state.Running.StartedAt}
		}
	}
	if why != nil && why.reason == object.ReasonStartError {
		return &corev1.ContainerStateTerminated{ExitCode: exitStartError, Reason: why.reason, Message: why.message}
	}
	return nil
}

// ephemeralStatus returns the status of an ephemeral container, which is never ready.
func ephemeralStatus(v view, m containerspec.Member) corev1.ContainerStatus {
	v.blockers = nil // it does not wait for init containers
	s := containerStatus(v, m)
	s.Ready = false
	s.Started = nil
	if s.State.Waiting != nil {
		if ended := endedEphemeral(v.pod, m, v.waitingReasons[m.Name]); ended != nil {
			s.State = corev1.ContainerState{Terminated: ended}
		}
	}
	return s
}
