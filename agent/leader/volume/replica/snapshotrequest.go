package replica

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/projectop"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

const (
	// A request waits for a state that usually passes quickly, such as a new leader without reports.
	settleTimeout = 5 * time.Second
	settlePoll    = 100 * time.Millisecond
	// maxRequestID limits the length of a request's ID, which is stored in Raft.
	maxRequestID = 64
)

// A transientError is a refusal whose cause may pass within settleTimeout.
type transientError struct{ error }

// handleSnapshotRequest applies a request to a mirrored volume that has a confirmed record. If apply
// returns a transientError, it is called again until settleTimeout has passed.
func (c *Controller) handleSnapshotRequest(
	ctx context.Context, claim state.Key, requestID string, apply func(*pass, *volume) error,
) error {
	if len(requestID) > maxRequestID {
		return refuse("", "the request's ID is longer than %d bytes", maxRequestID)
	}
	checkAndApply := func(p *pass, v *volume, _ *group) error {
		if err := p.checkSupportsSnapshots(v); err != nil {
			return err
		}
		return apply(p, v)
	}

	deadline := time.Now().Add(settleTimeout)
	for {
		err := c.handleRequest(ctx, claim, checkAndApply)
		transient, ok := errors.AsType[transientError](err)
		if !ok {
			return err
		}
		if time.Now().After(deadline) {
			return transient.error
		}

		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(settlePoll):
		}
	}
}

func (p *pass) checkSupportsSnapshots(v *volume) error {
	claim := v.claimRef()
	switch {
	case !v.ownership.Mirrored:
		return refuse(fmt.Sprintf(`convert it with "skein volume mirror %s -n %s"`, claim.Name, claim.Namespace),
			"%s is a directory, and only mirrored volumes have snapshots", v.claimName())
	case !p.ctrl.confirmed(v):
		return transientError{refuse(`run "skein status" for details`, "%s is waiting for its nodes", v.claimName())}
	}
	return nil
}

// checkIdle returns an error unless a volume can start a snapshot now.
func (p *pass) checkIdle(v *volume) error {
	if p.isFull(v, v.owner()) && !v.state.Reverting() {
		return refuse(`free up disk space; "skein status" shows what uses it`,
			"the writes to %s wait, because the disk of node %s is full", v.claimName(), v.owner())
	}
	return p.checkAvailable(v)
}

// checkAvailable is like checkIdle, but accepts a full volume, which a revert unmounts first.
func (p *pass) checkAvailable(v *volume) error {
	mirror := v.state.Mirror
	switch {
	case mirror.Revert != nil:
		return refuse("wait for that revert to finish",
			"%s is being reverted to snapshot %s", v.claimName(), mirror.Revert.Name)
	case v.move.Converts():
		return refuse("wait for the conversion to finish", "the volume of %s is being converted", v.claimName())
	case v.pendingSnapshot() != nil:
		return transientError{refuse("wait for it to finish, or "+deleteSnapshotHint(v),
			"snapshot %s of %s is still being taken", v.pendingSnapshot().Name, v.claimName())}
	}

	if _, serving := p.servingReport(v); !serving {
		return transientError{refuse(`run "skein status" for details`,
			"node %s does not serve %s at the moment", v.owner(), v.claimName())}
	}

	for _, member := range mirror.Members {
		report, reported := p.reports.member(v, member)
		running := reported && p.isReady(member.Node) && !report.Failed && report.Record.Revision > 0
		if running && !report.Snapshots.Known {
			return transientError{refuse(`run "skein status" for details`,
				"node %s has not opened its copy of %s yet", member.Node, v.claimName())}
		}
	}
	return nil
}

// servingReport returns the report of a volume's primary, if that serves the current epoch.
func (p *pass) servingReport(v *volume) (report storage.MirrorCopy, serving bool) {
	report, _ = p.reports.primary(v)
	serving = p.ctrl.confirmed(v) && p.isReady(v.owner()) && report.Epoch == v.state.Mirror.Epoch
	return report, serving
}

func deleteSnapshotHint(v *volume) string {
	claim := v.claimRef()
	return fmt.Sprintf(`delete a snapshot with "skein volume snapshot %s -n %s --delete NAME"`, claim.Name, claim.Namespace)
}

func refuseUnknownSnapshot(v *volume, name string) error {
	claim := v.claimRef()
	hint := fmt.Sprintf(`list them with "skein volume snapshot %s -n %s --list"`, claim.Name, claim.Namespace)
	return refuse(hint, "%s has no snapshot named %q", v.claimName(), name)
}

// DeleteSnapshot deletes a snapshot from all volumes that it covers, and returns their claims. It
// does not wait for the nodes.
func (c *Controller) DeleteSnapshot(ctx context.Context, claim state.Key, name string) (claims []string, err error) {
	err = c.handleSnapshotRequest(ctx, claim, "", func(p *pass, v *volume) error {
		var err error
		claims, err = p.deleteSnapshot(v, name)
		return err
	})
	return claims, err
}

func (p *pass) deleteSnapshot(v *volume, name string) (claims []string, err error) {
	named := v.state.Mirror.SnapshotNamed(name)
	if named == nil {
		return nil, refuseUnknownSnapshot(v, name)
	}

	if t := projectop.TrialOf(p.term.Store, v.claimRef().Namespace); t.Needs(*named) {
		return nil, refuse(t.Hint(), "%s, and needs snapshot %s", t.Reason(), name)
	}

	volumes := p.cutTogether(named)
	for _, member := range volumes {
		if member.revertNeeds(named.ID) {
			return nil, refuse("wait for the revert to finish",
				"a revert of %s needs snapshot %s", member.claimName(), name)
		}
	}

	for _, member := range volumes {
		p.markDeleted(member.state.Mirror.Snapshot(named.ID))
		p.event(member, corev1.EventTypeNormal, "SnapshotDeleted", "deleted snapshot "+name)
	}
	return shortClaimNames(volumes), nil
}

// checkNoSnapshots refuses to convert a mirrored volume whose snapshots a user may rely on.
func (v *volume) checkNoSnapshots() error {
	if !v.ownership.Mirrored || v.state.Mirror == nil {
		return nil
	}

	for _, snapshot := range v.state.Mirror.Snapshots {
		// A retired copy outlives the conversion, and a volume that can be read has survived its resize.
		dispensable := snapshot.Reason == storage.SnapshotRetired || snapshot.Reason == storage.SnapshotBeforeResize
		dispensable = dispensable || snapshot.Reason == storage.SnapshotBeforeRelease
		dispensable = dispensable && !snapshot.KeptByUser()
		if !dispensable && snapshot.Phase != storage.SnapshotDeleted {
			return refuse(deleteSnapshotHint(v),
				"%s has snapshots, such as %s, and a directory cannot keep them", v.claimName(), snapshot.Name)
		}
	}
	return nil
}
