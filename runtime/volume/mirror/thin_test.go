package mirror_test

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

const unit = 64 << 10

// startWrite writes a sector in the background.
func (c *cluster) startWrite(value uint64, off int64) <-chan error {
	d := c.device()
	result := make(chan error, 1)
	c.tasks.Go(func() {
		_, err := d.WriteAt(fill(value, sectorSize), off)
		result <- err
	})
	return result
}

func (c *cluster) expectFull(n *node) {
	c.t.Helper()
	if s := c.status(n); !s.Full || s.Failed || s.Blank || !strings.Contains(s.Problem, "disk") {
		c.t.Fatalf("%s has the status %+v, want it to be Full", n.name, s)
	}
}

func (c *cluster) expectAllocated(n *node, want int64) {
	c.t.Helper()
	if got := n.disk.Allocated(mirror.ImageFile); got != want {
		c.t.Errorf("the image on %s occupies %d bytes, want %d", n.name, got, want)
	}
}

func TestThinCopyOccupiesOnlyItsData(t *testing.T) {
	t.Parallel()
	scenario(t, options{thin: true}, func(c *cluster) {
		n := c.nodes[1]
		c.populate(1, 3, sectorSize)
		c.copyOn(n).SetReserved(false)
		c.sleep(time.Second)
		c.crash(n)
		c.boot(n) // with a reservation
		c.grow(1 << 30)
		c.awaitHealthy()
		c.expectAllocated(n, 3*unit)

		must(c.t, c.device().Zero(4*mib, 1<<30-4*mib), c.flush(c.device()))
		c.expectAllocated(c.nodes[0], unit)
		c.expectAllocated(n, unit)
	})
}

func TestThinWritesAllocateRarely(t *testing.T) {
	t.Parallel()
	scenario(t, options{thin: true}, func(c *cluster) {
		const size = 24 * mib
		n := c.nodes[0]
		c.remove(c.nodes[1])
		writeAll := func() {
			for off := int64(0); off < size; off += unit {
				c.put(c.device(), 1, off, unit)
			}
		}

		writeAll()
		first := n.disk.Counts()
		if got := n.disk.Allocated(mirror.ImageFile); first.Allocations > 25 || got > size+4*mib {
			c.t.Errorf("sequential writes have allocated %d bytes, with the counts %+v", got, first)
		}

		writeAll()
		second := n.disk.Counts()
		second.Syncs = first.Syncs
		if second != first {
			c.t.Errorf("overwrites have changed the counts from %+v to %+v", first, second)
		}

		c.sleep(time.Minute) // the data and its sums become durable
		c.crash(n)
		c.boot(n)
		c.awaitHealthy()
		writeAll()
		if third := n.disk.Counts(); third.Allocations != first.Allocations || third.Seeks > first.Seeks+20 {
			c.t.Errorf("overwrites after a restart have changed the counts from %+v to %+v", first, third)
		}
	})
}

func TestFullPrimaryWaitsForRoom(t *testing.T) {
	t.Parallel()
	for name, fillDisk := range map[string]func(*node){
		"headroom": func(n *node) { n.disk.SetFull(true) },
		"quota":    func(n *node) { n.disk.SetOverQuota(true) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			scenario(t, options{thin: true}, func(c *cluster) {
				n := c.nodes[0]
				d := c.device()
				c.populate(1, 2, sectorSize)
				fillDisk(n)

				result := c.startWrite(2, 16*mib)
				for range 60 {
					c.sleep(700 * time.Millisecond)
					c.expectFull(n)
				}

				c.populate(3, 2, unit)
				c.expect(3, 4*mib, unit)
				must(c.t, d.Zero(0, unit))
				if len(result) > 0 || ended(d) || !c.podRuns(n) || !c.inSync(c.nodes[1]) {
					c.t.Fatalf("the write or the epoch has ended; the record is %+v", c.record())
				}
				if _, cached := c.nodes[1].disk.Sector(mirror.ImageFile, 16*mib); !bytes.Equal(cached, fill(0, sectorSize)) {
					c.t.Error("the mirror has received the write that waits")
				}

				c.heal()
				c.await(2*time.Second, "the write", func() bool { return len(result) > 0 && !c.status(n).Full })
				must(c.t, <-result)
				c.expect(2, 16*mib, sectorSize)
			})
		})
	}
}

func TestEndOfEpochEndsWaitForRoom(t *testing.T) {
	t.Parallel()
	scenario(t, options{thin: true}, func(c *cluster) {
		n := c.nodes[0]
		n.disk.SetFull(true)
		result := c.startWrite(1, 0)
		c.sleep(time.Second)

		c.device().End(errEpochEnded)
		c.sleep(time.Millisecond)
		if len(result) == 0 || <-result == nil {
			c.t.Error("the write has not failed")
		}

		c.sleep(5 * time.Second)
		c.expectFull(n)
		n.disk.SetFull(false)
		c.await(2*time.Second, "room without a write", func() bool { return !c.status(n).Full })
	})
}

func TestFullDiskAcceptsOverwritesAfterPowerLoss(t *testing.T) {
	t.Parallel()
	scenario(t, options{thin: true}, func(c *cluster) {
		c.populate(1, 2, sectorSize) // only a part of each unit
		for _, n := range c.nodes[:2] {
			c.powerOff(n)
			n.disk.SetFull(true)
		}
		c.boot(c.nodes[0])
		c.boot(c.nodes[1])
		c.awaitHealthy()

		c.populate(2, 2, sectorSize)
		if !c.healthy() {
			c.t.Errorf("the record is %+v", c.record())
		}
	})
}

func TestFullMirrorLeavesAndReturns(t *testing.T) {
	t.Parallel()
	scenario(t, options{thin: true, safeResync: true, size: 4 << 40}, func(c *cluster) {
		n := c.nodes[1]
		c.populate(1, 1, mib)
		c.takeSnapshot("a")
		c.sleep(time.Minute) // the sums are stored
		n.disk.SetFree(-100 * mib)

		start := time.Now()
		c.put(c.device(), 2, 8*mib, mib)
		must(c.t, c.flush(c.device()))
		if waited := time.Since(start); waited > 500*time.Millisecond || c.inSync(n) {
			c.t.Errorf("the flush has waited for %v, and the record is %+v", waited, c.record())
		}

		revision := c.record().Revision
		syncs := n.disk.Counts().Syncs
		c.sleep(6 * time.Minute)
		c.expectFull(n)
		c.expectInSnapshot(n, "a", 1, 0, mib)
		if c.record().Revision != revision || c.status(n).Partial || n.disk.Counts().Syncs != syncs {
			c.t.Errorf("the full mirror has not been idle; the record is %+v", c.record())
		}

		n.disk.SetFree(100 * mib)
		c.await(5*time.Second, "the mirror", c.healthy)
	})
}

func TestFullMirrorInSyncCanBePromoted(t *testing.T) {
	t.Parallel()
	scenario(t, options{thin: true}, func(c *cluster) {
		n := c.nodes[1]
		c.populate(1, 1, unit)
		c.setLeader(false)
		n.disk.SetFull(true)
		c.put(c.device(), 2, 8*mib, unit) // never flushed
		c.sleep(time.Second)
		c.powerOff(c.nodes[0])
		c.setLeader(true)

		c.awaitPod(n)
		c.expectFull(n)
		c.expect(1, 0, unit)
		c.populate(3, 1, unit)
	})
}

func TestFullPrimaryFailsOver(t *testing.T) {
	t.Parallel()
	scenario(t, options{thin: true, failOverFull: true}, func(c *cluster) {
		c.populate(1, 1, unit)
		c.nodes[0].disk.SetFull(true)
		result := c.startWrite(2, 8*mib)

		c.awaitPod(c.nodes[1])
		if <-result == nil {
			c.t.Error("the old primary has completed its write")
		}
		c.expect(1, 0, unit)
		c.populate(3, 4, unit)
	})
}

func TestThinWriteDropsSnapshotsOnlyIfThatHelps(t *testing.T) {
	t.Parallel()
	scenario(t, options{thin: true}, func(c *cluster) {
		n := c.nodes[0]
		c.put(c.device(), 1, 0, 12*mib)
		c.takeSnapshot("a")
		c.put(c.device(), 2, 0, 12*mib)
		c.takeSnapshot("b")

		n.disk.SetFree(-20 * mib)
		result := c.startWrite(3, 24*mib)
		c.sleep(5 * time.Second)
		c.expectFull(n)
		c.expectSnapshots(n, "a", "b")

		n.disk.SetFree(-mib)
		c.await(2*time.Second, "the write", func() bool { return len(result) > 0 })
		must(c.t, <-result)
		c.expectSnapshots(n, "b")
		if lost := c.snapshotsOn(n).Lost; len(lost) != 1 || lost[0].ID != "a" {
			c.t.Errorf("the primary reports the losses %v", lost)
		}
	})
}

func TestThinRevertWaitsForRoom(t *testing.T) {
	t.Parallel()
	scenario(t, options{thin: true}, func(c *cluster) {
		n := c.nodes[0]
		c.populate(1, 2, mib)
		c.takeSnapshot("a")
		must(c.t, c.device().Zero(0, 8*mib))
		c.takeSnapshot("b")

		n.disk.SetOverQuota(true)
		result := c.startRevert("a", "b", n)
		c.sleep(10 * time.Second)
		c.expectFull(n)

		n.disk.SetOverQuota(false)
		must(c.t, <-result)
		c.expect(1, 4*mib, mib)
		c.expectSnapshots(n, "a", "b")
	})
}

func TestThinResyncWaitsForRoomForItsSnapshot(t *testing.T) {
	t.Parallel()
	scenario(t, options{thin: true, safeResync: true}, func(c *cluster) {
		n := c.nodes[1]
		c.populate(1, 1, mib)
		c.powerOff(n)
		c.populate(2, 1, mib)

		n.disk.SetFull(true)
		c.boot(n)
		c.sleep(time.Minute)
		c.expectFull(n)
		if s := c.status(n); !s.ResyncPaused || s.Partial {
			c.t.Errorf("the mirror has the status %+v", s)
		}

		n.disk.SetFull(false)
		c.await(5*time.Second, "the mirror", c.healthy)
	})
}

func TestUnprotectedResyncFreesFullMirror(t *testing.T) {
	t.Parallel()
	scenario(t, options{thin: true, safeResync: true}, func(c *cluster) {
		n := c.nodes[1]
		d := c.device()
		c.put(d, 1, 16*mib, 4*mib)
		must(c.t, c.flush(d))
		n.disk.SetFree(0)
		c.populate(2, 2, mib)
		must(c.t, d.Zero(16*mib, 8*mib))

		c.sleep(time.Minute)
		c.expectFull(n)

		n.safeResync.Store(false)
		c.await(5*time.Second, "the mirror", c.healthy)
	})
}

func TestThinResyncAllocatesNothingForZeros(t *testing.T) {
	t.Parallel()
	scenario(t, options{thin: true}, func(c *cluster) {
		n := c.nodes[1]
		c.put(c.device(), 1, 0, 2*unit)
		must(c.t, c.flush(c.device()))
		c.powerOff(n)
		c.put(c.device(), 0, 0, mib)
		c.put(c.device(), 2, unit, unit)

		c.boot(n)
		c.awaitHealthy()
		c.expectAllocated(n, unit)
	})
}

func TestLargestThinVolumeCostsOnlyItsData(t *testing.T) {
	t.Parallel()
	scenario(t, options{thin: true, size: mirrorstate.MaxSize}, func(c *cluster) {
		const far = 9 << 40
		n := c.nodes[1]
		c.put(c.device(), 1, mirrorstate.MaxSize-unit, unit)
		c.sleep(40 * time.Second) // the checkpoints clear all bits
		if sent := c.network.Sent("n1", "n2"); sent > 3*unit {
			c.t.Errorf("the primary has sent %d bytes", sent)
		}

		syncs := n.disk.Counts().Syncs
		for i := range int64(100) {
			must(c.t, c.device().Zero(i<<32, 1<<32))
		}
		must(c.t, c.flush(c.device()))
		if got := n.disk.Counts().Syncs - syncs; got > 2 {
			c.t.Errorf("trimming holes took %d syncs", got)
		}

		// The damage appears after the connection, in a hole of the primary.
		c.scheduleScrub(n)
		n.disk.Corrupt(mirror.ImageFile, fill(garbage, sectorSize), far)
		c.awaitScrub(n, 65*time.Second)
		if link := c.linkTo(n); link.Repaired != mirrorstate.BlockSize {
			c.t.Errorf("the primary reports %+v, want one repaired block", link)
		}
		c.expectAllocated(n, unit)
	})
}
