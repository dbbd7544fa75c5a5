package holds

import (
	"context"
	"maps"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/cluster/recovery"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/volumename"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// syncProject takes the next step for a held project, and reports whether another one follows soon.
func (c *checker) syncProject(ctx context.Context, namespace string) (active bool, _ error) {
	endTurn, err := c.TakeTurn(ctx) // no Pod is created between the read and the commit
	if err != nil {
		return false, err
	}
	defer endTurn()

	project, err := recovery.ReadProject(c.Store, namespace)
	if err != nil || project.History.Hold == nil || c.Cache.IsTerminating(namespace) {
		return false, err
	}
	h := project.History
	before := h.Hold

	switch {
	case len(before.Applied) > 0 && len(project.HeldServices()) == 0:
		h.Hold = nil
	case len(before.Applied) > 0, h.Run.Active():
	case before.StateAt.IsZero(): // a recovery has not placed it, so its digests are final
		h.Hold = new(*before)
		h.Hold.Release = max(before.Release, project.KnownRelease())
	default:
		h.Hold = decide(project, c.observe(namespace, before))
	}

	ops, complete, err := c.podOps(project, before)
	if err != nil {
		return false, err
	}
	if !complete || sameHold(before, h.Hold) {
		if len(ops) > 0 {
			_, err = c.Commit(ctx, append(ops, object.Check(object.KeyOf(h), object.Version(h))))
		}
		return !complete || before.Is(release.HoldChecking), err
	}

	op, err := object.PutHistory(h, c.Now())
	if err != nil {
		return false, err
	}
	if _, err := c.Commit(ctx, append(ops, op)); err != nil {
		return false, err
	}
	c.announce(namespace, before, h.Hold)
	return false, nil
}

func sameHold(a, b *release.Hold) bool {
	return b != nil && a.State == b.State && a.Reason == b.Reason && a.Release == b.Release && maps.Equal(a.Digests, b.Digests)
}

// An observation is what the nodes have reported about a project.
type observation struct {
	runs    volumename.Runs
	awaited []string // nodes that are expected to report
	absent  []string // nodes that are not
	// unknownVolume is a claim whose newer volume the cluster does not know, as after a lost restore.
	unknownVolume string
}

func (c *checker) observe(namespace string, hold *release.Hold) (seen observation) {
	for _, row := range c.Store.List(object.KindNode, "", "") {
		projects, _ := c.records.NodeRuns(row.Key.Name)
		seen.runs = seen.runs.Merge(projects[namespace])
	}

	for _, node := range hold.Nodes {
		projects, reported := c.records.NodeRuns(node)
		seen.runs = seen.runs.Merge(projects[namespace]) // it may have reported just now
		switch {
		case reported:
		case c.Cache.IsReady(node) && time.Since(c.start) < reportTimeout, node == c.Name:
			seen.awaited = append(seen.awaited, node)
		default:
			seen.absent = append(seen.absent, node)
		}
	}

	for _, volume := range c.records.Unknown() {
		if volume.GetNamespace() == namespace && !volume.GetDeleted() {
			seen.unknownVolume = volume.GetClaim()
		}
	}
	return seen
}

// decide returns the next hold of a project that no apply has changed, or nil if it may run.
func decide(project *recovery.ProjectState, seen observation) *release.Hold {
	hold := *project.History.Hold
	verdict := project.Judge(seen.runs, hold.StateAt)
	verdict.AddTo(&hold)
	enter := func(next release.HoldState, reason string) *release.Hold {
		hold.State = next
		hold.Reason = reason
		return &hold
	}

	switch {
	case hold.Is(release.HoldStopped):
		return &hold
	case verdict.Reason != "":
		return enter(release.HoldStopped, verdict.Reason)
	case seen.unknownVolume != "":
		return enter(release.HoldStopped, "a node has a volume "+seen.unknownVolume+" that the recovered state does not have")
	case len(seen.awaited) > 0:
		return &hold
	case !project.HasData():
		return nil
	case len(seen.absent) > 0:
		return enter(release.HoldUnproven, "a later release may have run on "+strings.Join(seen.absent, " or ")+", whose records are not available")
	case len(seen.runs) == 0:
		return enter(release.HoldUnproven, "no node has a record of what last ran")
	}
	return nil
}

// podOps returns the operations that stop the Pods of a project, or let their nodes start them. before is the
// stored hold. complete is false if they do not fit into one transaction.
func (c *checker) podOps(project *recovery.ProjectState, before *release.Hold) (ops []*logv1.Op, complete bool, _ error) {
	hold := project.History.Hold
	isProven := hold == nil && len(before.Applied) == 0

	for _, pod := range project.Pods {
		if controller.Full(ops) {
			return ops, false, nil
		}
		isMarked := pod.Annotations[release.AnnotationHeld] != ""
		isHeld := hold.Keeps(pod.Labels[release.LabelService])
		isOneOff := !isMarked && len(pod.OwnerReferences) == 0 // a user has started it during the hold

		var op *logv1.Op
		var err error
		switch {
		case isOneOff:
		case isHeld && hold.Is(release.HoldStopped):
			op, err = c.stop(pod)
		case isHeld, !isMarked:
		case isProven || project.IsCurrent(pod):
			delete(pod.Annotations, release.AnnotationHeld)
			op, err = object.Put(pod, object.Version(pod))
		default:
			op, err = c.stop(pod)
		}

		if err != nil {
			return nil, false, err
		}
		if op != nil {
			ops = append(ops, op)
		}
	}
	return ops, true, nil
}

func (c *checker) stop(pod *corev1.Pod) (*logv1.Op, error) {
	key := object.KeyOf(pod)
	c.Cache.Lock()
	cached := c.Cache.Pods[key]
	c.Cache.Unlock()

	if cached == nil || cached.Version != object.Version(pod) { // the cache is behind
		return nil, &state.ConflictError{Key: key}
	}
	return controller.StopPod(c.Store, cached, c.Now())
}

// announce records an Event if the state of a hold has changed. after may be nil.
func (c *checker) announce(namespace string, before, after *release.Hold) {
	subject := controller.Subject{Kind: object.KindNamespace, ApiVersion: "v1", Name: namespace}
	switch {
	case after == nil && len(before.Applied) == 0:
		c.Events.Add(controller.NewEvent(subject, corev1.EventTypeNormal, "ProjectResumed",
			"the nodes have reported no release that the recovered state lacks"))
	case after != nil && after.State != before.State:
		c.Events.Add(controller.NewEvent(subject, corev1.EventTypeWarning, "ProjectHeld", after.Reason))
	}
}
