package releases

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/imagename"
)

// The workloads of a held project may be older than its data. Its apply is therefore always a release, and has
// no way back: no trial, no rollback, and no snapshot that an undo could pair with those workloads.

// refuseHeld returns the error for anything but an apply that would start a held project.
func refuseHeld(h *release.History) error {
	if h.Hold == nil {
		return nil
	}
	return history.Refuse(release.ApplyAdvice(h.Namespace), "%s is held, because it may be older than its data", h.Subject())
}

// checkAdopted refuses to change a held project while a node has the data of one of its missing claims. An apply
// would start the project on an empty volume.
func (c *Controller) checkAdopted(h *release.History) error {
	if h.Hold == nil || c.cfg.UnknownVolumes == nil {
		return nil
	}

	var claims, commands []string
	for _, v := range c.cfg.UnknownVolumes() {
		isAdoptable := v.GetNamespace() == h.Namespace && !v.GetDeleted() && v.GetProblem() == ""
		_, hasClaim := c.term.Store.Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: h.Namespace, Name: v.GetClaim()})
		if isAdoptable && !hasClaim && !slices.Contains(claims, v.GetClaim()) {
			claims = append(claims, v.GetClaim())
			commands = append(commands, fmt.Sprintf(`"skein volume undelete %s -n %s --volume %s"`, v.GetClaim(), h.Namespace, v.GetVolume()))
		}
	}
	if len(claims) == 0 {
		return nil
	}
	return history.Refuse("first run "+strings.Join(commands, " and ")+"; an adopted volume that you do not need can then be deleted",
		"%s would start without its data: the cluster has yet to adopt %s", h.Subject(), strings.Join(claims, ", "))
}

// checkHeldImages refuses a draft that is provably older than the data of a held project, or that nothing can be
// compared with. It warns about any other that may be older.
func (d *draft) checkHeldImages(h *release.History) error {
	if h.Hold == nil {
		return nil
	}

	live := plan.ListImages(d.Live)
	older, doubted := compareWithLastRan(h.Hold, live, plan.ListImages(d.Desired))
	if len(older) > 0 {
		return history.Refuse("apply the newest Compose file, or set that image in this one; an earlier version can be applied afterwards",
			"the file is older than the data of %s: %s", h.Subject(), strings.Join(older, "; "))
	}
	if len(doubted) > 0 && len(live) == 0 {
		return history.Refuse("apply the newest Compose file, or set that image in this one; another version can be applied afterwards",
			"the file may be older than the data of %s: %s", h.Subject(), strings.Join(doubted, "; "))
	}
	for _, text := range doubted {
		d.run.Warn(text)
	}
	return nil
}

// compareWithLastRan describes the desired images that have another tag than the one that last ran. Those in older
// are still the ones of the recovered state, which a lost release has replaced.
func compareWithLastRan(hold *release.Hold, live, desired []release.Image) (older, doubted []string) {
	for _, image := range desired {
		reference := podspec.FamiliarImage(image.Reference)
		if hold.Digest(reference) != "" || !hold.Keeps(image.Service) {
			continue
		}

		for _, lastRan := range slices.Sorted(maps.Keys(hold.Digests)) {
			has := func(other release.Image) bool { return podspec.FamiliarImage(other.Reference) == lastRan }
			if imagename.Repository(lastRan) != imagename.Repository(reference) || slices.ContainsFunc(desired, has) {
				continue
			}

			text := fmt.Sprintf("service %s has the image %s, but %s last ran on the project's data", image.Service, reference, lastRan)
			isUnchanged := slices.ContainsFunc(live, func(other release.Image) bool {
				return other.Service == image.Service && other.Reference == image.Reference
			})
			if isUnchanged && !slices.ContainsFunc(live, has) {
				older = append(older, text)
			} else {
				doubted = append(doubted, text)
			}
		}
	}
	return older, doubted
}

// takeOverData prepares a step whose objects have been written, and whose service is still held.
func (r *runner) takeOverData(ctx context.Context, h *history.Copy, user write.Actor, s *release.Step) error {
	if s.Service == "" || !h.Hold.Keeps(s.Service) {
		return nil
	}
	if !plan.IsLongRunning(s) {
		return r.writer.DeleteScheduledJobs(ctx, h, user) // they have the earlier template
	}
	return r.writer.TakeOverData(ctx, observe.KeyOf(h.Namespace, s.Workload))
}
