package volumes

import (
	"context"
	"fmt"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// This file makes the commands for a directory succeed on an automatic volume, if the volume
// provides what the command asks for.

const (
	// writeBackDelay is how long a write without fsync can take to reach the mirrors.
	writeBackDelay = 3 * time.Second
	// mirrorStallTimeout is how long a copy waits for a mirror that makes no progress.
	mirrorStallTimeout = 20 * time.Second
	// mirrorPollInterval is how often a copy checks the mirrors. Their progress is not in the store.
	mirrorPollInterval = 250 * time.Millisecond
)

// becomesMirrored reports whether the restored files of a claim are or will be in a mirrored volume.
func (s *Server) becomesMirrored(namespace, claim string) bool {
	v := s.VolumeOf(namespace, claim)
	if v == nil {
		return false
	}

	switch ownership := storage.OwnershipOf(v); {
	case ownership.Mirrored:
		return true
	case !s.VolumeState(v).AwaitsMirror:
		return false
	case ownership.DeviceSize == 0:
		return true // the conversion is retried until it succeeds
	}

	// The leader leaves an automatic volume a directory if it cannot be mirrored.
	support, err := s.Store.Volumes().VolumeSupport()
	return err == nil && support.AutomaticObstacle() == "" && !support.Nodes[storage.VolumeNode(v)].NoMirrors
}

// awaitRestoredMirror waits while the restored files of a claim are copied into a mirrored volume.
func (s *Server) awaitRestoredMirror(ctx context.Context, claim state.Key) error {
	watch := s.Cfg.Consensus.Store().Changed(state.Selector{Kind: object.KindVolumeState}, state.Selector{Kind: object.KindPersistentVolumeClaim})
	defer watch.Close()

	for {
		v := s.VolumeOf(claim.Namespace, claim.Name)
		if v == nil {
			return nil
		}

		// The leader records a problem if the conversion fails or its node is lost.
		recorded := s.VolumeState(v)
		if !recorded.AwaitsMirror || !recorded.Move.Converts() || recorded.Move.Problem != "" {
			return nil
		}

		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-watch.C():
		}
	}
}

// copyToMirrors waits until the mirrors of a volume have everything that was written before the call,
// and sends a result for each.
func (s *Server) copyToMirrors(ctx context.Context, v *corev1.PersistentVolume, send func(*skeinv1.CopyVolumeResponse) error) error {
	start := s.Cfg.Now()
	mirror, err := s.awaitMirrors(ctx, v)
	if err != nil {
		return err
	}

	copies := mirror.GetCopies() // the primary is the first
	if len(copies) < 2 {
		problem := mirror.GetProblem()
		switch {
		case mirror.SmallCluster:
			problem = fmt.Sprintf("a mirror needs a cluster of at least %d nodes", storage.MinMirrorNodes)
		case problem == "":
			problem = "no other node can store one right now"
		}
		return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, `"skein volume ls" shows the state of its copies`,
			"persistentvolumeclaim %q has no mirror: %s", v.Spec.ClaimRef.Name, problem)
	}

	for _, c := range copies[1:] {
		result := &skeinv1.CopyVolumeResponse{Node: c.GetNode(), Done: true, Mirror: true, TimeMs: start.UnixMilli()}
		for _, needed := range []*skeinv1.MirrorCopyInfo{copies[0], c} {
			if problem := copyProblem(needed); problem != "" {
				result.Problem = problem
				result.TimeMs = 0
			}
		}
		if err := send(result); err != nil {
			return err
		}
	}
	return nil
}

// awaitMirrors returns the state of a volume once all its mirrors are in sync, or once they have
// stopped making progress.
func (s *Server) awaitMirrors(ctx context.Context, v *corev1.PersistentVolume) (*backend.Mirror, error) {
	start := time.Now()
	lastProgress := start
	poll := time.NewTicker(mirrorPollInterval)
	defer poll.Stop()

	for {
		current := s.VolumeOf(v.Spec.ClaimRef.Namespace, v.Spec.ClaimRef.Name)
		if current == nil || current.UID != v.UID || !storage.OwnershipOf(current).Mirrored {
			return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "run the command again",
				"the volume of persistentvolumeclaim %q was deleted, replaced or converted", v.Spec.ClaimRef.Name)
		}

		mirror := s.MirrorOf(current)
		copies := mirror.GetCopies()
		if slices.ContainsFunc(copies, func(c *skeinv1.MirrorCopyInfo) bool { return c.GetState() == backend.CopyResyncing }) {
			lastProgress = time.Now()
		}

		inSync := mirror.Current > 1 && mirror.Current >= int(mirror.GetDesired()) && mirror.Current == len(copies)
		stalled := time.Since(lastProgress) >= mirrorStallTimeout
		if inSync && time.Since(start) >= writeBackDelay || stalled || mirror.SmallCluster && len(copies) == 1 {
			return mirror, nil
		}

		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-poll.C:
		}
	}
}

// copyProblem returns why a copy may lack flushed writes, or "".
func copyProblem(c *skeinv1.MirrorCopyInfo) string {
	switch state := c.GetState(); {
	case c.GetNodeStatus() != "":
		return "node " + c.GetNode() + " is down"
	case state == backend.CopyPrimary, state == backend.CopyInSync:
		return ""
	case c.GetProblem() != "":
		return "the copy on node " + c.GetNode() + " is not in sync: " + c.GetProblem()
	}
	return "the copy on node " + c.GetNode() + " is not in sync"
}

// completedFailover describes the failover of an automatic volume from a node that is still down. It
// returns "" if there was none, or if the new primary has failed too.
func (s *Server) completedFailover(key state.Key) string {
	row, exists := s.Cfg.Consensus.Store().Get(key)
	v := s.VolumeOf(key.Namespace, key.Name)
	if !exists || v == nil {
		return ""
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil || !storage.IsAutomaticVolume(v, claim) {
		return ""
	}

	recorded := s.VolumeState(v).Mirror
	copies := s.MirrorOf(v).GetCopies()
	if recorded == nil || recorded.Failover == nil || len(copies) == 0 || copyProblem(copies[0]) != "" {
		return ""
	}

	failover := recorded.Failover
	if failover.Forced || backend.UnreadyStatus(s.Cfg.Consensus.Store(), failover.From) == "" {
		return ""
	}
	return fmt.Sprintf("persistentvolumeclaim %s/%s has already failed over from node %s to its mirror on node %s; no flushed write was lost",
		key.Namespace, key.Name, failover.From, failover.To)
}
