package releases

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/imageupdate"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/trial"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionregistration"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/applyhint"
)

// maxTrialTime limits the settling time and the deadline of a trial.
const maxTrialTime = 24 * time.Hour

func withoutTrial(project string) string {
	return "to update it anyway, " + applyhint.Run(project) + ", without --trial; add --pull for the newest image of every tag"
}

// planTrial returns the trial for a draft, or nil if there is no data to protect.
func (c *Controller) planTrial(h *history.Copy, req checkedRequest, d *draft) (*release.Trial, error) {
	claims, err := c.trialClaims(h.Namespace, d, req.GetNewClaims())
	if err != nil || len(claims) == 0 {
		return nil, err
	}

	if c.cfg.Closures == nil || c.cfg.Inspector == nil || c.cfg.TrialVolumes == nil {
		return nil, history.Refuse(withoutTrial(h.Namespace), "this cluster does not support trials")
	}
	if err := c.checkClosable(h.Namespace, d, claims); err != nil {
		return nil, err
	}
	if h.Trial.IsStuck() {
		return nil, history.Refuse("to open it, "+applyhint.Run(h.Namespace)+", without --trial", "%s is still closed after its last trial", h.Subject())
	}
	if reason := whyUnhealthy(d.Input); reason != "" {
		return nil, history.Refuse(`"skein status" shows the details; `+withoutTrial(h.Namespace), "a trial needs a healthy project, but %s", reason)
	}

	options := req.GetTrial()
	limits := []int64{options.GetSettleMs(), options.GetDeadlineMs()}
	if slices.Min(limits) < 0 || slices.Max(limits) > maxTrialTime.Milliseconds() {
		return nil, history.Refuse("", "the settling time and the deadline of a trial must be between 0 and %s", maxTrialTime)
	}
	return &release.Trial{
		ID: req.GetId(), User: req.User, Unattended: req.Unattended, Claims: claims, Exited: exitedServices(d.Seen),
		Settle:   cmp.Or(time.Duration(options.GetSettleMs())*time.Millisecond, release.DefaultSettle),
		Deadline: cmp.Or(time.Duration(options.GetDeadlineMs())*time.Millisecond, release.DefaultDeadline),
		Phase:    release.TrialPreparing, Since: c.live.Now(), Generation: c.live.Generation(),
	}, nil
}

// trialClaims returns the claims with data that either version can change. It refuses data that can
// have no snapshot.
func (c *Controller) trialClaims(namespace string, d *draft, newClaims []string) (claims []string, _ error) {
	mounts := object.MountsOf(c.term.Store, slices.Concat(d.Live, d.Desired)...)
	if paths := mounts.WritableHostPaths(); len(paths) > 0 {
		return nil, history.Refuse("mount it with :ro, or keep the data in a named volume", "a trial cannot undo writes to the host path %s", paths[0])
	}

	mounted := object.MountsOf(c.term.Store, d.Live...).Claims
	for _, name := range mounts.WritableClaims() {
		pv, err := c.live.VolumeOf(namespace, name)
		isNew := !mounted[name] && slices.Contains(newClaims, name)
		switch {
		case err != nil:
			return nil, err
		case pv == nil && namesVolume(d.Desired, name):
			return nil, history.Refuse(withoutTrial(namespace), "a trial cannot undo writes to persistentvolumeclaim/%s, because it adds existing storage without a snapshot", name)
		case pv == nil, isNew && storage.IsManaged(pv):
		case !storage.IsManaged(pv):
			return nil, history.Refuse(withoutTrial(namespace), "a trial cannot undo writes to persistentvolumeclaim/%s, because the cluster does not manage its storage", name)
		case !storage.OwnershipOf(pv).Mirrored:
			return nil, history.Refuse(fmt.Sprintf(`to convert it, run "skein volume mirror %s -n %s"`, name, namespace),
				"a trial needs a snapshot of persistentvolumeclaim/%s, but that is a directory", name)
		default:
			claims = append(claims, name)
		}
	}
	if len(claims) == 0 {
		return nil, nil
	}
	return c.withReadOnlyClaims(namespace, claims, mounted)
}

// withReadOnlyClaims adds the other mounted claims that are mirrored. They return to the snapshot too,
// so nothing outside the project may write to them meanwhile.
func (c *Controller) withReadOnlyClaims(namespace string, claims []string, mounted map[string]bool) ([]string, error) {
	for _, name := range slices.Sorted(maps.Keys(mounted)) {
		pv, err := c.live.VolumeOf(namespace, name)
		if err != nil {
			return nil, err
		}

		mirrored := pv != nil && storage.IsManaged(pv) && storage.OwnershipOf(pv).Mirrored
		if mirrored && !slices.Contains(claims, name) {
			claims = append(claims, name)
		}
	}
	return claims, nil
}

// namesVolume reports whether a claim requests a particular volume, such as an NFS export.
func namesVolume(project plan.Objects, name string) bool {
	claim, ok := project.Find(release.Ref{Kind: object.KindPersistentVolumeClaim, Name: name}).(*corev1.PersistentVolumeClaim)
	return ok && claim.Spec.VolumeName != ""
}

// checkClosable refuses a project that cannot be separated from everything else, or brought back.
func (c *Controller) checkClosable(namespace string, d *draft, claims []string) error {
	for _, w := range slices.Concat(d.Live, d.Desired).Workloads() {
		if template, _ := object.PodTemplateOf(w); template.Spec.HostNetwork {
			return history.Refuse(withoutTrial(namespace), "a trial cannot close service %s, because it uses the host's network", plan.ServiceOf(w))
		}
	}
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

// whyUnhealthy returns why the live project cannot be the measure for a new version, or "".
func whyUnhealthy(in plan.Input) string {
	workloads := in.Live.Workloads()
	if len(workloads) == 0 {
		return "it is not running"
	}

	for _, w := range workloads {
		name := plan.ServiceOf(w)
		seen := in.Seen[name]
		d, isDeployment := w.(*appsv1.Deployment)
		failed := slices.ContainsFunc(slices.Collect(maps.Values(seen.ExitCodes)), func(code int) bool { return code != 0 })
		switch {
		case object.KindOf(w).Name == object.KindJob:
		case isDeployment && d.Spec.Paused:
			return "the rollout of service " + name + " is paused"
		case !seen.Available && !seen.Ready, failed:
			return "service " + name + " is not available: " + seen.Reason
		}
	}
	return ""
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
	}

	if t.Undecided() {
		if err := c.histories.AbortTrial(ctx, h, user+" has canceled the release"); err != nil {
			return "", err
		}
	}
	return h.Trial.Summary(), nil
}
