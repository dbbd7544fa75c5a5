package diagnose

import (
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/cluster/recovery"
	"github.com/skein-dev/skein/agent/internal/applyhint"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/agent/object/release"
)

// recoveryReportTime is how long status reports a recovery from damaged Raft files, and the projects that it
// has lost.
const recoveryReportTime = 7 * 24 * time.Hour

// addRecovery warns about the changes that a recent recovery has lost.
func (dg *Diagnoser) addRecovery(o *Overview) error {
	last, err := object.LastRecovery(dg.Cfg.Consensus.Store())
	if last == nil || dg.Cfg.Now().Sub(last.At) > recoveryReportTime {
		return err
	}

	const layout = "2006-01-02 15:04:05 UTC"
	o.Warnings = append(o.Warnings, "the cluster was recovered from damaged Raft files on "+last.Node+" at "+last.At.UTC().Format(layout)+
		"; changes after "+last.StateAt.UTC().Format(layout)+` were lost, so revoked tokens may be valid again: check "skein token ls"`)
	return nil
}

// addHeld reports a held project.
func (dg *Diagnoser) addHeld(o *Overview, h *release.History) error {
	if h.Hold == nil || h.Run.Active() {
		return nil
	}
	project, err := recovery.ReadProject(dg.Cfg.Consensus.Store(), h.Namespace)
	if err != nil {
		return err
	}

	services := project.HeldServices()
	text := describeHeld(h, services)
	isForgotten := len(services) == 0 && dg.Cfg.Now().Sub(h.Hold.Since) > recoveryReportTime
	switch {
	case len(services) == 0 && len(h.Hold.Applied) > 0: // the hold is about to end
	case h.Hold.Is(release.HoldChecking), isForgotten:
		o.Notes = append(o.Notes, text)
	default:
		p := projectProblem(h, "held", text).withRemedy(applyhint.Command(h.Namespace))
		p.Since = h.Hold.Since
		p.Final = true
		o.add(p)
	}
	return nil
}

// describeHeld returns why the services of a project are held, and the way out.
func describeHeld(h *release.History, services []string) string {
	hold := h.Hold
	advice := release.ApplyAdvice(h.Namespace) + ", which keeps the digests that last ran for its tags"
	switch {
	case len(hold.Applied) > 0:
		return h.Subject() + " starts no Pods of " + strings.Join(services, ", ") + ", which may be older than its data, and which no apply has written since; " +
			release.ApplyAdvice(h.Namespace) + ", with their --profile, or with --remove-orphans if they are no longer in it"
	case hold.Is(release.HoldChecking):
		return h.Subject() + " starts no Pods until the nodes have reported what last ran on its data"
	case hold.Is(release.HoldUnproven):
		return h.Subject() + " starts no Pods, because it may be older than its data: " + hold.Reason + "; " + release.ApplyAdvice(h.Namespace)
	case len(services) == 0:
		return h.Subject() + " is not running: " + hold.Reason + "; adopt its unknown volumes, except deleted ones, and then " + advice
	}
	return h.Subject() + " is stopped, because it may be older than its data: " + hold.Reason + "; " + advice
}

// attributeToHolds makes the hold of a project the cause of its outage.
func (dg *Diagnoser) attributeToHolds(o *Overview) {
	for i := range o.Problems {
		p := &o.Problems[i]
		if h := o.projects[p.Namespace]; h != nil && h.Hold != nil && dg.isOutage(p) {
			p.causes = append(slices.Clone(p.causes), projectProblem(h, "held", "").ID)
		}
	}
}

// explainHeld explains a workload or a Pod of a held project.
func (f *facts) explainHeld(e *printer.Explanation, obj object.Object) {
	template, hasPods := object.PodTemplateOf(obj)
	if !hasPods || !release.InProject(obj.GetNamespace(), template.Meta.Labels) {
		return
	}
	h, err := object.ReadHistory(f.Cfg.Consensus.Store(), object.ProjectHistoryKey(obj.GetNamespace()))
	service := template.Meta.Labels[release.LabelService]
	if f.failed(err) || !h.Hold.Keeps(service) {
		return
	}

	lines := []string{describeHeld(h, []string{service})}
	for _, c := range slices.Concat(template.Spec.InitContainers, template.Spec.Containers) {
		if digest := h.Hold.Digest(podspec.FamiliarImage(c.Image)); digest != "" {
			lines = append(lines, "The image that last ran for "+c.Image+" is "+digest+".")
		}
	}
	addProblems(e, kind.Finding{About: "recovery", At: h.Hold.Since, Title: "Its project is held", Lines: lines})
}

// failIfHeld ends the wait for a Deployment whose project creates no Pods until its next apply.
func (dg *Diagnoser) failIfHeld(s *Progress, d *appsv1.Deployment) error {
	labels := d.Spec.Template.Labels
	if s.Done || !release.InProject(d.Namespace, labels) {
		return nil
	}
	h, err := object.ReadHistory(dg.Cfg.Consensus.Store(), object.ProjectHistoryKey(d.Namespace))
	if err != nil {
		return err
	}

	service := labels[release.LabelService]
	mayEnd := h.Run.Active() || h.Hold.Is(release.HoldChecking)
	if !h.Hold.Keeps(service) || mayEnd {
		return nil
	}
	s.Done = true
	s.ExitCode = backend.ExitPending
	s.Error = describeHeld(h, []string{service})
	s.Hint = ""
	return nil
}
