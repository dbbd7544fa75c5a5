// Package snapshots has the snapshots taken that a History requests, and deletes those that none keeps.
package snapshots

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/retention"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// pollInterval is the delay between two checks of a pending snapshot.
const pollInterval = 250 * time.Millisecond

// Volumes takes and deletes snapshots. The caller must not hold the turn.
type Volumes interface {
	SnapshotForRelease(ctx context.Context, req storage.ReleaseSnapshotRequest) ([]storage.ReleaseClaim, error)
	RetainReleaseSnapshots(ctx context.Context, namespace string, reasons map[string]storage.KeepReason) error
	JoinCut(ctx context.Context, node, id string, stage storage.CutStage) error
}

// A Controller manages the snapshots of releases. Only one goroutine may use it.
type Controller struct {
	term      *controller.Term
	live      *observe.Cluster
	histories *history.Catalog
	volumes   Volumes

	directories Directories
	wake        func(state.Key) // requests a call to Take
	jobs        map[state.Key]*job
	running     sync.WaitGroup

	timers  observe.Timers[state.Key]
	reasons map[string]retention.Reasons // as the volumes last received them, by namespace
}

// New returns a Controller for one term.
func New(term *controller.Term, live *observe.Cluster, histories *history.Catalog, volumes Volumes, dirs Directories, wake func(state.Key)) *Controller {
	return &Controller{
		term: term, live: live, histories: histories, volumes: volumes, directories: dirs, wake: wake, jobs: map[state.Key]*job{},
		timers: observe.Timers[state.Key]{}, reasons: map[string]retention.Reasons{},
	}
}

// Forget drops the state of a deleted History.
func (c *Controller) Forget(key state.Key) {
	if j := c.jobs[key]; j != nil {
		j.cancel()
	}
	delete(c.jobs, key)
	delete(c.timers, key)
	delete(c.reasons, key.Namespace)
}

const (
	// snapshotStartTimeout is how long a Deployment's snapshot may wait for its volume, as after an election.
	snapshotStartTimeout = 3 * time.Second
	// snapshotTimeout is how long a release waits for a snapshot, including the Pods' hooks.
	snapshotTimeout = time.Minute
	// stoppedSnapshotTimeout replaces snapshotTimeout while the wait prolongs an outage.
	stoppedSnapshotTimeout = 10 * time.Second
)

// Take has the pending snapshots of a History taken, and records the result.
func (c *Controller) Take(ctx context.Context, h *history.Copy) (time.Duration, error) {
	if r := h.PendingDirectories(); r != nil {
		recorded, err := c.takeDirectories(ctx, h, r)
		if recorded && err == nil {
			err = c.DeleteUnused(ctx, h.Namespace)
		}

		// While the project runs, the job also covers the mirrored volumes.
		hasOwnCut := r.Data.AfterStop && len(r.Data.In(storage.ClaimPending)) > 0
		if recorded || err != nil || !hasOwnCut {
			return 0, err
		}
	}
	return c.takeClaims(ctx, h, h.Pending())
}

// snapshotName returns the name for the snapshot of the data that r leaves.
func snapshotName(h *history.Copy, r *release.Release) string {
	if h.IsProject() {
		return fmt.Sprint("before-release-", r.Number+1)
	}
	return fmt.Sprint("before-revision-", r.Next)
}

// takeClaims is Take for the mirrored volumes.
func (c *Controller) takeClaims(ctx context.Context, h *history.Copy, r *release.Release) (time.Duration, error) {
	data := r.Data
	extended, err := c.extendToProject(h, r)
	if err != nil {
		return 0, err
	}
	if extended {
		return 0, c.histories.Commit(ctx, h)
	}

	elapsed := c.timers.Elapsed(h.Key(), data.Request)
	timeout := snapshotTimeout
	if data.AfterStop {
		timeout = stoppedSnapshotTimeout
	}

	req := storage.ReleaseSnapshotRequest{Namespace: h.Namespace, Request: data.Request, Final: elapsed >= snapshotStartTimeout}
	req.Name = snapshotName(h, r)
	if h.IsProject() {
		req.Final = elapsed >= timeout
	}
	for _, claim := range data.Claims {
		req.Claims = append(req.Claims, claim.Claim)
	}

	earlier := data.Claims
	claims, err := c.volumes.SnapshotForRelease(ctx, req)
	problem := fmt.Sprint("it was not taken within ", timeout)
	switch {
	case err == nil:
		data.Claims = claims
	case elapsed < timeout:
		return 0, err
	default:
		problem = err.Error()
	}
	if len(data.In(storage.ClaimPending)) > 0 && elapsed < timeout {
		if elapsed >= snapshotStartTimeout && !slices.Equal(earlier, claims) {
			return pollInterval, c.histories.Commit(ctx, h) // the reason for the wait has changed
		}
		return pollInterval, nil
	}

	for _, late := range data.In(storage.ClaimPending) {
		*data.Claim(late.Claim) = storage.ReleaseClaim{Claim: late.Claim, State: storage.ClaimFailed, Problem: cmp.Or(late.Problem, problem)}
	}
	if err := c.recordSnapshots(ctx, h, r); err != nil {
		return 0, err
	}
	return 0, c.DeleteUnused(ctx, h.Namespace)
}

// recordSnapshots commits the result of r's snapshots, which lets the release or rollout continue.
func (c *Controller) recordSnapshots(ctx context.Context, h *history.Copy, r *release.Release) error {
	changed := []*history.Copy{h}
	if !h.IsProject() {
		project, err := c.shareWithProject(h, r)
		if err != nil {
			return err
		}
		if project != nil {
			changed = append(changed, project)
		}
	}

	warnings := history.SnapshotWarnings(r)
	if h.Run.Active() && !h.Run.NeedsSnapshot { // otherwise its result has the reason
		h.Run.Warnings = append(h.Run.Warnings, warnings...)
	}

	if err := c.histories.Commit(ctx, changed...); err != nil {
		return err
	}
	for _, warning := range warnings {
		c.histories.Event(h, corev1.EventTypeWarning, "SnapshotSkipped", warning)
	}
	return nil
}

// UpdateRetention follows the outcome of a release and the expiry of snapshots. It reports whether h is
// stale afterwards.
func (c *Controller) UpdateRetention(ctx context.Context, h *history.Copy) (changed bool, err error) {
	count := len(h.Releases)
	retention.Apply(h.History, object.SnapshotFinder(c.term.Store, h.Namespace))
	if len(h.Releases) < count { // this frees their Contents and images
		return true, c.histories.Update(ctx, h.Key(), func(current *history.Copy) error {
			if current.UID != h.UID {
				return nil
			}
			return c.histories.Commit(ctx, current)
		})
	}

	reasons, err := c.keepReasons(h.Namespace)
	if err != nil || maps.Equal(reasons, c.reasons[h.Namespace]) {
		return false, err
	}
	return false, c.DeleteUnused(ctx, h.Namespace)
}

func (c *Controller) keepReasons(namespace string) (retention.Reasons, error) {
	var histories []*release.History
	for _, row := range c.term.Store.List(release.KindHistory, namespace, "") {
		h, err := object.Decode[release.History](row)
		if err != nil {
			return nil, err
		}
		histories = append(histories, h)
	}

	reasons := retention.ForNamespace(histories, object.SnapshotFinder(c.term.Store, namespace))
	if j := c.jobs[object.ProjectHistoryKey(namespace)]; j != nil {
		for attempt := range maxAttempts {
			reasons[j.attemptRequest(attempt)] = storage.KeepNewest
		}
	}
	return reasons, nil
}

// DeleteUnused deletes the snapshots of releases that no History keeps. Only the queue's
// goroutine and its jobs start such snapshots, so none without a reason can appear meanwhile.
func (c *Controller) DeleteUnused(ctx context.Context, namespace string) error {
	reasons, err := c.keepReasons(namespace)
	if err != nil {
		return err
	}
	if err := c.volumes.RetainReleaseSnapshots(ctx, namespace, reasons); err != nil {
		return err
	}
	if err := c.directories.Retain(ctx, namespace, reasons); err != nil {
		return err
	}
	c.reasons[namespace] = reasons
	return nil
}
