package mirror_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

func metaOf(n *node) mirror.Meta {
	meta, _ := mirror.ReadMeta(n.disk.Mount()) // a fake disk can always be read
	return meta
}

// restoreDisk calls the result of Disk.Snapshot for a node that is off.
func (c *cluster) restoreDisk(n *node, restore func()) {
	c.excuse(n)
	c.locked(func() {
		n.restored = true
		n.mayReportRestored = true
	})
	restore()
}

// checkNoFalseRestore checks that only restored disks count as such. The caller holds the mutex.
func (c *cluster) checkNoFalseRestore() {
	for _, n := range c.nodes {
		reported := metaOf(n).Restored
		if reported && !n.mayReportRestored {
			c.t.Errorf("violation: at %v, %s reports a restored disk without a cause", c.now(), n.name)
		}
		n.mayReportRestored = n.restored || reported
	}
}

// restartOn makes a member start a new epoch as the primary.
func (c *cluster) restartOn(n *node) {
	c.t.Helper()
	before := c.record().Epoch
	c.await(2*time.Minute, "a new epoch on "+n.name, func() bool {
		switch {
		case c.record().On(n.name).Started.Epoch > before:
			return true
		case n == c.primary():
			c.withDevice(func(d *mirror.Device) { d.End(errors.New("ended by the test")) })()
		default:
			c.handOver(n)
		}
		return false
	})
	c.awaitHealthy()
}

// restoreAlone cuts the power of all nodes, restores the disk of one, and starts only that node. It
// returns when the copy has noticed.
func (c *cluster) restoreAlone(n *node, restore func()) {
	c.t.Helper()
	for _, other := range c.nodes {
		c.powerOff(other)
	}
	c.restoreDisk(n, restore)

	c.boot(n)
	c.await(10*time.Second, n.name+" to notice its restored disk", func() bool { return c.status(n).Restored })
	c.locked(func() { n.restored = false })
}

// restoreAfterStart restores a disk to a state before its copy last started an epoch. The following
// faults can hit the copy before it has been rebuilt.
func (c *cluster) restoreAfterStart() {
	c.calm()
	n := c.anyMember()
	restore := n.disk.Snapshot()

	if c.intN(4) == 0 {
		c.grow(c.record().Size + 5*mib)
	}
	c.restartOn(n)
	c.sleep(c.upTo(20 * time.Second))
	if c.intN(2) == 0 {
		c.handOver(c.anyMember())
	}

	c.calm()
	c.withDevice((*mirror.Device).Idle)()
	c.sleep(c.upTo(time.Second))
	c.restoreAlone(n, restore)
}

// interruptStart cuts a primary's power while its proposal for a new epoch may be in flight.
func (c *cluster) interruptStart() {
	n := c.primary()
	c.locked(func() { c.leader.flaky = true })
	c.withDevice(func(d *mirror.Device) { d.End(errors.New("ended by the test")) })()
	c.sleep(c.upTo(20 * time.Millisecond))

	c.powerOff(n)
	c.boot(n)
}

// runOlderProcess leaves on a node's disk what a process of release 0.4.0 would after it has stored
// the current record.
func (c *cluster) runOlderProcess(n *node) {
	c.crash(n)
	defer c.boot(n)

	meta := metaOf(n)
	record := c.record()
	if !record.After(meta.Record) || meta.Image != record.On(n.name).Image || meta.Restored {
		return
	}

	n.disk.SetFull(false)
	meta.Record = record
	mirror.StoreWithoutClaim(c.t, n.disk.Mount(), meta)
}

// dropStarts changes the record as a leader of release 0.4.0 does.
func (c *cluster) dropStarts() {
	c.commit(func(r mirrorstate.Record) mirrorstate.Record {
		r.Revision++
		r.Members = slices.Clone(r.Members)
		for i := range r.Members {
			r.Members[i].Started = mirrorstate.Start{}
		}
		return r
	})
}

// loseWrite leaves only n1 running, whose restored disk has the value 1 at offset 0. The other copy
// has the value 2 there, and no bitmap records that.
func (c *cluster) loseWrite() {
	c.t.Helper()
	n := c.nodes[0]
	c.populate(1, 1, sectorSize)
	c.awaitClean()
	restore := n.disk.Snapshot()

	c.restartOn(n)
	c.populate(2, 1, sectorSize)
	c.awaitClean()
	c.restoreAlone(n, restore)
}

// The seeds vary whether the restored copy starts with its own old record. It then requests the
// very epoch that it has forgotten.
func TestRestoredPrimaryWaitsForNewerCopy(t *testing.T) {
	t.Parallel()
	for seed := range uint64(4) {
		scenario(t, options{seed: seed, safeResync: true}, func(c *cluster) {
			restored, newer := c.nodes[0], c.nodes[1]
			c.loseWrite()

			// The verdict outlasts a power loss, and a leader that drops the evidence.
			c.dropStarts()
			c.powerOff(restored)
			c.boot(restored)
			c.sleep(time.Minute)
			if s := c.status(restored); !s.Restored || s.Blank || s.Epoch != 0 || !c.inSync(newer) {
				c.t.Fatalf("the restored copy has the status %+v, and the record is %+v", s, c.record())
			}

			c.boot(newer)
			c.awaitHealthy()
			c.expect(2, 0, sectorSize)

			before, _ := c.status(restored).Snapshots.Resync()
			c.expectInSnapshot(restored, before.ID, 1, 0, sectorSize)

			c.restartOn(restored)
			c.expect(2, 0, sectorSize)
		})
	}
}

func TestRestoredCopyLeadsIfForced(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		restored := c.nodes[0]
		c.loseWrite()

		c.commit(func(r mirrorstate.Record) mirrorstate.Record {
			return r.Force(r.On(restored.name).Image, func() string { return "new" })
		})
		c.awaitPod(restored)
		c.expect(1, 0, sectorSize)
	})
}

func TestPowerLossDuringStartIsNoRestore(t *testing.T) {
	t.Parallel()
	for step := range 12 {
		t.Run(fmt.Sprint(step), func(t *testing.T) {
			t.Parallel()
			scenario(t, options{seed: uint64(step)}, func(c *cluster) {
				n := c.nodes[0]
				c.powerOff(c.nodes[1])
				c.await(10*time.Second, "the mirror's removal", func() bool { return !c.inSync(c.nodes[1]) })

				// The first proposal is committed after the next process has made its own.
				c.locked(func() {
					c.leader.intercept = func(mirrorstate.Proposal) time.Duration { return 500 * time.Millisecond }
				})
				c.device().End(errors.New("ended by the test"))
				c.sleep(time.Duration(step) * time.Millisecond)
				c.powerOff(n)
				c.boot(n)
				c.sleep(time.Second)

				c.locked(func() { c.leader.intercept = nil })
				c.awaitPod(n)
			})
		})
	}
}

func TestRecoveredClusterIsNoRestore(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		n := c.nodes[0]
		forgotten := c.record()
		c.restartOn(c.nodes[1])
		c.restartOn(n)
		for _, other := range c.nodes {
			c.powerOff(other)
		}

		// The epochs repeat, with other starts than those that the copies have stored.
		c.commit(func(mirrorstate.Record) mirrorstate.Record { return forgotten.Confirm(1) })
		c.heal()
		c.awaitHealthy()
		c.restartOn(c.nodes[1])
		c.restartOn(n)
	})
}
