package releases

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/internal/applyhint"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/imageupdate"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/trial"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionregistration"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/autoupdate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// maxTrialTime limits the settling time and the deadline of a trial.
const maxTrialTime = 24 * time.Hour

// maxExposed limits release.Trial.Exposed, in bytes.
const maxExposed = 32 << 10

func withoutTrial(project string) string {
	return "to update it anyway, " + applyhint.Run(project) + ", without --trial; add --pull for the newest image of every tag"
}

// planTrial returns the trial for a draft, or nil if there is no data to protect.
func (c *Controller) planTrial(h *history.Copy, req checkedRequest, d *draft) (*release.Trial, error) {
	if err := checkTrialOptions(req.GetTrial()); err != nil {
		return nil, err
	}
	data, err := c.protectionOf(h.Namespace, d.Live, d.Desired, req.GetNewClaims(), req.GetTrial())
	if err != nil || data.isEmpty() {
		return nil, err
	}
	if h.Head() == nil && len(d.Live.Workloads()) == 0 && len(data.claims) == 0 {
		return nil, history.Refuse("omit --trial for the first release", "a trial compares a version with the running one, but %s is not running", h.Subject())
	}
	t := c.newTrial(req, d, data)

	if c.cfg.Closures == nil || c.cfg.Inspector == nil || c.cfg.TrialVolumes == nil {
		return nil, history.Refuse(withoutTrial(h.Namespace), "this cluster does not support trials")
	}
	if err := c.checkClosable(h.Namespace, d, t.AllClaims()); err != nil {
		return nil, err
	}
	if h.Trial.IsStuck() {
		return nil, history.Refuse("to open it, "+applyhint.Run(h.Namespace)+", without --trial; add --pull for the newest image of every tag", "%s is still closed after its last trial", h.Subject())
	}
	t.Broken = c.brokenByUpdate(h.History, d.Input)
	if reason := whyUnhealthy(d.Input, t.Broken); reason != "" {
		return nil, history.Refuse(`"skein status" shows the details; `+withoutTrial(h.Namespace), "a trial needs a healthy project, but %s", reason)
	}

	return t, nil
}

func (c *Controller) newTrial(req checkedRequest, d *draft, data protection) *release.Trial {
	if data.overlay != nil {
		data.overlay.ID = c.term.UID()
	}

	options := req.GetTrial()
	return &release.Trial{
		ID: req.GetId(), User: req.User, Unattended: req.Unattended, Claims: data.claims, Exited: exitedServices(d.Seen),
		Settle:   cmp.Or(time.Duration(options.GetSettleMs())*time.Millisecond, release.DefaultSettle),
		Deadline: cmp.Or(time.Duration(options.GetDeadlineMs())*time.Millisecond, release.DefaultDeadline),
		Phase:    release.TrialPreparing, Since: c.live.Now(), Generation: c.live.Generation(),

		Rehearses: true, Overlay: data.overlay, Unisolated: options.GetUnisolated(),
		OnlyPulls: d.onlyPulls() && !c.hasPushedImage(req.GetApply().GetNamespace(), d.run),
		Check:     release.PageCheck{Path: options.GetCheckPath(), Text: options.GetCheckText()}, Exposed: options.GetExposed(),
	}
}

func checkTrialOptions(options *skeinv1.TrialOptions) error {
	limits := []int64{options.GetSettleMs(), options.GetDeadlineMs()}
	if slices.Min(limits) < 0 || slices.Max(limits) > maxTrialTime.Milliseconds() {
		return history.Refuse("", "the settling time and the deadline of a trial must be between 0 and %s", maxTrialTime)
	}

	if len(strings.Join(options.GetExposed(), " ")) > maxExposed {
		return history.Refuse("list fewer ports in expose", "the list of exposed ports exceeds %d KiB", maxExposed>>10)
	}

	hasCheck := options.GetCheckPath()+options.GetCheckText() != ""
	if hasCheck {
		if err := autoupdate.ValidateCheck(options.GetCheckPath(), options.GetCheckText()); err != nil {
			return history.Refuse("", "trial.check is invalid: %v", err)
		}
	}
	return nil
}

// onlyPulls reports whether a draft changes nothing but the digests of tags.
func (d *draft) onlyPulls() bool {
	if len(d.run.Updates) > 0 {
		return true
	}

	isOwnWrite := func(change release.Change) bool {
		desired := d.Desired.Find(change.Ref)
		if change.Kind == object.KindJob { // its name follows its digests
			return !hasSameEffect(desired, d.Live.WorkloadOf(plan.ServiceOf(desired)))
		}
		return !hasSameEffect(desired, d.Live.Find(change.Ref))
	}
	isOwnDeletion := func(change release.Change) bool { return change.Kind != object.KindJob }
	return len(d.Files) == 0 && !slices.ContainsFunc(d.Writes, isOwnWrite) && !slices.ContainsFunc(d.Deletes, isOwnDeletion)
}

// hasPushedImage reports whether a run installs an image that the user has built or uploaded.
func (c *Controller) hasPushedImage(namespace string, run *release.Run) bool {
	isPushed := func(change release.ImageChange) bool {
		reference, digest := splitImage(change.To)
		return object.IsPushedImage(c.term.Store, namespace, reference, digest)
	}
	return slices.ContainsFunc(run.Steps, func(s release.Step) bool { return slices.ContainsFunc(s.Images, isPushed) })
}

// checkClosable refuses a project that cannot be separated from everything else, or brought back.
func (c *Controller) checkClosable(namespace string, d *draft, claims []string) error {
	for _, change := range d.Deletes {
		if change.Kind == object.KindPersistentVolumeClaim {
			return history.Refuse("delete it after the trial", "a trial cannot undo the deletion of persistentvolumeclaim/%s", change.Name)
		}
	}
	if reason := c.live.ForeignUser(namespace, claims); reason != "" {
		return history.Refuse(withoutTrial(namespace), "a trial cannot close the project, because %s", reason)
	}
	return c.checkNoWebhook(namespace, d.Live)
}

// checkNoWebhook refuses a project without which the cluster might reject writes.
func (c *Controller) checkNoWebhook(namespace string, live plan.Objects) error {
	rows := slices.Concat(
		c.term.Store.List(object.KindMutatingWebhookConfiguration, "", ""),
		c.term.Store.List(object.KindValidatingWebhookConfiguration, "", ""),
	)
	for _, row := range rows {
		obj, err := object.DecodeAny(row)
		if err != nil {
			return err
		}

		hooks := admissionregistration.Webhooks(obj)
		for i := range hooks {
			service := hooks[i].ClientConfig.Service
			if service == nil || service.Namespace != namespace {
				continue
			}
			if live.Find(release.Ref{Kind: object.KindService, Name: service.Name}) != nil {
				return history.Refuse(withoutTrial(namespace), "a trial cannot close the project, because it serves the admission webhook %s", hooks[i].Name)
			}
		}
	}
	return nil
}

func exitedServices(seen map[string]plan.Status) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(seen)), func(name string) bool { return len(seen[name].Exited) == 0 })
}

// checkUnattended refuses an automatic update that would also repeat a change that has failed.
func checkUnattended(h *history.Copy, d *draft) error {
	for _, w := range d.Live.Workloads() {
		if d.Seen[plan.ServiceOf(w)].Health == plan.RolledBack && d.trial != nil {
			return imageupdate.RefuseRolledBack(h, w)
		}
	}
	return nil
}

// cancelTrial is Cancel for a project with an active trial.
func (c *Controller) cancelTrial(ctx context.Context, h *history.Copy, user, id string) (summary string, _ error) {
	t := h.Trial
	mayEnd := t.IsStuck() && (h.Undo == nil || h.Undo.Stuck())
	switch {
	case id == "" && mayEnd:
		return "", nil // the project stays closed until its services have been deleted
	case id == "" && t.Undecided() && !t.In(release.TrialPreparing):
		hint := `try again when it has finished, or undo it with "` + h.Command("abort") + `"`
		return "", history.Refuse(hint, "%s is in progress", trial.Describe(h.History))
	case id == "" && !t.Undecided():
		return "", history.Refuse(`try again when it has finished; "skein status" shows its progress`, "%s is in progress", trial.Describe(h.History))
	case id != "" && id != t.ID:
		return "", nil
	case t.Repeated() && t.IsStuck():
		return "", history.Refuse(`"skein status" shows how to open the project`, "the second run has used the real data, so the trial cannot be aborted")
	case t.Repeated():
		hint := `to follow it, run "` + h.Command("status", "-w") + `"`
		return "", history.Refuse(hint, "the second run is using the real data, so the trial cannot be aborted")
	}

	if t.Undecided() {
		if err := c.histories.AbortTrial(ctx, h, user+" has canceled the release"); err != nil {
			return "", err
		}
	}
	return h.Trial.Summary(), nil
}
