package mirror_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

const (
	firstBackup  = mirrorstate.BackupPrefix + "1"
	secondBackup = mirrorstate.BackupPrefix + "2"
)

func (c *cluster) hold(id string) *mirror.Hold {
	c.t.Helper()
	hold, err := mirror.NewHold(id, c.device())
	must(c.t, err)
	return hold
}

func (c *cluster) awaitUndoFiles(n *node, want int) {
	c.t.Helper()
	c.await(time.Minute, fmt.Sprintf("%d undo files", want), func() bool {
		return len(undoFiles(n)) == want
	})
}

func TestHoldsAreLocalAndUnreported(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		primary := c.nodes[0]
		c.populate(1, 1, mib)
		c.takeSnapshot("a")
		c.put(c.device(), 2, 0, mib) // not flushed
		first := c.hold(firstBackup)
		c.populate(3, 1, mib)
		second := c.hold(secondBackup)
		c.populate(4, 1, mib)

		c.expectSnapshots(c.nodes[1], "a")
		if got := c.status(primary).Snapshots.List; len(got) != 1 {
			c.t.Errorf("the primary reports %v, want only a", got)
		}
		c.expectInSnapshot(primary, secondBackup, 3, 0, mib)

		second.Release()
		c.awaitUndoFiles(primary, 2)
		c.expectInSnapshot(primary, firstBackup, 2, 0, mib)

		first.Release()
		c.awaitUndoFiles(primary, 1)
		c.expectInSnapshot(primary, "a", 1, 0, mib)
	})
}

func TestHoldsDoNotCountTowardLimit(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		c.hold(firstBackup)
		for i := range mirrorstate.MaxSnapshots {
			c.takeSnapshot(fmt.Sprint(i))
		}
		c.hold(secondBackup)
	})
}

func TestHoldAndCutRefuseEachOthersIDs(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		if _, err := mirror.NewHold("a", c.device()); err == nil {
			c.t.Error("a hold has the ID of a user's snapshot")
		}
		if err := mirror.Cut(firstBackup, c.device()); err == nil {
			c.t.Error("a user's snapshot has the ID of a hold")
		}

		c.hold(firstBackup)
		if _, err := mirror.NewHold(firstBackup, c.device()); !errors.Is(err, undo.ErrExists) {
			c.t.Errorf("a second hold with the same ID returned %v", err)
		}
		c.sleep(time.Second)
		c.expectSnapshots(c.nodes[0], firstBackup)
	})
}

func TestPowerLossEndsHoldAndRecordOfChanges(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		primary := c.nodes[0]
		c.populate(1, 1, mib)
		c.takeSnapshot("a")
		before := c.hold(firstBackup)
		c.populate(2, 1, mib)

		c.powerOff(primary)
		c.awaitPod(c.nodes[1])
		c.boot(primary)
		c.awaitHealthy()

		c.await(time.Minute, "the deletion", func() bool { return !slices.ContainsFunc(c.snapshotsOn(primary).List, isHeld) })
		c.expectInSnapshot(primary, "a", 1, 0, mib)

		after := c.hold(secondBackup)
		for _, n := range c.nodes[:2] {
			if c.copyOn(n).Changes(before.Positions[0], after.Positions[0]) != nil {
				c.t.Errorf("%s claims to know the changes across a failover", n.name)
			}
		}
	})
}

func isHeld(info undo.Info) bool { return mirrorstate.IsBackupSnapshot(info.ID) }

func TestChangesIncludeWritesZerosAndReverts(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		d := c.device()
		c.populate(1, 4, mib)
		c.takeSnapshot("target")
		c.put(d, 2, 8*mib, sectorSize)
		c.takeSnapshot("fallback")
		before := c.hold(firstBackup)
		before.Release()

		must(c.t, d.Revert("target", "fallback"))
		c.put(d, 3, 0, sectorSize)
		must(c.t, d.Zero(4*mib+sectorSize, sectorSize))
		after := c.hold(secondBackup)

		changed := c.copyOn(c.nodes[0]).Changes(before.Positions[0], after.Positions[0])
		for off, want := range map[int64]bool{0: true, 4*mib + sectorSize: true, 8 * mib: true, 12 * mib: false} {
			if got := changed.Overlaps(off, sectorSize); got != want {
				c.t.Errorf("offset %d has changed: %v, want %v", off, got, want)
			}
		}
	})
}

func TestHoldYieldsRoomToUsersSnapshot(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		primary := c.nodes[0]
		c.populate(1, 4, 4*mib)
		c.takeSnapshot("a")
		c.populate(2, 4, 4*mib)

		// The hold would need 16 MiB, and "a" needs nothing more.
		primary.disk.SetFree(12 * mib)
		c.hold(firstBackup)
		c.populate(3, 4, 4*mib)

		c.awaitUndoFiles(primary, 1)
		c.expectSnapshots(primary, "a")
		c.expectInSnapshot(primary, "a", 1, 12*mib, 4*mib)
		if lost := c.status(primary).Snapshots.Lost; len(lost) > 0 {
			c.t.Errorf("the primary reports the losses %v", lost)
		}

		primary.disk.SetFree(mib)
		if _, err := mirror.NewHold(secondBackup, c.device()); !errors.Is(err, undo.ErrNoRoom) {
			c.t.Errorf("a hold on a full disk returned %v", err)
		}
	})
}
