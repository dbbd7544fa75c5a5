package mirror_test

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

// garbage is the value of a damaged sector.
const garbage = 1 << 41

// damagedOffsets are in two regions, and the writers do not use them.
var damagedOffsets = []int64{mib, 5 * mib}

func isScrubSnapshot(id string) bool { return strings.HasPrefix(id, mirrorstate.ScrubPrefix) }

// isLocalSnapshot reports whether a copy has taken a snapshot without a cut.
func isLocalSnapshot(id string) bool {
	return isScrubSnapshot(id) || mirrorstate.IsResyncSnapshot(id) || mirrorstate.IsBackupSnapshot(id)
}

func (c *cluster) scrubSnapshots(n *node) (ids []string) {
	for _, snapshot := range c.status(n).Snapshots.List {
		if isScrubSnapshot(snapshot.ID) {
			ids = append(ids, snapshot.ID)
		}
	}
	return ids
}

// checkScrubHadCause checks that a scrub has not taken a snapshot of a sound copy.
func (c *cluster) checkScrubHadCause(n *node, p *process, id string) {
	var damaged bool
	c.locked(func() { damaged = n.damaged })

	if !damaged && p.copy.Status().Snapshots.Has(id) {
		c.t.Errorf("violation: at %v, %s has the snapshot %s without a cause", c.now(), n.name, id)
	}
}

// linkTo returns the primary's view of a mirror.
func (c *cluster) linkTo(n *node) mirrorstate.Mirror {
	for _, link := range c.status(c.primary()).Mirrors {
		if link.Node == n.name {
			return link
		}
	}
	return mirrorstate.Mirror{}
}

// scheduleScrub makes the scrub of a mirror start in a minute.
func (c *cluster) scheduleScrub(n *node) {
	c.crash(n)
	mirror.Age(c.t, n.disk.Mount(), 7*24*time.Hour)
	c.boot(n)
	c.sleep(2 * time.Second)
	c.awaitHealthy()
}

// loseSums restarts nodes without their stored sums, and before the leader notices.
func (c *cluster) loseSums(nodes ...*node) {
	for _, n := range nodes {
		c.crash(n)
		n.disk.Remove(mirror.SumsFile)
		c.boot(n)
		c.sleep(time.Second)
		c.awaitHealthy()
	}
}

func (c *cluster) awaitScrub(n *node, limit time.Duration) {
	c.t.Helper()
	c.await(limit, "the scrub", func() bool { return time.Since(metaOf(n).Scrubbed) < time.Minute })
}

func (c *cluster) awaitUnrepaired(n *node) {
	c.t.Helper()
	c.await(2*time.Minute, "unrepaired blocks", func() bool { return c.linkTo(n).Differences.Unrepaired > 0 })
}

// corrupt changes the damagedOffsets of an image behind the back of its copy.
func corrupt(n *node, value uint64) {
	for _, off := range damagedOffsets {
		n.disk.Corrupt(mirror.ImageFile, fill(value, sectorSize), off)
	}
}

// expectOnDisk checks the damagedOffsets of an image.
func (c *cluster) expectOnDisk(n *node, value uint64) {
	c.t.Helper()
	for _, off := range damagedOffsets {
		if _, cached := n.disk.Sector(mirror.ImageFile, off); !bytes.Equal(cached, fill(value, sectorSize)) {
			c.t.Errorf("violation: offset %d on %s does not hold %d", off, n.name, value)
		}
	}
}

// expectKept checks that one scrub snapshot has a value at the damagedOffsets, and returns its ID.
func (c *cluster) expectKept(n *node, value uint64) string {
	c.t.Helper()
	ids := c.scrubSnapshots(n)
	if len(ids) != 1 {
		c.t.Fatalf("violation: the scrub has left the snapshots %v on %s, want one", ids, n.name)
	}

	for _, off := range damagedOffsets {
		c.expectInSnapshot(n, ids[0], value, off, sectorSize)
	}
	return ids[0]
}

// clearDamage writes zeros to the damagedOffsets of all copies. A revert can bring earlier damage
// back, because it remains in the snapshots that a mirror took before the repair.
func (c *cluster) clearDamage() {
	c.t.Helper()
	d := c.device()
	for _, off := range damagedOffsets {
		c.put(d, 0, off, sectorSize)
	}
	must(c.t, c.flush(d))
}

// damageMirror lets a scrub find differences on a mirror that has no sums for them, and whose disk
// may be full.
func (c *cluster) damageMirror() {
	c.calm()
	n, _ := c.twoMirrors()
	c.clearDamage()
	c.scheduleScrub(n)
	c.locked(func() { n.damaged = true })
	for _, off := range damagedOffsets {
		must(c.t, c.copyOn(n).ForgetSums(off))
	}
	corrupt(n, garbage)

	// A thin mirror on a full disk would leave the set before its scrub.
	if c.keepOverwritten && !c.thin && c.intN(2) == 0 {
		c.excuse(n)
		n.disk.SetFull(true)
		c.awaitUnrepaired(n)
		c.expectOnDisk(n, garbage)

		// The scrub is still due. It will run among other faults, and must find nothing.
		corrupt(n, 0)
		c.locked(func() { n.damaged = false })
		return
	}

	c.awaitScrub(n, 2*time.Minute)
	c.expectOnDisk(n, 0)
	if c.keepOverwritten {
		id := c.expectKept(n, garbage)
		c.excuse(n) // the audit may have listed the snapshot
		must(c.t, c.copyOn(n).DeleteSnapshot(id))
	}
	c.locked(func() { n.damaged = false })
}

func TestScrubKeepsWhatDamagedPrimaryOverwrites(t *testing.T) {
	t.Parallel()
	scenario(t, options{keepOverwritten: true}, func(c *cluster) {
		primary, sound := c.nodes[0], c.nodes[1]
		c.populate(1, 2, 2*mib)
		c.awaitClean()
		c.loseSums(primary, sound)
		c.scheduleScrub(sound)
		corrupt(primary, garbage)

		c.awaitScrub(sound, 2*time.Minute)
		c.expectOnDisk(sound, garbage)
		if link := c.linkTo(sound); link.Repaired != 2*mirrorstate.BlockSize || !slices.Equal(link.Differences.Offsets, damagedOffsets) {
			c.t.Errorf("the primary reports %+v, want two blocks at %v", link, damagedOffsets)
		}

		c.powerOff(sound)
		c.boot(sound)
		c.sleep(time.Second)
		c.expectKept(sound, 1)
		c.expectSnapshots(primary)
	})
}

func TestScrubWaitsForRoom(t *testing.T) {
	t.Parallel()
	scenario(t, options{keepOverwritten: true}, func(c *cluster) {
		n := c.nodes[1]
		c.scheduleScrub(n)
		corrupt(n, garbage)
		n.disk.SetFree(mib) // enough to take a snapshot, but not to keep it for long

		c.awaitUnrepaired(n)
		c.expectOnDisk(n, garbage)
		link := c.linkTo(n)
		if found := link.Differences; found.Unrepaired != 2*mirrorstate.BlockSize || found.Problem == "" || link.Repaired != 0 || !c.healthy() {
			c.t.Errorf("the primary reports %+v, and the record is %+v", link, c.record())
		}

		n.disk.SetFree(1 << 30)
		c.awaitScrub(n, 11*time.Minute)
		c.expectOnDisk(n, 0)
		c.expectKept(n, garbage)
		if found := c.linkTo(n).Differences; found.Unrepaired != 0 || !slices.Equal(found.Offsets, damagedOffsets) {
			c.t.Errorf("after the repair, the primary reports %+v", found)
		}
	})
}

func TestScrubTakesNoSnapshotForWrites(t *testing.T) {
	t.Parallel()
	scenario(t, options{keepOverwritten: true}, func(c *cluster) {
		n := c.nodes[1]
		c.populate(1, 1, 4*mib)
		c.scheduleScrub(n)
		c.sleep(50 * time.Second)

		// The primary reads the last block of the region long after the mirror has.
		c.nodes[0].disk.SetLatency(50 * time.Millisecond)
		for value := uint64(2); time.Since(metaOf(n).Scrubbed) > time.Minute && value < 10000; value++ {
			c.put(c.device(), value, 4*mib-sectorSize, sectorSize)
		}

		c.awaitScrub(n, time.Second)
		c.expectSnapshots(n)
	})
}
