package mirror_test

import (
	"slices"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

// lacksSnapshot reports whether a node lacks a snapshot of another that it has not declined.
func (c *cluster) lacksSnapshot(n, other *node) bool {
	own := c.status(n).Snapshots
	declined := c.copyOn(n).Declined()

	return slices.ContainsFunc(c.status(other).Snapshots.List, func(snapshot mirrorstate.Snapshot) bool {
		return !isLocalSnapshot(snapshot.ID) && !own.Has(snapshot.ID) && !slices.Contains(declined, snapshot.ID)
	})
}

// hasBase reports whether a node has the temporary snapshot of a transfer.
func (c *cluster) hasBase(n *node) bool {
	return slices.ContainsFunc(c.snapshotsOn(n).List, func(info undo.Info) bool { return mirrorstate.IsBackupSnapshot(info.ID) })
}

// awaitSharedSnapshots waits until the primary and each mirror have each other's snapshots, and no
// temporary ones. The audits delete none meanwhile.
func (c *cluster) awaitSharedSnapshots() {
	c.t.Helper()
	c.keepSnapshots.Store(true)
	defer c.keepSnapshots.Store(false)

	c.await(3*time.Minute, "the transfer of all snapshots", func() bool {
		primary := c.primary()
		for _, member := range c.record().Members {
			n := c.node(member.Node)
			if c.lacksSnapshot(n, primary) || c.lacksSnapshot(primary, n) || c.hasBase(n) {
				return false
			}
		}
		return !c.status(primary).Transferring
	})
}

// interruptTransfer lets a mirror miss some snapshots, and injects a fault while it receives them.
func (c *cluster) interruptTransfer() {
	if !c.snapshots {
		return
	}
	n, _ := c.twoMirrors()
	if n == c.primary() {
		return
	}

	c.powerOff(n)
	c.sleep(2*time.Second + c.upTo(5*time.Second))
	c.boot(n)
	for range 500 {
		if c.inSync(n) {
			break
		}
		c.sleep(10 * time.Millisecond)
	}
	c.sleep(c.upTo(150 * time.Millisecond))

	switch c.intN(5) {
	case 0:
		c.powerOff(n)
		c.boot(n)
	case 1:
		c.powerOff(c.primary())
	case 2:
		c.network.Reset(n.name)
	case 3:
		c.requestRevert()
	case 4:
		c.promote(n)
	}
}
