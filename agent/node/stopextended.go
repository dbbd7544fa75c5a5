package node

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/runtime/container"
)

// A stopLimit is the time that containers have to stop.
type stopLimit struct {
	deadline time.Time // the end of the grace period

	// extended selects [container.Driver.StopExtended] for the containers with data.
	extended  bool
	extension time.Duration
}

func stopWithin(grace time.Duration) stopLimit { return stopLimit{deadline: time.Now().Add(grace)} }

func (l stopLimit) extend(extension time.Duration) stopLimit {
	return stopLimit{deadline: l.deadline, extended: true, extension: max(extension, 0)}
}

// latest returns the time at which all containers are killed.
func (l stopLimit) latest() time.Time { return l.deadline.Add(l.extension) }

// deletionLimit returns the limit for a terminating Pod. Kubernetes workloads stop as in Kubernetes,
// unless skein stops them for its own purposes. A grace period that a user has requested is exact.
func (w *podWorker) deletionLimit(pod *corev1.Pod) stopLimit {
	limit := stopLimit{deadline: w.terminationDeadline(pod)}
	if deletionGrace(pod) != terminationGrace(pod) {
		return limit
	}

	isService := release.InProject(pod.Namespace, pod.Labels) && pod.Labels[release.LabelService] != ""
	if isService || hasExtendedStop(pod) {
		return limit.extend(core.StopExtension)
	}
	return limit
}

func hasExtendedStop(pod *corev1.Pod) bool {
	return core.PodCondition(pod, core.PodExtendedStop).Status == corev1.ConditionTrue
}

// hasData reports whether a container can write to storage that outlives its Pod. pod may be nil.
func hasData(pod *corev1.Pod, name string) bool {
	c := containerspec.ContainerNamed(pod, name)
	return c != nil && core.ContainerHasData(&pod.Spec, c)
}

// recordKills reports the containers with data that a stop has killed. before has the statuses from
// before the stop.
func (w *podWorker) recordKills(ctx context.Context, pod *corev1.Pod, before []container.Status, limit stopLimit) {
	var stopped []container.ID
	for _, s := range before {
		if isRunning(s) && hasData(pod, s.ID.Name) {
			stopped = append(stopped, s.ID)
		}
	}
	if len(stopped) == 0 {
		return
	}

	reason := "Killed"
	interrupted := limit.extended && pod.DeletionTimestamp == nil
	if interrupted || hasExtendedStop(pod) {
		reason = core.ReasonStopTimedOut
	}

	for _, s := range w.relist(ctx, nil) {
		_, timedOut := w.timedOut.LoadAndDelete(s.ID)
		killed := timedOut || s.ExitCode == core.ExitKilled
		if !killed || !slices.Contains(stopped, s.ID) {
			continue
		}
		if pod.DeletionTimestamp != nil {
			w.killed = append(w.killed, s.ID.Name)
		}
		w.event(pod, corev1.EventTypeWarning, reason, "container "+s.ID.Name+" was killed, so any data that it had not saved is lost")
	}
}
