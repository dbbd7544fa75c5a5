package releases

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/trial"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
)

// Limits on the phases before the new version starts.
const (
	pullTimeout    = 30 * time.Minute
	quietTimeout   = 5 * time.Minute // for running tasks, resyncs and backups to end
	confirmTimeout = 10 * time.Second
	drainTimeout   = 10 * time.Second
	stopTimeout    = 10 * time.Minute
)

// prepare does everything that is possible while the project serves.
func (r *trialRunner) prepare(ctx context.Context, h *history.Copy) (time.Duration, error) {
	if !r.phase.pulled {
		if err := r.pullImages(ctx, h); err != nil {
			return 0, r.abort(ctx, "cannot pull the images: "+err.Error())
		}
		r.phase.pulled = true
		r.phase.start = time.Now()
		return 0, nil
	}

	in, err := r.live.Input(h.Namespace)
	if err != nil {
		return 0, err
	}
	reason := cmp.Or(whyUnhealthy(in), r.whyBusy(ctx, h, in))

	var baseline release.Inspection
	if reason == "" {
		baseline, err = r.takeBaseline(ctx, h, in.Live)
		if err != nil {
			reason = "cannot examine the running version: " + err.Error()
		}
	}
	if reason != "" && time.Since(r.phase.start) >= quietTimeout {
		return 0, r.abort(ctx, fmt.Sprintf("the trial could not begin within %s: %s", quietTimeout, reason))
	}
	if reason != "" {
		return activeInterval, r.showWait(ctx, h.Trial, "waiting to begin: "+reason)
	}

	return 0, r.change(ctx, func(h *history.Copy) error {
		t := h.Trial
		trial.EnterPhase(t, release.TrialHolding)
		t.Baseline = baseline
		t.Exited = exitedServices(in.Seen) // one may have finished since the request
		t.Term = r.termID()
		t.StopsChecked = r.term.Format() >= release.KillFormat
		t.Paused = r.term.Now().UTC()
		h.Run.Stopped = true
		return nil
	})
}

// desiredObjects returns the objects of the trial's release.
func (r *trialRunner) desiredObjects(ctx context.Context, h *history.Copy) (plan.Objects, error) {
	if len(h.Run.Updates) > 0 {
		return r.updates.Objects(h)
	}

	src, err := r.writer.SubmittedSource(ctx, h, write.ClusterActor(h.Trial.User))
	if err != nil {
		return nil, err
	}
	return src.Objects(), nil
}

func (r *trialRunner) pullImages(ctx context.Context, h *history.Copy) error {
	desired, err := r.desiredObjects(ctx, h)
	if err != nil {
		return err
	}

	workloads := slices.DeleteFunc(desired.Workloads(), func(w object.Object) bool {
		step := h.Run.Step(plan.ServiceOf(w))
		return step == nil || !step.Changes()
	})
	return r.call(ctx, pullTimeout, func(ctx context.Context, namespace string) error {
		return r.cfg.Inspector().Pull(ctx, namespace, workloads)
	})
}

// whyBusy returns the work that must end before the project stops, or "".
func (r *trialRunner) whyBusy(ctx context.Context, h *history.Copy, in plan.Input) string {
	for _, w := range in.Live.Workloads() {
		if autoscaling.Asleep(w) {
			return "service " + plan.ServiceOf(w) + " is waking up"
		}
		if object.KindOf(w).Name == object.KindJob && !plan.HasEnded(w) {
			return "service " + plan.ServiceOf(w) + " has not finished"
		}
		if seen := in.Seen[plan.ServiceOf(w)]; seen.Ready && !seen.Available {
			return "service " + plan.ServiceOf(w) + " has only just started"
		}
	}
	for _, pod := range r.projectPods() {
		isTask := pod.OwnerKind == object.KindJob || pod.Owner == ""
		if isTask && pod.Node != "" && !pod.Deleting {
			return "pod " + pod.Key.Name + " is still running"
		}
	}
	return cmp.Or(r.live.ForeignUser(h.Namespace, h.Trial.Claims), r.cfg.TrialVolumes.ReadyForTrial(ctx, h.Namespace, h.Trial.Claims))
}

// takeBaseline examines the running version. It omits the ports that the new file no longer declares.
func (r *trialRunner) takeBaseline(ctx context.Context, h *history.Copy, live plan.Objects) (baseline release.Inspection, err error) {
	baseline.Ports, err = r.ports(ctx)
	if err != nil {
		return baseline, err
	}
	baseline.Pages, err = r.pages(ctx, nil)
	if err != nil || h.Trial.Unattended {
		return baseline, err
	}

	desired, err := r.desiredObjects(ctx, h)
	for service, ports := range baseline.Ports {
		before := declaredPorts(live, service)
		after := declaredPorts(desired, service)
		baseline.Ports[service] = slices.DeleteFunc(ports, func(port int32) bool { return before[port] && !after[port] })
	}
	return baseline, err
}

// declaredPorts returns the container ports that a service publishes or serves a site on.
func declaredPorts(project plan.Objects, service string) map[int32]bool {
	ports := map[int32]bool{}
	for _, obj := range project {
		if plan.ServiceOf(obj) != service {
			continue
		}

		switch obj := obj.(type) {
		case *corev1.Service:
			for _, port := range obj.Spec.Ports {
				ports[cmp.Or(port.TargetPort.IntVal, port.Port)] = true
			}
		case *networkingv1.Ingress:
			for _, rule := range obj.Spec.Rules {
				for _, route := range cmp.Or(rule.HTTP, &networkingv1.HTTPIngressRuleValue{}).Paths {
					if backend := route.Backend.Service; backend != nil {
						ports[backend.Port.Number] = true
					}
				}
			}
		}
	}
	return ports
}

// holdRequests waits until all routers hold new requests, and the running ones have finished.
func (r *trialRunner) holdRequests(ctx context.Context) error {
	if err := r.call(ctx, confirmTimeout, r.cfg.Closures().Confirm); err != nil {
		return r.abort(ctx, "cannot hold the requests: "+err.Error())
	}

	// A slower request still has its service's grace period, as in any release.
	_ = r.call(ctx, drainTimeout, r.cfg.Closures().Drain)
	return r.enter(ctx, release.TrialStopping)
}

// stopInOrder stops each service once those that depend on it have stopped.
func (r *trialRunner) stopInOrder(ctx context.Context, h *history.Copy) (time.Duration, error) {
	live, err := r.live.ProjectObjects(h.Namespace, observe.WorkloadKinds)
	if err != nil {
		return 0, err
	}
	order := plan.NewStopOrder(live, plan.RecordedGraph(h.Numbered(h.Trial.Previous), live), h.Trial.Baseline)

	exited, err := r.observer.ExitedPods(h.Trial)
	if err != nil {
		return 0, err
	}
	running, err := r.writer.StopPods(ctx, "for the trial of "+h.Label(h.Trial.Number), func() []*cache.Pod {
		pods := slices.DeleteFunc(r.projectPods(), func(pod *cache.Pod) bool { return exited[pod.Key.Name] })
		return r.withoutNeeded(pods, order)
	})
	switch {
	case err != nil:
		return 0, err
	case running == "":
		return 0, r.enter(ctx, release.TrialClosing)
	case time.Since(r.phase.start) >= stopTimeout:
		return 0, r.abort(ctx, fmt.Sprintf("pod %s did not stop within %s", running, stopTimeout))
	}
	return pollInterval, nil
}

// withoutNeeded removes the Pods on which a running one depends.
func (r *trialRunner) withoutNeeded(pods []*cache.Pod, order plan.StopOrder) []*cache.Pod {
	r.term.Cache.Lock()
	defer r.term.Cache.Unlock()

	var running []string
	for _, pod := range pods {
		if r.term.Cache.MayRun(pod) {
			running = append(running, pod.Labels[release.LabelService])
		}
	}
	needed := order.StillNeeded(running)
	return slices.DeleteFunc(pods, func(pod *cache.Pod) bool { return needed[pod.Labels[release.LabelService]] })
}

// closeProject waits until all nodes enforce the closure, and requests the snapshot.
func (r *trialRunner) closeProject(ctx context.Context, h *history.Copy) error {
	if err := r.call(ctx, confirmTimeout, r.cfg.Closures().Confirm); err != nil {
		return r.abort(ctx, "cannot close the project: "+err.Error())
	}
	if reason := r.live.ForeignUser(h.Namespace, h.Trial.Claims); reason != "" {
		return r.abort(ctx, "cannot close the project: "+reason)
	}

	if err := r.writer.DeleteScheduledJobs(ctx, h, write.ClusterActor(trialUser)); err != nil {
		return err
	}

	return r.change(ctx, func(h *history.Copy) error {
		live, err := r.live.ProjectObjects(h.Namespace, observe.ProjectKinds)
		if err != nil {
			return err
		}

		mounted := slices.Collect(maps.Keys(object.MountsOf(r.term.Store, live...).Claims))
		claims := slices.Concat(mounted, h.Trial.Claims)
		slices.Sort(claims)

		trial.EnterPhase(h.Trial, release.TrialSaving)
		previous := h.Numbered(h.Trial.Previous)
		previous.Data = release.PendingData(r.term.UID(), slices.Compact(claims))
		previous.Data.AfterStop = true
		return r.histories.Capture(h, previous, live) // a stopped service must stay so after an undo
	})
}

// awaitSnapshot lets the run begin once all data is in the snapshot.
func (r *trialRunner) awaitSnapshot(ctx context.Context, h *history.Copy) (time.Duration, error) {
	if h.Pending() != nil {
		return pollInterval, nil
	}

	data := h.Numbered(h.Trial.Previous).Data
	for _, name := range h.Trial.Claims {
		claim := cmp.Or(data.Claim(name), &storage.ReleaseClaim{})
		if claim.State != storage.ClaimSaved && claim.State != storage.ClaimEmpty {
			return 0, r.abort(ctx, "cannot take a snapshot of persistentvolumeclaim/"+name+": "+cmp.Or(claim.Problem, "it is not mirrored"))
		}
	}
	if !r.hasWayBack(h) {
		return 0, r.abort(ctx, "the volumes have no snapshot")
	}
	return 0, r.enter(ctx, release.TrialStarting)
}
