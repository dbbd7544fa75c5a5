package node

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/internal/project/discovery"
	"github.com/skein-dev/skein/internal/project/hostpaths"
	"github.com/skein-dev/skein/runtime/container"
)

// view holds the inputs from which a Pod's status is computed.
type view struct {
	pod            *corev1.Pod
	statuses       []container.Status
	waitingReasons map[string]*waitingReason // by container name
	health         map[string]health         // by container name
	messages       map[container.ID]string   // termination messages of exited containers
	stopReasons    map[container.ID]string   // see [record.stopReasonsOf]
	evicted        string                    // eviction message; empty if not evicted
	rejected       bool                      // see [podWorker.rejected]
	frozen         string                    // see [podWorker.frozenMessage]
	expired        bool                      // the active deadline has passed
	blockers       []string                  // init containers and sidecars that block the app containers
	nextImages     *corev1.PodCondition      // see [podWorker.nextImagesCondition]; may be nil
	listening      *listenState              // nil unless the ports are checked
	hostPaths      *corev1.PodCondition      // see [podWorker.hostPathCondition]; may be nil
	refused        *corev1.PodCondition      // see [refusedCalls.condition]; may be nil
	resize         resizeState
	leased         bool // see [leases.confirms]
	hostIP         string
	podIP          string // empty if the Pod has no address of its own
	now            time.Time
}

// health is the probe state of a running container. A container without probes is always started
// and ready.
type health struct {
	started, ready bool

	why      string // output of the failed probe, if known
	reported bool   // an Event was recorded
	failing  bool   // the readiness probe has reached its failure threshold
}

// podStatus computes a Pod's complete status. The start time and the transition times of unchanged
// conditions are kept from the old status.
func podStatus(v view) corev1.PodStatus {
	old := v.pod.Status
	out := corev1.PodStatus{
		HostIP:             v.hostIP,
		StartTime:          old.StartTime,
		QOSClass:           containerspec.QOSClass(v.pod),
		ObservedGeneration: v.pod.Generation,
	}
	if out.StartTime == nil {
		out.StartTime = &metav1.Time{Time: v.now.Truncate(time.Second)}
	}

	out.PodIP = v.podIP
	if v.pod.Spec.HostNetwork {
		out.PodIP = v.hostIP
	}
	if containerspec.AllStopped(v.pod, v.statuses) {
		out.PodIP = "" // so that Services do not send traffic to it
	}
	if out.PodIP != "" {
		out.PodIPs = []corev1.PodIP{{IP: out.PodIP}}
	}
	if v.hostIP != "" {
		out.HostIPs = []corev1.HostIP{{IP: v.hostIP}}
	}
	for _, m := range containerspec.Members(v.pod) {
		s := containerStatus(v, m)
		v.setResources(&s, m, out.QOSClass)
		if m.Role == containerspec.RoleApp {
			out.ContainerStatuses = append(out.ContainerStatuses, s)
		} else {
			out.InitContainerStatuses = append(out.InitContainerStatuses, s)
		}
	}
	for _, m := range containerspec.Ephemeral(v.pod) {
		out.EphemeralContainerStatuses = append(out.EphemeralContainerStatuses, ephemeralStatus(v, m))
	}
	out.Phase = phase(v, out)
	if v.expired && !(out.Phase == corev1.PodSucceeded && containerspec.AppsTerminated(v.pod, v.statuses)) && !slices.ContainsFunc(v.statuses, func(s container.Status) bool { return s.State == container.Running }) {
		out.Phase = corev1.PodFailed
		out.Reason = "DeadlineExceeded"
		out.Message = fmt.Sprintf("the Pod was active for longer than its activeDeadlineSeconds (%d)", *v.pod.Spec.ActiveDeadlineSeconds)
	}
	if v.evicted != "" && !slices.ContainsFunc(v.statuses, func(s container.Status) bool { return s.State == container.Running }) {
		out.Phase = corev1.PodFailed
		out.Reason = reasonEvicted
		out.Message = v.evicted
		if v.rejected {
			out.Reason = reasonNodePorts
		}
	}
	if v.frozen != "" && (out.Phase == corev1.PodRunning || out.Phase == corev1.PodPending) {
		out.Reason = core.ReasonFrozen
		out.Message = v.frozen
	}
	setConditions(&out, v)
	return out
}

func containerStatus(v view, m containerspec.Member) corev1.ContainerStatus {
	c := m.Container
	s := corev1.ContainerStatus{Name: c.Name, Image: c.Image}
	attempts := containerspec.Attempts(c.Name, v.statuses)
	waiting := func(n *waitingReason) {
		if n == nil && len(v.blockers) > 0 && !slices.Contains(v.blockers[:1], c.Name) {
			n = &waitingReason{reason: "PodInitializing"}
		}
		if n == nil {
			n = &waitingReason{reason: "ContainerCreating"}
		}
		s.State.Waiting = &corev1.ContainerStateWaiting{Reason: n.reason, Message: n.message}
	}
	if len(attempts) == 0 {
		waiting(v.waitingReasons[c.Name])
		no := false
		s.Started = &no
		return s
	}
	last := attempts[0]
	s.RestartCount = int32(last.ID.Attempt)
	s.ContainerID = "runc://" + last.ID.String()
	s.ImageID = last.Labels[labelImage]
	if len(attempts) > 1 {
		s.LastTerminationState.Terminated = v.terminated(attempts[1])
	}
	if last.State == container.Running {
		h := v.health[c.Name]
		s.Image = cmp.Or(last.Labels[labelImageName], c.Image)
		s.State.Running = &corev1.ContainerStateRunning{StartedAt: metav1.Time{Time: last.StartedAt.Truncate(time.Second)}}
		s.Started = &h.started
		s.Ready = h.ready && v.frozen == ""
		return s
	}
	no := false
	s.Started = &no
	if !containerspec.Restarts(v.pod, m, last) || containerspec.StaysStopped(v.pod, m, last) || containerspec.AppsTerminated(v.pod, v.statuses) || v.expired || v.evicted != "" {
		s.State.Terminated = v.terminated(last)
		s.Ready = m.Role == containerspec.RoleInit && last.Succeeded()
		return s
	}
	s.LastTerminationState.Terminated = v.terminated(last)
	n := v.waitingReasons[c.Name]
	if n == nil && len(v.blockers) == 0 {
		n = &waitingReason{"CrashLoopBackOff", "restarting"}
	}
	waiting(n)
	return s
}

func phase(v view, status corev1.PodStatus) corev1.PodPhase {
	switch {
	case containerspec.InitFailed(v.pod, v.statuses):
		return corev1.PodFailed
	case len(v.blockers) > 0:
		return corev1.PodPending
	}
	var running, succeeded, failed, waiting int
	for i, m := range containerspec.Members(v.pod)[:len(status.InitContainerStatuses)] {
		if m.Role == containerspec.RoleSidecar && containerspec.AppsTerminated(v.pod, v.statuses) && status.InitContainerStatuses[i].State.Running != nil {
			running++ // the sidecar is about to be stopped
		}
	}
	for _, s := range status.ContainerStatuses {
		_, stopped := v.stopped(s.Name)
		switch {
		case s.State.Running != nil, stopped:
			running++
		case s.State.Terminated != nil && s.State.Terminated.ExitCode == 0 && s.State.Terminated.Reason != reasonUnknown:
			succeeded++
		case s.State.Terminated != nil:
			failed++
		case s.LastTerminationState.Terminated != nil:
			running++ // between two attempts
		default:
			waiting++
		}
	}
	switch {
	case waiting > 0:
		return corev1.PodPending
	case running > 0:
		return corev1.PodRunning
	case failed > 0:
		return corev1.PodFailed
	default:
		return corev1.PodSucceeded
	}
}

func setConditions(out *corev1.PodStatus, v view) {
	old := v.pod.Status
	now := v.now
	var unready []string
	for i, m := range containerspec.Members(v.pod)[:len(out.InitContainerStatuses)] {
		if s := &out.InitContainerStatuses[i]; m.Role == containerspec.RoleSidecar && !s.Ready && !containerspec.AppsTerminated(v.pod, v.statuses) {
			unready = append(unready, s.Name)
		}
	}
	for _, s := range out.ContainerStatuses {
		// A Compose service that exited with code 0 and stays stopped is in its desired state, so
		// it does not make the Pod unready.
		if code, stopped := v.stopped(s.Name); !s.Ready && (!stopped || code != 0) {
			unready = append(unready, s.Name)
		}
	}
	ready := corev1.PodCondition{Status: corev1.ConditionTrue}
	probed := false
	switch {
	case out.Phase == corev1.PodSucceeded:
		ready = corev1.PodCondition{Status: corev1.ConditionFalse, Reason: "PodCompleted"}
	case out.Reason == core.ReasonFrozen:
		ready = corev1.PodCondition{Status: corev1.ConditionFalse, Reason: out.Reason, Message: out.Message}
	case len(unready) > 0:
		ready = corev1.PodCondition{Status: corev1.ConditionFalse, Reason: "ContainersNotReady"}
		ready.Message, probed = notReady(v, out, unready)
	}
	for _, t := range []corev1.PodConditionType{corev1.PodInitialized, corev1.PodReady, corev1.ContainersReady} {
		c := ready
		if t == corev1.ContainersReady && probed {
			c.Reason = object.ReasonProbeFailing
		}
		if t == corev1.PodReady {
			v.explainCompose(&c, unready)
			if why := podspec.ClosedReadinessGate(v.pod); why != "" && c.Status == corev1.ConditionTrue {
				c = corev1.PodCondition{Status: corev1.ConditionFalse, Reason: "ReadinessGatesNotReady", Message: why}
			}
		}
		if t == corev1.PodInitialized {
			c = corev1.PodCondition{Status: corev1.ConditionTrue}
			if len(v.blockers) > 0 {
				c = corev1.PodCondition{
					Status: corev1.ConditionFalse, Reason: "ContainersNotInitialized",
					Message: fmt.Sprint("containers with incomplete status: ", v.blockers), // tools compare this text
				}
			}
		}
		c.Type = t
		c.LastTransitionTime = metav1.Time{Time: now.Truncate(time.Second)}
		out.Conditions = append(out.Conditions, c)
	}
	if v.nextImages != nil {
		c := *v.nextImages
		c.LastTransitionTime = metav1.Time{Time: now.Truncate(time.Second)}
		out.Conditions = append(out.Conditions, c)
	}
	if v.listening != nil {
		out.Conditions = append(out.Conditions, v.listeningCondition())
	}
	if v.hostPaths != nil {
		out.Conditions = append(out.Conditions, *v.hostPaths)
	}
	if v.refused != nil {
		out.Conditions = append(out.Conditions, *v.refused)
	}
	if since := v.crashingSince(out); !since.IsZero() {
		out.Conditions = append(out.Conditions, corev1.PodCondition{Type: core.PodCrashing, Status: corev1.ConditionTrue, LastTransitionTime: metav1.NewTime(since)})
	}
	for _, c := range v.resizeConditions() {
		c.LastTransitionTime = metav1.Time{Time: now.Truncate(time.Second)}
		out.Conditions = append(out.Conditions, c)
	}
	if v.leased && core.PodCondition(v.pod, core.PodLeased).Type == "" { // once set, it is kept below
		out.Conditions = append(out.Conditions, corev1.PodCondition{Type: core.PodLeased, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Time{Time: now.Truncate(time.Second)}})
	}
	for _, c := range old.Conditions { // keep conditions set by other components, such as the scheduler
		if !isComputed(c.Type) {
			out.Conditions = append(out.Conditions, c)
		}
	}
	for i := range out.Conditions {
		for _, before := range old.Conditions {
			if before.Type == out.Conditions[i].Type && before.Status == out.Conditions[i].Status {
				out.Conditions[i].LastTransitionTime = before.LastTransitionTime
			}
		}
	}
	slices.SortStableFunc(out.Conditions, func(a, b corev1.PodCondition) int { return conditionOrder(a.Type) - conditionOrder(b.Type) })
}

// isComputed reports whether the node computes a condition anew for each status.
func isComputed(t corev1.PodConditionType) bool {
	switch t {
	case corev1.PodInitialized, corev1.PodReady, corev1.ContainersReady, core.PodCrashing, networking.PodListening, hostpaths.ConditionVanished,
		discovery.ConditionRefused:
		return true
	default:
		return core.IsNextImagesCondition(t) || core.IsResizeCondition(t)
	}
}

func conditionOrder(t corev1.PodConditionType) int {
	return slices.Index([]corev1.PodConditionType{
		corev1.ContainersReady, corev1.PodReady, corev1.PodInitialized, corev1.PodScheduled,
	}, t)
}

// notReady returns a one-line description of what the Pod is waiting for. probed is true if the
// description includes a probe's output.
func notReady(v view, out *corev1.PodStatus, unready []string) (message string, probed bool) {
	withProbeOutput := func(name, text string) (string, bool) {
		if why := v.health[name].why; why != "" {
			return text + ": " + why, true
		}
		return text, false
	}
	for _, s := range slices.Concat(out.InitContainerStatuses, out.ContainerStatuses) {
		if w := s.State.Waiting; w != nil && w.Reason != "PodInitializing" {
			if w.Message == "" {
				return "container " + s.Name + ": " + w.Reason, false
			}
			return "container " + s.Name + ": " + w.Reason + ": " + w.Message, false
		}
	}
	for i, m := range containerspec.Members(v.pod)[:len(out.InitContainerStatuses)] {
		if s := out.InitContainerStatuses[i]; m.Role == containerspec.RoleInit && s.State.Running != nil {
			return "init container " + s.Name + " is running", false
		}
	}
	for _, s := range slices.Concat(out.InitContainerStatuses, out.ContainerStatuses) {
		if s.Started != nil && !*s.Started && s.State.Running != nil {
			if c := containerspec.ContainerNamed(v.pod, s.Name); c != nil && c.StartupProbe == nil {
				return "container " + s.Name + " is running, but its postStart hook has not finished", false
			}
			return withProbeOutput(s.Name, "container "+s.Name+" is running, but its startup probe has not succeeded yet")
		}
	}
	return withProbeOutput(unready[0], "container "+unready[0]+" is not ready")
}
