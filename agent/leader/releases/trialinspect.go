package releases

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/judge"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/trial"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/release"
)

// examine checks that the trial can begin, and records how the running version works.
func (r *trialRunner) examine(ctx context.Context, h *history.Copy) (trial.Result, error) {
	in, err := r.live.Input(h.Namespace)
	if err != nil {
		return trial.Result{}, err
	}
	if reason := cmp.Or(whyUnhealthy(in), r.whyBusy(ctx, h, in)); reason != "" {
		return trial.Result{Problem: reason}, nil
	}

	baseline, err := r.takeBaseline(ctx, h, in.Live)
	if err != nil {
		return resultOf(fmt.Errorf("cannot examine the running version: %w", err)), nil
	}
	return trial.Result{Baseline: baseline, Exited: exitedServices(in.Seen)}, nil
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
		if desired.WorkloadOf(service) == nil {
			continue // it is of another profile, or an orphan
		}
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

// judgeVersion shows the judge one observation of the project.
func (r *trialRunner) judgeVersion(ctx context.Context, h *history.Copy, settle time.Duration) (trial.Result, error) {
	t := h.Trial
	if r.phase.judge == nil {
		r.phase.judge = judge.New(judge.Rules{Settle: settle, Deadline: t.Deadline, ErrorTime: t.Settle, Pages: t.Baseline.Pages})
	}

	seen, err := r.observeVersion(ctx, h)
	if err != nil {
		return trial.Result{}, err
	}
	judgment := r.phase.judge.Observe(seen)
	if judgment.Verdict == release.VerdictPassed {
		r.phase.passes++
	}
	return trial.Result{Seen: seen, Judgment: judgment, Passes: r.phase.passes}, r.replacePods(ctx, judgment.Replace)
}

func (r *trialRunner) replacePods(ctx context.Context, names []string) error {
	if len(names) == 0 {
		return nil
	}
	_, err := r.writer.StopPods(ctx, "to start it again, now that the other services are up", func() []*cache.Pod {
		return slices.DeleteFunc(r.projectPods(), func(pod *cache.Pod) bool { return !slices.Contains(names, pod.Key.Name) })
	})
	return err
}

func (r *trialRunner) observeVersion(ctx context.Context, h *history.Copy) (seen judge.Observation, err error) {
	ports, callErr := r.ports(ctx)
	seen.Services, err = r.observer.TrialServices(h.History, ports)
	if err != nil {
		return seen, err
	}

	// A slow front page must not count toward the settling time, because no restart shows meanwhile.
	seen.Elapsed = time.Since(r.phase.start)
	if callErr == nil && judge.AllUp(seen.Services) {
		seen.Pages, callErr = r.pages(ctx, &h.Trial.Baseline)
	}
	if callErr != nil {
		seen.Incomplete = "cannot examine the services: " + callErr.Error()
	}
	return seen, nil
}

func (r *trialRunner) ports(ctx context.Context) (ports map[string][]int32, err error) {
	err = r.call(ctx, nodeTimeout, func(ctx context.Context, namespace string) (err error) {
		ports, err = r.cfg.Inspector().Ports(ctx, namespace)
		return err
	})
	return ports, err
}

func (r *trialRunner) pages(ctx context.Context, baseline *release.Inspection) (pages []release.Page, err error) {
	err = r.call(ctx, pageTimeout, func(ctx context.Context, namespace string) (err error) {
		pages, err = r.cfg.Inspector().Pages(ctx, namespace, baseline)
		return err
	})
	return pages, err
}

func (r *trialRunner) lastLog(ctx context.Context, service string) []string {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	return r.cfg.Inspector().LastLog(ctx, r.key.Namespace, service)
}
