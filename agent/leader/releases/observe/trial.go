package observe

import (
	"cmp"
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/releases/judge"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/trial"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/depgraph"
	"github.com/skein-dev/skein/internal/project/hostpaths"
)

// Trial returns the part of an observation of a History's trial that needs no memory of earlier ones.
func (c *Cluster) Trial(h *release.History) (trial.Observed, error) {
	rows := c.term.Store
	seen := trial.Observed{Now: c.term.Now(), NewID: c.term.UID(), Generation: c.Generation()}
	seen.HasSnapshot = !object.DataKeptUntil(rows, h.Namespace, &release.Data{Claims: trial.Data(h)}).IsZero()
	if h.Trial.Overlay != nil && len(trial.Data(h)) == 0 {
		seen.HasSnapshot = true
	}
	if nodes := rows.List(object.KindNode, "", ""); len(nodes) == 1 {
		seen.OnlyNode = nodes[0].Key.Name
	}
	if h.Undo != nil {
		seen.RevertProblem = c.revertProblem(h.Undo)
	}
	if !h.Trial.In(release.TrialClosing) && !h.Trial.IsStuck() {
		return seen, nil
	}

	workloads, err := c.ProjectObjects(h.Namespace, WorkloadKinds)
	seen.TakenDown = len(workloads) == 0 && len(c.ProjectPods(h.Namespace)) == 0
	seen.HasStopped = slices.ContainsFunc(workloads, func(w object.Object) bool {
		d, ok := w.(*appsv1.Deployment)
		return ok && kind.Deref(d.Spec.Replicas) == 0
	})
	seen.Mounted = slices.Collect(maps.Keys(object.MountsOf(rows, workloads...).Claims))
	return seen, err
}

func (c *Cluster) revertProblem(u *release.Undo) string {
	for _, claim := range u.Claims {
		mirror := object.MirrorOf(c.term.Store, claim.Volume)
		if mirror != nil && mirror.Revert != nil && mirror.Revert.Problem != "" {
			return mirror.Revert.Problem
		}
	}
	return ""
}

// RunServices returns the state of the services that a run starts, given their open ports. exited lists
// those that had exited in the earlier version.
func (o *Observer) RunServices(run *release.Run, baseline *release.Inspection, exited []string, open release.OpenPorts) (services []judge.Service, _ error) {
	graph := depgraph.Graph{}
	for i := range run.Steps {
		graph[run.Steps[i].Service] = run.Steps[i].Needs
	}

	for _, step := range run.Select((*release.Step).HasWork) {
		if !plan.IsLongRunning(step) && !step.IsJob() {
			continue
		}

		s := judge.Service{Name: step.Service, Upstream: graph.Upstream(step.Service), Begun: step.Written() && !step.KeptStopped}
		if s.Begun {
			s.RanOnce = slices.Contains(exited, s.Name)
			mayExit := step.IsJob() || step.New || s.RanOnce
			if err := o.examine(&s, step, baseline, open, mayExit); err != nil {
				return nil, err
			}
		}
		services = append(services, s)
	}
	return services, nil
}

// examine adds the state of a step's Pods to s.
func (o *Observer) examine(s *judge.Service, step *release.Step, baseline *release.Inspection, open release.OpenPorts, mayExit bool) error {
	status, err := o.Status(step)
	if err != nil {
		return err
	}
	workload, err := o.Get(KeyOf(o.namespace, step.Workload))
	if workload == nil {
		s.Waiting = "it was deleted"
		s.Blocked = true
		return err
	}
	pods, err := o.podsOf(step)
	if err != nil {
		return err
	}

	s.IsJob = step.IsJob()
	s.Blocked = status.Blocked
	for _, pod := range pods {
		addExits(s, pod, o.Now())
		addFailure(s, pod, mayExit)
		if !core.PodFinished(pod) && !hasExited(pod) {
			s.Running = true
		}
	}

	template, _ := object.PodTemplateOf(workload)
	expected := slices.Concat(baseline.Ports[s.Name], baseline.UDPPorts[s.Name])
	s.Checked = podspec.Probed(template.Spec) || len(expected) > 0
	portError := cmp.Or(judge.PortError(baseline, s.Name, open.TCP[s.Name]), judge.UDPPortError(baseline, s.Name, open))
	s.Listening = portError == ""
	s.ProbeInterval = probeInterval(template.Spec)
	if s.Unhealthy && workload.GetAnnotations()[object.AnnotationFailureAction] == object.FailureActionRollback {
		s.Broken = true
	}

	switch {
	case s.Waiting != "":
	case step.IsJob() && status.Health != plan.Healthy && !s.Blocked:
		s.Waiting = "it has not finished"
	case !hasAllPods(workload, status, pods):
		s.Waiting = status.Reason
	case len(pods) == 0 && step.Workload.Kind == object.KindDaemonSet && len(expected) > 0: // as after a node's labels change
		s.Waiting = "no node runs it"
		s.Blocked = true
	case !s.Listening && len(pods) > 0 && !step.IsJob():
		s.Waiting = portError
	}
	return nil
}

// podsOf returns the Pods of a step's workload that are not terminating.
func (o *Observer) podsOf(step *release.Step) ([]*corev1.Pod, error) {
	pods, err := list[*corev1.Pod](o, object.KindPod, object.LabelIndex(release.LabelService, step.Service))
	return slices.DeleteFunc(pods, func(pod *corev1.Pod) bool {
		kind, name := object.WorkloadOf(pod)
		return pod.DeletionTimestamp != nil || step.Workload != release.Ref{Kind: kind, Name: name}
	}), err
}

// hasAllPods reports whether a workload is ready. Unlike a Deployment's status, it includes no delay for
// Pods without a health check, because the trial's settling time follows.
func hasAllPods(workload object.Object, status plan.Status, pods []*corev1.Pod) bool {
	d, ok := workload.(*appsv1.Deployment)
	if !ok {
		return status.Health == plan.Healthy
	}

	want := int(kind.Deref(d.Spec.Replicas))
	running := slices.DeleteFunc(slices.Clone(pods), core.PodFinished)
	isCurrent := want == 0 || len(status.Started) > 0
	return isCurrent && len(running) >= want && allUp(running)
}

// addFailure adds the reason why a Pod may not become ready by itself, if any.
func addFailure(s *judge.Service, pod *corev1.Pod, mayExit bool) {
	ready := core.PodCondition(pod, corev1.PodReady)
	switch {
	case s.Broken:
	case core.PodFinished(pod): // its controller decides
	case ready.Reason == object.ReasonUnhealthy:
		s.Unhealthy = true
		s.Waiting = plan.Clip("its health check fails: " + ready.Message)
	case core.ProblemOf(pod).Reason == core.ReasonStartError:
		s.Broken = true
		s.Waiting = plan.Clip(core.WhyNotReady(pod))
	case ready.Reason == object.ReasonStopped:
		s.Stopped = append(s.Stopped, pod.Name)
		s.Waiting = plan.Clip(core.WhyNotReady(pod))
	case hasExited(pod) && !mayExit:
		s.Broken = true
		s.Waiting = "it has exited"
	}
}

// probeInterval returns the longest interval of a Pod's health checks.
func probeInterval(spec *corev1.PodSpec) (interval time.Duration) {
	for _, c := range slices.Concat(spec.InitContainers, spec.Containers) {
		if c.ReadinessProbe != nil {
			interval = max(interval, time.Duration(c.ReadinessProbe.PeriodSeconds)*time.Second)
		}
	}
	return interval
}

// addExits counts the exits of a Pod's containers, except successful ones without a restart.
func addExits(s *judge.Service, pod *corev1.Pod, now time.Time) {
	for _, c := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		last := cmp.Or(c.State.Terminated, c.LastTerminationState.Terminated)
		if last == nil {
			continue
		}

		s.Exits += int(c.RestartCount)
		completed := c.State.Terminated != nil && last.ExitCode == 0
		if completed && c.RestartCount == 0 {
			continue
		}
		if c.State.Running == nil && !completed {
			s.Exits++
			s.Crashed = true
		}

		var uptime time.Duration
		if running := c.State.Running; running != nil {
			uptime = max(now.Sub(running.StartedAt.Time), 0)
		}
		if s.LastExit != "" && uptime > s.Uptime {
			continue // another container has exited later
		}
		s.Uptime = uptime
		s.LastExit = plan.Clip("container " + c.Name + " exited " + core.DescribeExit(last))
		s.Lifetime = max(last.FinishedAt.Sub(last.StartedAt.Time), time.Second) // the times are whole seconds

	}
}

// ExitedPods returns the Pods that need no stop. Their replacements would run the service again.
func (o *Observer) ExitedPods(t *release.Trial) (map[string]bool, error) {
	pods, err := list[*corev1.Pod](o, object.KindPod, object.LabelIndex(release.LabelProject, o.namespace))
	exited := map[string]bool{}
	for _, pod := range pods {
		exited[pod.Name] = hasExited(pod) && slices.Contains(t.Exited, plan.ServiceOf(pod))
	}
	return exited, err
}

// HostPathWarnings names the host paths that the project's Pods have found missing. RunServices reports a
// Pod that cannot be decoded.
func (o *Observer) HostPathWarnings() (warnings []string) {
	pods, _ := list[*corev1.Pod](o, object.KindPod, object.LabelIndex(release.LabelProject, o.namespace))
	for _, pod := range pods {
		condition := core.PodCondition(pod, hostpaths.ConditionVanished)
		isRunning := pod.DeletionTimestamp == nil && !core.PodFinished(pod) && !hasExited(pod)
		if isRunning && condition.Status == corev1.ConditionFalse {
			warnings = append(warnings, plan.Clip(condition.Message))
		}
	}
	return warnings
}
