package releases

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

const (
	// snapshotStartTimeout is how long a snapshot may wait for its volume, as after an election.
	snapshotStartTimeout = 3 * time.Second
	// snapshotTimeout is how long a release waits for a snapshot, including the Pods' hooks.
	snapshotTimeout = time.Minute
	// stoppedSnapshotTimeout replaces snapshotTimeout while the wait prolongs an outage.
	stoppedSnapshotTimeout = 10 * time.Second
)

// takeSnapshots has the pending snapshots of a History taken, and records the result.
func (c *Controller) takeSnapshots(ctx context.Context, h *history) (time.Duration, error) {
	r := h.Pending()
	data := r.Data
	elapsed := c.elapsed(h, data.Request)
	timeout := snapshotTimeout
	if data.AfterStop {
		timeout = stoppedSnapshotTimeout
	}

	req := storage.ReleaseSnapshotRequest{Namespace: h.Namespace, Request: data.Request, Final: elapsed >= snapshotStartTimeout}
	req.Name = fmt.Sprint("before-revision-", r.Next)
	if h.IsProject() {
		req.Name = fmt.Sprint("before-release-", r.Number+1)
	}
	for _, claim := range data.Claims {
		req.Claims = append(req.Claims, claim.Claim)
	}

	claims, err := c.cfg.Volumes.SnapshotForRelease(ctx, req)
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
		return pollInterval, nil
	}

	for _, late := range data.In(storage.ClaimPending) {
		*data.Claim(late.Claim) = storage.ReleaseClaim{Claim: late.Claim, State: storage.ClaimFailed, Problem: problem}
	}
	if err := c.recordSnapshots(ctx, h, r); err != nil {
		return 0, err
	}
	return 0, c.deleteUnusedSnapshots(ctx, h.Namespace)
}

// recordSnapshots commits the result of r's snapshots, which lets the release or rollout continue.
func (c *Controller) recordSnapshots(ctx context.Context, h *history, r *release.Release) error {
	warnings := snapshotWarnings(r)
	changed := []*history{h}
	if !h.IsProject() {
		project, err := c.shareWithProject(h, r)
		if err != nil {
			return err
		}
		if project != nil {
			changed = append(changed, project)
		}
	}

	if err := c.commit(ctx, changed...); err != nil {
		return err
	}
	for _, warning := range warnings {
		c.event(h, corev1.EventTypeWarning, "SnapshotSkipped", warning)
	}
	return nil
}

// event records an Event about the Deployment or the Namespace of a History.
func (c *Controller) event(h *history, eventType, reason, text string) {
	key := state.Key{Kind: object.KindNamespace, Name: h.Namespace}
	if !h.IsProject() {
		key = deploymentKey(h.Namespace, release.DeploymentOf(h.Name))
	}
	if row, ok := c.term.Store.Get(key); ok {
		about := controller.Subject{Kind: key.Kind, ApiVersion: object.KindsByName[key.Kind].APIVersion, Namespace: key.Namespace, Name: key.Name, Uid: row.UID}
		c.term.Events.Add(controller.NewEvent(about, eventType, reason, text))
	}
}

// shareWithProject lets a project's release use the snapshots that were taken between the stop and
// the start of one of its services. They also have the writes since the release began. It returns
// the changed History of the project, or nil if the first snapshots must stay.
func (c *Controller) shareWithProject(h *history, r *release.Release) (*history, error) {
	project, err := c.read(object.ProjectHistoryKey(h.Namespace))
	if err != nil {
		return nil, err
	}
	head := project.Head()
	if !r.Data.AfterStop || head == nil || head.Origin != release.ByApply || project.Undo != nil || project.Pending() != nil ||
		head.Outcome != release.InProgress && head.Outcome != release.RollingOut {
		return nil, nil
	}
	previous := project.Numbered(head.Number - 1)
	replacedBefore := h.Newest(func(other *release.Release) bool { return other != r && !other.At.Before(head.At) })
	if previous == nil || previous.Data == nil || replacedBefore != nil {
		return nil, nil
	}

	live, err := c.projectObjects(h.Namespace, append([]string{object.KindPersistentVolumeClaim}, workloadKinds...))
	if err != nil {
		return nil, err
	}
	deployment := live.find(deploymentKey(h.Namespace, release.DeploymentOf(h.Name)))
	saved := r.Data.In(storage.ClaimSaved)
	if deployment == nil || len(saved) == 0 || c.mayHaveWritten(live, deployment, saved, head.At) {
		return nil, nil
	}

	for _, claim := range saved {
		if entry := previous.Data.Claim(claim.Claim); entry != nil {
			*entry = claim
		}
	}
	return project, nil
}

// mayHaveWritten reports whether the release that began at since may have changed the claims of a
// Deployment. Any new Pod may be a client of the Deployment, except those that it depends on.
func (c *Controller) mayHaveWritten(live objects, deployment object.Object, claims []storage.ReleaseClaim, since time.Time) bool {
	namespace := deployment.GetNamespace()
	var names []string
	for _, claim := range claims {
		names = append(names, namespace+"/"+claim.Claim)
		if obj := live.find(claimKey(namespace, claim.Claim)); obj != nil && obj.GetAnnotations()[annotationChecksum] != "" {
			return true // an apply first copies the edits of local files
		}
	}
	upstream := live.upstreamOf(serviceOf(deployment))

	c.term.Cache.Lock()
	defer c.term.Cache.Unlock()
	for _, pod := range c.term.Cache.ByNamespace[namespace] {
		if pod.Node == "" || pod.Created.Before(since) {
			continue
		}
		mounts := slices.ContainsFunc(pod.Lasting(), func(claim string) bool { return slices.Contains(names, claim) })
		if mounts || !slices.Contains(upstream, pod.Labels[release.LabelService]) {
			return true
		}
	}
	return false
}

// dependenciesOf returns the services that a workload names in depends_on.
func dependenciesOf(workload object.Object) (services []string) {
	for entry := range strings.SplitSeq(workload.GetAnnotations()[release.AnnotationDependsOn], ",") {
		if name, _, _ := strings.Cut(entry, ":"); name != "" {
			services = append(services, name)
		}
	}
	return services
}

// upstreamOf returns a service and those that it depends on, directly or indirectly.
func (list objects) upstreamOf(service string) []string {
	services := []string{service}
	for i := 0; i < len(services); i++ {
		for _, workload := range list.workloads() {
			if serviceOf(workload) != services[i] {
				continue
			}
			for _, dependency := range dependenciesOf(workload) {
				if !slices.Contains(services, dependency) {
					services = append(services, dependency)
				}
			}
		}
	}
	return services
}

// deleteUnusedSnapshots deletes the snapshots of releases to which no History refers. Only the
// queue's goroutine starts such snapshots, so none can appear meanwhile.
func (c *Controller) deleteUnusedSnapshots(ctx context.Context, namespace string) error {
	used := map[string]bool{} // IDs of snapshots and of pending requests
	for _, row := range c.term.Store.List(release.KindHistory, namespace, "") {
		h, err := object.Decode[release.History](row)
		if err != nil {
			return err
		}
		for _, r := range h.Releases {
			for _, claim := range r.Data.In(storage.ClaimSaved) {
				used[claim.Snapshot] = true
			}
			if len(r.Data.In(storage.ClaimPending)) > 0 {
				used[r.Data.Request] = true
			}
		}
	}

	keep := func(snapshot storage.Snapshot) bool { return used[snapshot.ID] || used[snapshot.Request] }
	return c.cfg.Volumes.DeleteReleaseSnapshots(ctx, namespace, keep)
}
