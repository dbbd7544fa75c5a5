package clusterbackups

import (
	"context"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// failoverTimeout is how long an export waits for all mirrored volumes that are failing over. It
	// covers the detection of a lost node, the lease of its Pods and the start of the new primary.
	failoverTimeout = 90 * time.Second
	// An attempt can run hooks and freeze Pods, so the attempts back off.
	firstFailoverRetry = time.Second
	maxFailoverRetry   = 10 * time.Second
)

// A failedGroup is a consistency group whose last attempt has failed.
type failedGroup struct {
	claims      []*corev1.PersistentVolumeClaim
	cause       *skeinv1.ExportMissing // has only the reason and the hint
	failingOver bool                   // a later attempt may succeed
}

// sendData sends the data that can be read, and reports the rest as missing. The volumes come first, so
// that they are saved as soon as possible after the objects. Like the other methods in this file, it
// returns an error only if the receiver fails or the context ends.
func (e *export) sendData(ctx context.Context) error {
	if err := e.sendProjects(ctx); err != nil {
		return err
	}

	inv := e.inv
	failed, err := e.tryClaims(ctx, inv.claims)
	if err != nil {
		return err
	}
	if failed, err = e.awaitFailovers(ctx, failed); err != nil {
		return err
	}

	var missing []*skeinv1.ExportMissing
	for _, g := range failed {
		for _, claim := range g.claims {
			if !inv.saved[object.KeyOf(claim)] { // it may have been saved with another group since
				g.cause.Namespace = claim.Namespace
				g.cause.Claims = append(g.cause.Claims, claim.Name)
			}
		}
		if len(g.cause.GetClaims()) > 0 {
			missing = append(missing, g.cause)
		}
	}

	images, err := e.tryImages(ctx)
	if err != nil {
		return err
	}
	for _, m := range slices.Concat(inv.withheld, missing, images) {
		if err := e.send(&exportMessage{Message: &skeinv1.ExportClusterResponse_Missing{Missing: m}}); err != nil {
			return err
		}
	}
	return nil
}

// tryImages sends the images, and returns those that are missing.
func (e *export) tryImages(ctx context.Context) (missing []*skeinv1.ExportMissing, _ error) {
	for _, problem := range e.inv.problems {
		if problem.GetImage() != "" {
			missing = append(missing, problem)
		}
	}
	for _, img := range e.inv.images {
		if cause := e.sendImage(ctx, img); cause != nil {
			if err := e.abortPart(ctx); err != nil {
				return nil, err
			}
			missing = append(missing, missingImage(img.spec.Reference, cause))
		}
	}
	return missing, nil
}

// tryClaims makes one attempt for each consistency group among claims, and returns those that failed.
func (e *export) tryClaims(ctx context.Context, claims []*corev1.PersistentVolumeClaim) (failed []*failedGroup, _ error) {
	claims = slices.Clone(claims)
	for len(claims) > 0 {
		claim := claims[0]
		claims = claims[1:]
		if e.inv.saved[object.KeyOf(claim)] {
			continue
		}

		// The volume may have moved since the inventory.
		volume := e.VolumeOf(claim.Namespace, claim.Name)
		g := &failedGroup{claims: []*corev1.PersistentVolumeClaim{claim}, cause: e.checkVolume(claim, volume)}
		unreachable := false
		if g.cause == nil {
			cause := e.sendGroup(ctx, claim)
			if cause == nil {
				continue
			}
			if err := e.abortPart(ctx); err != nil {
				return nil, err
			}
			code, _, info := e.Explain(ctx, cause)
			g.cause = &skeinv1.ExportMissing{Reason: e.ErrorText(ctx, cause), Hint: info.GetHint()}
			unreachable = code == connect.CodeUnavailable
		}

		if volume != nil {
			g.failingOver = e.isFailingOver(volume, unreachable)
			// An attempt for another member would read the same group again.
			members := e.membersOf(volume, claims)
			g.claims = append(g.claims, members...)
			claims = slices.DeleteFunc(claims, func(c *corev1.PersistentVolumeClaim) bool { return slices.Contains(members, c) })
		}
		failed = append(failed, g)
	}
	return failed, nil
}

// membersOf returns the claims that are in the recorded consistency group of a volume. It omits
// those that it cannot determine, which therefore get an attempt of their own.
func (s *Server) membersOf(volume *corev1.PersistentVolume, claims []*corev1.PersistentVolumeClaim) (members []*corev1.PersistentVolumeClaim) {
	group, _ := object.VolumeGroup(s.Cfg.Consensus.Store(), volume)
	for _, claim := range claims {
		if slices.ContainsFunc(group, func(v *corev1.PersistentVolume) bool { return v.Name == claim.Spec.VolumeName }) {
			members = append(members, claim)
		}
	}
	return members
}

// isFailingOver reports whether a mirrored volume is about to get a new primary, or has just got
// one. unreachable means that the primary's node did not respond, which the leader may not have
// noticed yet.
func (s *Server) isFailingOver(volume *corev1.PersistentVolume, unreachable bool) bool {
	recorded := s.VolumeState(volume)
	mirror := recorded.Mirror
	if mirror == nil || !storage.OwnershipOf(volume).Mirrored {
		return false
	}
	recent := func(at time.Time) bool { return s.Cfg.Now().Sub(at) < failoverTimeout }
	if mirror.Failover != nil && recent(mirror.Failover.At) {
		return true
	}

	hasSuccessor := slices.ContainsFunc(mirror.Members, func(m mirrorstate.Member) bool {
		return m.InSync && m.Image != mirror.Primary && !s.isLost(m.Node)
	})
	if !hasSuccessor {
		return false
	}

	// A failover that has not started in time is blocked, and must not delay every backup.
	node, ok := s.Node(mirror.PrimaryNode())
	switch {
	case !ok:
		return false
	case recorded.Missing():
		return recent(recorded.MissingSince)
	case core.NodeStatus(node) != "Ready":
		return recent(core.NodeCondition(node, corev1.NodeReady).LastTransitionTime.Time)
	}
	return unreachable
}

// awaitFailovers retries the groups that are failing over, and returns all groups that have failed.
func (e *export) awaitFailovers(ctx context.Context, groups []*failedGroup) (failed []*failedGroup, _ error) {
	deadline := e.Cfg.Now().Add(failoverTimeout)
	for backoff := firstFailoverRetry; ; backoff = min(2*backoff, maxFailoverRetry) {
		var retry []*corev1.PersistentVolumeClaim
		var names []string
		for _, g := range groups {
			if !g.failingOver || !e.Cfg.Now().Before(deadline) {
				failed = append(failed, g)
				continue
			}
			retry = append(retry, g.claims...)
			names = append(names, g.claims[0].Namespace+"/"+g.claims[0].Name)
		}
		if len(retry) == 0 {
			return failed, nil
		}

		if backoff == firstFailoverRetry {
			reason := "waiting for the failover of " + strings.Join(names, ", ")
			if err := e.notify(reason); err != nil {
				return nil, err
			}
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(backoff):
		}

		var err error
		if groups, err = e.tryClaims(ctx, retry); err != nil {
			return nil, err
		}
	}
}
