package mirror_test

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/dev/testtier"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

var (
	seedFlag  = flag.Uint64("seed", 0, "run only this seed of the simulation")
	seedsFlag = flag.Uint64("seeds", 0, "run this many seeds of the simulation")
	skipFlag  = flag.Uint64("skip", 0, "leave out this many of the first seeds")
)

// TestSimulation injects random faults while the model checks every read, flush and lease. A seed
// fixes the random numbers but not the order of goroutines, so a failure may need -count to recur.
func TestSimulation(t *testing.T) {
	t.Parallel()
	first := 1 + *skipFlag
	last := testtier.Size[uint64](3, 16, 1000)
	if *seedFlag != 0 {
		first = *seedFlag
		last = *seedFlag
	} else if *seedsFlag != 0 {
		last = *seedsFlag
	}

	var reverts atomic.Int64
	t.Cleanup(func() {
		if last-first >= 10 && reverts.Load() == 0 {
			t.Error("no seed has completed a revert")
		}
	})

	for seed := first; seed <= last; seed++ {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			t.Parallel()
			o := options{
				seed:            seed,
				copies:          2 + int(seed%2),
				pace:            100 * time.Millisecond,
				snapshots:       seed%3 > 0,
				safeResync:      seed%3 > 0,
				keepOverwritten: seed%3 > 0,
				thin:            seed%5 < 2,
				failOverFull:    seed%7 < 4,
				verify:          true,
			}
			run(t, o, func(c *cluster) {
				if seed%4 > 0 { // otherwise faults also hit the first start
					c.awaitHealthy()
				}
				for range 40 {
					c.injectFault()
					c.sleep(c.upTo([]time.Duration{20 * time.Millisecond, time.Second, 3 * time.Second, 6 * time.Second}[c.intN(4)]))
				}
				c.finish()
				c.locked(func() { reverts.Add(int64(c.model.reverts)) })
			})
		})
	}
}

func (c *cluster) anyMember() *node {
	members := c.record().Members
	return c.node(members[c.intN(len(members))].Node)
}

func (c *cluster) injectFault() {
	n, other := c.anyMember(), c.anyMember()
	thinWeight := 0
	if c.thin {
		thinWeight = 12
	}

	faults := []struct {
		name   string
		weight int
		inject func()
	}{
		{"heal", 22, c.heal},
		{"power loss", 4, func() { c.powerOff(n) }},
		{"reboot", 5, func() { c.powerOff(n); c.sleep(c.upTo(time.Second)); c.boot(n) }},
		{"crash", 3, func() { c.crash(n); c.boot(n) }},
		{"blackout", 3, func() {
			for _, n := range c.nodes {
				c.powerOff(n)
			}
			c.boot(n)
			c.boot(other)
		}},
		{"pause", 4, func() { c.pause(n, true) }},
		{"isolation", 4, func() { c.isolate(n, c.intN(3) > 0, c.intN(3) > 0) }},
		{"one-way cut", 4, func() { c.network.Cut(n.name, other.name) }},
		{"reset", 3, func() { c.network.Reset(n.name) }},
		{"slow network", 2, func() { c.network.SetSpeed(c.upTo(300*time.Millisecond), 100<<10) }},
		{"slow disk", 4, func() { n.disk.SetLatency(c.upTo(800 * time.Millisecond)) }},
		{"hung disk", 2, func() { n.disk.SetHung(true) }},
		{"failed sync", 2, func() { c.excuse(n); n.disk.FailSync() }},
		{"full disk", 1, func() { c.excuse(n); n.disk.SetFull(true) }},
		{"little room", thinWeight, func() { c.limitRoom(n) }},
		{"no leader", 2, func() { c.locked(func() { c.leader.absent = true }) }},
		{"flaky leader", 4, func() { c.locked(func() { c.leader.flaky = true }) }},
		{"late records", 4, func() { c.locked(func() { c.leader.lagging = true }) }},
		{"false promotion", 6, func() { c.promote(n) }},
		{"move", 4, func() { c.handOver(n) }},
		{"move after a failover", 2, func() {
			first, last := c.twoMirrors()
			c.isolate(c.primary(), true, true)
			c.promote(first)
			c.sleep(c.upTo(time.Second))
			c.handOver(last)
		}},
		{"leader with one mirror", 2, func() {
			first, last := c.twoMirrors()
			for _, other := range []*node{c.primary(), last} {
				c.isolate(other, false, false)
				c.network.Cut(first.name, other.name)
				c.network.Cut(other.name, first.name)
			}
			c.sleep(c.upTo(6 * time.Second))
		}},
		{"new member", 3, func() {
			if len(c.record().Members) < 3 {
				c.add(c.nodes[c.intN(len(c.nodes))])
			}
		}},
		{"replaced member", 2, func() { c.remove(n); c.add(c.nodes[c.intN(len(c.nodes))]) }},
		{"growth", 1, func() { c.grow(c.record().Size + 5*mib) }},
		{"checkpoint", 6, c.withDevice((*mirror.Device).Idle)},
		{"new epoch", 1, c.withDevice(func(d *mirror.Device) { d.End(errors.New("ended by the test")) })},
		{"failed join", 2, c.interruptJoin},
		{"lost files", 2, c.loseFiles},
		{"rollback", 1, func() { c.calm(); c.rollBack(c.anyMember()) }},
		{"rollback and blackout", 2, c.restoreAfterStart},
		{"interrupted start", 3, c.interruptStart},
		{"older process", 2, func() { c.runOlderProcess(n) }},
		{"older leader", 1, c.dropStarts},
		{"silent damage", 1, c.damageMirror},
		{"damaged block", 3, c.damageBlock},
		{"latent damage", 6, c.leaveDamage},
		{"damaged sums", 4, func() { c.damageSums(n) }},
		{"idle writers", 4, func() { c.pauseWriters(n) }},
		{"unaligned write", 3, c.withDevice(c.writeUnaligned)},
		{"orderly restart", 5, func() { c.shutDown(n); c.boot(n) }},
		{"older release", 1, c.runOlderRelease},
		{"revert", 3, c.requestRevert},
		{"interrupted revert", 5, c.interruptRevert},
		{"interrupted transfer", 4, c.interruptTransfer},
		{"damaged undo file", 1, c.damageUndoFile},
	}
	total := 0
	for _, f := range faults {
		total += f.weight
	}
	pick := c.intN(total)
	for _, f := range faults {
		pick -= f.weight
		if pick < 0 {
			c.tracef("fault: %s (%s, %s)", f.name, n.name, other.name)
			f.inject()
			return
		}
	}
}

// excuse allows a node to lose snapshots from now on.
func (c *cluster) excuse(n *node) { c.locked(func() { n.mayLoseSnapshots = true }) }

// limitRoom lets a node's next few allocations fail.
func (c *cluster) limitRoom(n *node) {
	c.excuse(n)
	if c.intN(4) == 0 {
		n.disk.SetOverQuota(true)
	} else {
		n.disk.SetFree(int64(c.intN(200 << 10)))
		n.disk.SetHeadroom(int64(c.intN(2)) * 4 * mib)
	}
}

// interruptRevert starts a revert, and stops a member while that is running.
func (c *cluster) interruptRevert() {
	if !c.snapshots {
		return
	}

	c.heal()
	c.awaitHealthy()
	c.requestRevert()

	primary := c.copyOn(c.primary())
	for range 500 {
		snapshots, _ := primary.Snapshots()
		if len(snapshots.Reverting) > 0 || c.pendingRevert() == nil {
			break
		}
		c.sleep(5 * time.Millisecond)
	}
	c.sleep(c.upTo(40 * time.Millisecond))

	n := c.anyMember()
	switch c.intN(4) {
	case 0:
		c.network.Reset(n.name)
	case 1:
		c.promote(n)
	case 2:
		c.powerOff(n)
		c.boot(n)
	case 3:
		c.powerOff(c.primary())
	}
}

func (c *cluster) damageUndoFile() {
	if !c.snapshots {
		return
	}

	c.calm()
	n := c.anyMember()
	c.excuse(n)
	c.crash(n)
	defer c.boot(n)

	names := undoFiles(n)
	if len(names) == 0 {
		return
	}

	name := names[c.intN(len(names))]
	sectors := 1 + int(n.disk.Size(name)/sectorSize)
	off := int64(c.intN(sectors)) * sectorSize
	switch c.intN(4) {
	case 0:
		n.disk.Remove(name)
	case 1:
		n.disk.Truncate(name, off)
	case 2:
		n.disk.Corrupt(name, make([]byte, sectorSize), sectorSize) // the first records
	case 3:
		n.disk.Corrupt(name, fill(1<<40, sectorSize), off)
	}
}

func (c *cluster) withDevice(use func(*mirror.Device)) func() {
	return func() {
		if d := c.device(); d != nil {
			use(d)
		}
	}
}

// calm waits until the volume has several good copies and no proposal is in flight. Only then must
// it survive the loss of a disk.
func (c *cluster) calm() {
	c.heal()
	for _, n := range c.nodes {
		if len(c.record().Members) < 2 {
			c.add(n)
		}
	}
	for before := uint64(0); before != c.record().Revision; {
		c.awaitHealthy()
		before = c.record().Revision
		c.sleep(maxProposalDelay + 2*time.Second)
	}
	c.settleLatentDamage()
}

// twoMirrors ends all faults and returns two members other than the primary. They are the same if
// the volume has fewer than three copies.
func (c *cluster) twoMirrors() (a, b *node) {
	c.heal()
	c.awaitHealthy()
	r := c.record()
	mirrors := r.Members
	if len(mirrors) > 1 {
		mirrors = slices.DeleteFunc(slices.Clone(mirrors), func(m mirrorstate.Member) bool { return m.Image == r.Primary })
	}
	i := c.intN(len(mirrors))
	return c.node(mirrors[i].Node), c.node(mirrors[(i+1)%len(mirrors)].Node)
}

// interruptJoin cuts a mirror off while the proposal to add it is in flight.
func (c *cluster) interruptJoin() {
	c.heal()
	n := c.anyMember()
	if n == c.primary() {
		return
	}
	c.crash(n)
	c.sleep(2 * time.Second)
	c.locked(func() { c.leader.flaky = true })
	c.boot(n)
	c.sleep(c.upTo(2 * time.Second))
	c.crash(n)
	c.sleep(maxProposalDelay)
}

func (c *cluster) loseFiles() {
	c.calm()
	n := c.anyMember()
	c.excuse(n)
	c.powerOff(n)
	switch c.intN(5) {
	case 0:
		n.disk.Wipe()
	case 1:
		n.disk.Truncate(mirror.ImageFile, 5*mib)
	case 2:
		n.disk.Remove(mirror.ImageFile)
	case 3:
		n.disk.Remove("copy.json")
	case 4:
		n.disk.Remove("dirty")
	}
	c.boot(n)
}

// rollBack restores a disk to its state before one checkpoint.
func (c *cluster) rollBack(n *node) {
	checkpoint := func() uint64 {
		meta, _ := mirror.ReadMeta(n.disk.Mount())
		return meta.Checkpoint
	}
	restore := n.disk.Snapshot()
	before := checkpoint()
	c.sleep(2 * time.Second)
	c.await(2*time.Minute, "a checkpoint", func() bool {
		if checkpoint() >= before+2 && c.healthy() {
			return true
		}
		c.withDevice((*mirror.Device).Idle)()
		return false
	})
	c.powerOff(n)
	c.restoreDisk(n, restore)
	c.boot(n)
	c.sleep(time.Second)
	c.awaitHealthy()
	c.locked(func() { n.restored = false })
}
