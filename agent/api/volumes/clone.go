package volumes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/volumeops"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A snapshot is tried again if it fails while the nodes pause their writes, which has a time limit.
const (
	maxCloneCuts    = 3
	cloneCutBackoff = time.Second
)

// A projectClone copies the blocks of all suitable groups from one instant, each on its source's node.
type projectClone struct {
	*Server

	record   *cluster.ProjectCopy
	progress *CopyProgress
	nodes    []*nodeClone
}

// A nodeClone is one node's part of a projectClone.
type nodeClone struct {
	name       string
	groups     []*groupCopy
	placements []backend.RestorePlacement
	volumes    []*skeinv1.VolumeClone // of all groups, in order
	result     *skeinv1.CloneResult   // nil until the node has finished
}

// run copies and binds the groups that it can, adds them to out, and returns the others.
func (c *projectClone) run(ctx context.Context, groups []*groupCopy, out *skeinv1.FillProjectCopyResponse) (rest []*groupCopy, err error) {
	defer c.releasePlacements()

	for _, g := range groups {
		if err := c.add(ctx, g); err != nil {
			return nil, err
		}
	}
	if len(c.nodes) == 0 {
		return groups, nil
	}

	if err := c.updateRecord(ctx, (*groupCopy).recordPending); err != nil {
		return nil, err
	}

	err = c.copy(ctx)
	staged := slices.DeleteFunc(slices.Clone(groups), func(g *groupCopy) bool { return !g.isStaged() })
	if err == nil {
		err = c.bind(ctx, staged)
	}
	if err != nil {
		// All volumes stay pending, because a node may yet complete its images.
		for _, g := range staged {
			c.discard(ctx, g.restore)
		}
		return nil, err
	}

	for _, n := range c.nodes {
		out.Warnings = append(out.Warnings, n.result.GetNotices()...)
	}
	for _, g := range staged {
		g.describe(out)
	}

	err = c.updateRecord(ctx, func(g *groupCopy, record *cluster.ProjectCopy) bool {
		if g.isStaged() {
			return g.recordFilled(record)
		}
		return g.forgetPending(record)
	})
	return slices.DeleteFunc(slices.Clone(groups), (*groupCopy).isStaged), err
}

func (g *groupCopy) isStaged() bool { return g.restore.Volumes[0].ImageSize > 0 }

func (c *projectClone) releasePlacements() {
	for _, n := range c.nodes {
		for _, placement := range n.placements {
			placement.Release()
		}
	}
}

// updateRecord calls change for all groups in one transaction.
func (c *projectClone) updateRecord(ctx context.Context, change func(*groupCopy, *cluster.ProjectCopy) bool) error {
	return c.Store.Previews().UpdateCopy(ctx, c.record.Name, func(record *cluster.ProjectCopy) bool {
		for _, n := range c.nodes {
			for _, g := range n.groups {
				change(g, record)
			}
		}
		return true
	})
}

// add includes a group if its blocks can be copied, and its source's node suits the preview.
func (c *projectClone) add(ctx context.Context, g *groupCopy) error {
	node := storage.VolumeNode(g.main)
	reason, err := c.whyNotClone(g, node)
	if err != nil {
		return err
	}
	if reason != "" {
		c.logFileCopy(g, node, reason)
		return nil
	}
	if _, err := c.Store.Volumes().CheckRestore(g.restore); err != nil {
		return err
	}

	placement, err := g.placeOn(ctx, node)
	if err != nil {
		return err
	}
	if placement.NoRoom != "" || len(placement.Warnings) > 0 {
		placement.Release()
		c.logFileCopy(g, node, cmp.Or(placement.NoRoom, strings.Join(placement.Warnings, "; ")))
		return nil
	}

	i := slices.IndexFunc(c.nodes, func(n *nodeClone) bool { return n.name == node })
	if i < 0 {
		i = len(c.nodes)
		c.nodes = append(c.nodes, &nodeClone{name: node})
	}

	n := c.nodes[i]
	n.groups = append(n.groups, g)
	n.placements = append(n.placements, placement)
	for i, v := range g.restore.Volumes {
		n.volumes = append(n.volumes, &skeinv1.VolumeClone{Source: g.sources[i].GetVolume(), Volume: v.ID})
	}
	return nil
}

// logFileCopy logs why a group gets the slower copy of its files.
func (c *projectClone) logFileCopy(g *groupCopy, node, reason string) {
	c.Log.Info("copying files instead of blocks for a preview", "project", c.record.Name, "claim", g.claims[0].GetClaim(), "node", node, "reason", reason)
}

// whyNotClone returns "" if each claim of a group may get a copy of its source's image on a node, and
// otherwise the reason.
func (c *projectClone) whyNotClone(g *groupCopy, node string) (string, error) {
	n, exists := c.Node(node)
	switch {
	case !exists:
		return "the node does not exist", nil
	case n.Spec.Unschedulable:
		return "the node is cordoned", nil
	case core.NodeStatus(n) != "Ready":
		return "the node's status is " + core.NodeStatus(n), nil
	}

	kinds, err := c.Store.Volumes().RestoredKinds(g.restore)
	if err != nil {
		return "", err
	}

	for i, claim := range g.claims {
		source := c.VolumeOf(c.record.Source, claim.GetFrom())
		if source == nil || !storage.OwnershipOf(source).Mirrored || storage.VolumeNode(source) != node {
			return "claim " + claim.GetFrom() + " has no mirrored volume on the node", nil
		}
		if claim.GetNode() != "" && claim.GetNode() != node {
			return "claim " + claim.GetClaim() + " must be on node " + claim.GetNode(), nil
		}

		target, err := c.claimAndVolume(c.record.Name, claim.GetClaim())
		if err != nil {
			return "", err
		}
		if target.claim == nil {
			return "claim " + claim.GetClaim() + " does not exist", nil
		}

		// A file system cannot shrink to a smaller limit.
		limit := storage.MirrorSizeFor(target.claim.Spec.Resources.Requests.Storage().Value())
		withinLimit := kinds[i] == object.SavedThin && storage.MirrorSize(source) <= limit
		if !withinLimit && kinds[i] != object.SavedAutomatic {
			return "claim " + claim.GetClaim() + " has a smaller limit or another kind of volume than its source", nil
		}
	}
	return "", nil
}

// copy has all nodes stage their images.
func (c *projectClone) copy(ctx context.Context) error {
	for attempt := 1; ; attempt++ {
		barrier := newStageBarrier(len(c.nodes))
		calls, callCtx := errgroup.WithContext(ctx)
		for _, n := range c.nodes {
			calls.Go(func() error { return c.copyOn(callCtx, n, barrier) })
		}
		err := calls.Wait()

		stage := storage.CutStage(barrier.lastPassed())
		duringPause := stage == storage.CutFlushed || stage == storage.CutPaused
		if err == nil || !duringPause || attempt == maxCloneCuts {
			return err
		}

		select {
		case <-ctx.Done():
			return err
		case <-time.After(cloneCutBackoff):
		}
	}
}

func (c *projectClone) copyOn(ctx context.Context, n *nodeClone, barrier *stageBarrier) (err error) {
	var total int64
	n.result, err = c.cloneOn(ctx, n.name, n.volumes, func(ctx context.Context, msg *skeinv1.CloneVolumesResponse) error {
		if msg.GetStage() != "" {
			return barrier.join(ctx, msg.GetStage())
		}

		total = msg.GetTotalBytes()
		c.progress.set(n, msg.GetDoneBytes(), total)
		return nil
	})
	if err != nil {
		return err
	}
	if n.result.GetUnsupported() {
		barrier.leave()
		for _, g := range n.groups {
			c.logFileCopy(g, n.name, "the node cannot copy the blocks; see its log")
		}
		return nil
	}
	c.progress.set(n, total, total)

	cloned := n.result.GetVolumes()
	if len(cloned) != len(n.volumes) {
		return fmt.Errorf("node %s has copied %d of %d volumes", n.name, len(cloned), len(n.volumes))
	}
	for _, g := range n.groups {
		for i := range g.restore.Volumes {
			g.restore.Volumes[i].ImageSize = cloned[0].GetDeviceBytes()
			g.restore.Volumes[i].Bytes = cloned[0].GetUsedBytes()
			cloned = cloned[1:]
		}
	}
	return nil
}

// bind binds all claims in one transaction, so that a repeated command cannot mix two instants.
func (c *projectClone) bind(ctx context.Context, staged []*groupCopy) error {
	if len(staged) == 0 {
		return nil
	}

	// The images need no further space, but the ledger needs their sizes to place the mirrors.
	for _, n := range c.nodes {
		for _, placement := range n.placements {
			if _, err := placement.Reserve(ctx, nil); err != nil {
				return err
			}
		}
	}

	var restores []volumeops.Restore
	for _, g := range staged {
		restores = append(restores, g.restore)
	}
	_, err := c.Store.Volumes().BindAllRestored(ctx, restores)
	return err
}
