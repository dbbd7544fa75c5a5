package mirror_test

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

const (
	// sealTime is enough for the sums of an idle region to become durable.
	sealTime = 52 * time.Second
	// sealsOffset is where the file "dirty" has the seals.
	sealsOffset = mib
	// The probes are in the first region, which the writers of a simulation leave alone.
	firstProbe = 2 * mib
)

// A probe is a sector whose correct value the test knows, and which it may damage.
type probe struct {
	off   int64
	value uint64
}

// latentDamage has been left on one copy while other faults occur.
type latentDamage struct {
	probe

	sound []string // the images that had the correct value
}

// The ways in which a disk fails without reporting a failed write.
var harms = map[string]func(*node, probe){
	"garbage": func(n *node, p probe) { n.disk.Corrupt(mirror.ImageFile, fill(garbage, sectorSize), p.off) },
	"zeros":   func(n *node, p probe) { n.disk.Corrupt(mirror.ImageFile, fill(0, sectorSize), p.off) },
	"a bit":   func(n *node, p probe) { n.disk.Corrupt(mirror.ImageFile, []byte{0x80}, p.off+8) },
	// Only a scrub finds this, because the cache still has the correct value.
	"rot":        func(n *node, p probe) { n.disk.Rot(mirror.ImageFile, fill(garbage, sectorSize), p.off) },
	"bad sector": func(n *node, p probe) { n.disk.Break(mirror.ImageFile, p.off) },
}

func (c *cluster) pick(options ...string) string { return options[c.intN(len(options))] }

func (c *cluster) members() (nodes []*node) {
	for _, m := range c.record().Members {
		nodes = append(nodes, c.node(m.Node))
	}
	return nodes
}

func (c *cluster) setPace(pace time.Duration) (previous time.Duration) {
	c.locked(func() {
		previous = c.pace
		c.pace = pace
	})
	return previous
}

// newProbe writes and flushes a sector that nothing else uses.
func (c *cluster) newProbe() probe {
	c.t.Helper()
	c.probes++
	p := probe{off: firstProbe + int64(c.probes)*mirrorstate.BlockSize, value: 1<<32 + uint64(c.probes)}
	c.rewrite(p)
	return p
}

func (c *cluster) rewrite(p probe) {
	c.t.Helper()
	d := c.device()
	c.put(d, p.value, p.off, sectorSize)
	must(c.t, c.flush(d))
}

// harm damages a probe on some nodes, and allows alarms for it.
func (c *cluster) harm(kind string, p probe, nodes ...*node) {
	c.locked(func() { c.harmed = append(c.harmed, p.off) })
	for _, n := range nodes {
		c.tracef("damage offset %d on %s: %s", p.off, n.name, kind)
		harms[kind](n, p)
	}
}

// isSound reports whether a node's disk has the correct value, and its copy reports no damage there.
func (c *cluster) isSound(n *node, p probe) bool {
	durable, _ := n.disk.Sector(mirror.ImageFile, p.off)
	return bytes.Equal(durable, fill(p.value, sectorSize)) && !n.disk.IsBroken(mirror.ImageFile, p.off) && !c.reports(n, p)
}

func (c *cluster) reports(n *node, p probe) bool {
	return slices.Contains(c.status(n).Damage.Offsets, p.off)
}

func (c *cluster) expectSound(p probe, nodes ...*node) {
	c.t.Helper()
	for _, n := range nodes {
		if !c.isSound(n, p) {
			c.t.Errorf("violation: offset %d is damaged on %s, which reports %+v", p.off, n.name, c.status(n).Damage)
		}
	}
}

func (c *cluster) expectReported(p probe, nodes ...*node) {
	c.t.Helper()
	for _, n := range nodes {
		if !c.reports(n, p) {
			c.t.Errorf("violation: %s does not report the damage at offset %d", n.name, p.off)
		}
	}
}

// expectRepaired checks that a node has repaired a probe, and has kept what it replaced.
func (c *cluster) expectRepaired(p probe, n *node) {
	c.t.Helper()
	c.expectSound(p, n)
	if damage := c.status(n).Damage; !slices.Contains(damage.RepairedOffsets, p.off) || n.disk.Size("replaced") == 0 {
		c.t.Errorf("violation: %s has no record of repairing offset %d: %+v", n.name, p.off, damage)
	}
}

// checkAlarms checks that a copy reports only blocks that the test has damaged.
func (c *cluster) checkAlarms(n *node, status mirrorstate.Status) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, off := range slices.Concat(status.Damage.Offsets, status.Damage.RepairedOffsets) {
		if !slices.Contains(c.harmed, off) {
			c.t.Errorf("violation: at %v, %s raises a false alarm for offset %d", c.now(), n.name, off)
		}
	}
	for _, link := range status.Mirrors {
		if strings.Contains(link.Differences.Problem, "checksum") {
			c.t.Errorf("violation: at %v, %s disputes the offsets %v", c.now(), n.name, link.Differences.Offsets)
		}
	}
}

// verifyOften verifies all of a copy when it opens and every few seconds, so that a wrong sum does not
// have to last until a scrub.
func (c *cluster) verifyOften(ctx context.Context, p *process) {
	delay := 10 * time.Millisecond
	for sleep(ctx, delay) {
		delay = min(2*delay, time.Second)
		if !c.unverified.Load() && p.copy.VerifyAll() == nil {
			delay = c.upTo(20 * time.Second)
		}
	}
}

// readHold reads a probe as a backup does, and returns the blocks that were damaged.
func (c *cluster) readHold(p probe) (data []byte, damaged []int64) {
	c.t.Helper()
	c.holdCount++
	id := mirrorstate.BackupPrefix + strings.Repeat("h", c.holdCount)
	defer c.hold(id).Release()

	reader, err := c.copyOn(c.primary()).OpenSnapshot(id)
	must(c.t, err)
	data = make([]byte, sectorSize)
	if _, err := reader.ReadAt(data, p.off); err != nil {
		c.t.Errorf("violation: read offset %d of a hold: %v", p.off, err)
	}
	return data, reader.Damaged()
}

// scrubWith has the primary compare all data with a mirror, which keeps its sums. inject is called
// between the mirror's resync and the scrub.
func (c *cluster) scrubWith(n *node, inject func()) {
	c.t.Helper()
	c.shutDown(n)
	mirror.Age(c.t, n.disk.Mount(), 7*24*time.Hour)
	c.boot(n)
	c.sleep(2 * time.Second)
	c.awaitHealthy()

	inject()
	c.awaitScrub(n, 2*time.Minute)
}

// restartAll cuts the power of all members, and calls whileOff in between.
func (c *cluster) restartAll(whileOff func()) {
	c.t.Helper()
	for _, n := range c.members() {
		c.powerOff(n)
	}
	whileOff()
	c.heal()
	c.sleep(time.Second)
	c.calm()
}

// pauseWriters lets the sums become durable, whatever faults are in effect, and often cuts the power
// soon after the writes have resumed.
func (c *cluster) pauseWriters(n *node) {
	pace := c.setPace(0)
	c.sleep(44*time.Second + c.upTo(10*time.Second))
	c.setPace(pace)

	if c.intN(4) > 0 {
		c.sleep(c.upTo(3 * time.Second))
		c.powerOff(n)
		c.boot(n)
	}
}

// writeUnaligned changes parts of some sectors that the model does not track.
func (c *cluster) writeUnaligned(d *mirror.Device) {
	if c.pendingRevert() != nil {
		return
	}

	const area = 7 * mib
	off := int64(area + c.intN(2*sectorSize))
	data := fill(uint64(c.intN(100)), 8+c.intN(2*sectorSize))
	zero := c.intN(3) == 0
	c.tasks.Go(func() {
		d.WriteAt(fill(1, 2*sectorSize), area)
		if zero {
			d.Zero(off, int64(len(data)))
		} else {
			d.WriteAt(data, off)
		}
	})
}

// damageSums damages the files of the sums, whether or not the copy is running.
func (c *cluster) damageSums(n *node) {
	if c.latent != nil || n.disk.Size(mirror.SumsFile) == 0 {
		return
	}

	page := int64(c.intN(int(n.disk.Size(mirror.SumsFile)/sectorSize))) * sectorSize
	switch c.intN(6) {
	case 0:
		n.disk.Remove(mirror.SumsFile)
	case 1:
		n.disk.Truncate(mirror.SumsFile, page)
	case 2:
		n.disk.Corrupt(mirror.SumsFile, fill(0, sectorSize), page)
	case 3:
		n.disk.Corrupt(mirror.SumsFile, []byte{0x55}, page+sectorSize-int64(1+c.intN(32)))
	case 4: // a misdirected write
		other, _ := n.disk.Sector(mirror.SumsFile, page+sectorSize)
		n.disk.Corrupt(mirror.SumsFile, other, page)
	case 5:
		c.powerOff(n)
		if n.disk.Size("dirty") > sealsOffset {
			n.disk.Corrupt("dirty", []byte{0xff}, sealsOffset)
		}
		c.boot(n)
	}
}

// runOlderRelease changes a sector on all copies as their processes of an older release would.
func (c *cluster) runOlderRelease() {
	c.calm()
	p := c.newProbe()
	for _, n := range c.members() {
		c.shutDown(n)
	}

	c.restartAll(func() {
		for _, n := range c.members() {
			mirror.OpenAsOlderRelease(c.t, n.disk.Mount())
			n.disk.Corrupt(mirror.ImageFile, fill(p.value+1<<20, sectorSize), p.off)
		}
	})
}

// damageBlock damages the primary, a mirror or all copies, and checks how a scrub or a backup deals
// with that.
func (c *cluster) damageBlock() {
	c.calm()
	c.unverified.Store(true)
	defer c.unverified.Store(false)
	defer c.setPace(c.setPace(2 * time.Second))

	p := c.newProbe()
	if c.intN(3) == 0 {
		c.sleep(sealTime)
		c.restartAll(func() {})
	}
	primary := c.primary()
	other, _ := c.twoMirrors()

	switch c.pick("backup", "scrub", "all") {
	case "backup":
		c.harm(c.pick("garbage", "zeros", "a bit", "bad sector"), p, primary)
		if data, damaged := c.readHold(p); !bytes.Equal(data, fill(p.value, sectorSize)) || len(damaged) > 0 {
			c.t.Errorf("violation: a backup has read damage at offset %d, and reports %v", p.off, damaged)
		}
		c.expectRepaired(p, primary)

	case "scrub":
		victim := []*node{primary, other}[c.intN(2)]
		c.scrubWith(other, func() { c.harm(c.pick("garbage", "zeros", "a bit", "rot", "bad sector"), p, victim) })
		c.expectRepaired(p, victim)

	case "all":
		c.scrubWith(other, func() { c.harm(c.pick("garbage", "zeros", "a bit"), p, c.members()...) })
		c.restartAll(func() {})
		c.expectReported(p, primary, other)
		if _, damaged := c.readHold(p); !slices.Equal(damaged, []int64{p.off}) {
			c.t.Errorf("violation: a backup reports the damage %v, want offset %d", damaged, p.off)
		}
		c.rewrite(p)
	}
	c.expectSound(p, c.members()...)
}

// leaveDamage damages one copy, and leaves that to the faults that follow. A revert could change the
// correct value.
func (c *cluster) leaveDamage() {
	if c.snapshots {
		return
	}
	c.calm()
	p := c.newProbe()
	pace := c.setPace(0)
	c.sleep(sealTime)
	c.setPace(pace)

	victim := c.anyMember()
	c.latent = &latentDamage{probe: p}
	for _, m := range c.record().Members {
		if m.Node != victim.name {
			c.latent.sound = append(c.latent.sound, m.Image)
		}
	}
	c.harm(c.pick("garbage", "zeros", "a bit"), p, victim)
}

// settleLatentDamage checks that the damage has neither replaced a good copy nor become valid, and that
// the primary gets any good copy. It then ends the damage. The volume is healthy.
func (c *cluster) settleLatentDamage() {
	latent := c.latent
	if latent == nil {
		return
	}
	c.latent = nil

	hasGoodCopy := false
	for _, m := range c.record().Members {
		n := c.node(m.Node)
		must(c.t, c.copyOn(n).VerifyAll())
		if slices.Contains(latent.sound, m.Image) {
			c.expectSound(latent.probe, n)
		}

		// A repair may be under way.
		c.await(time.Second, "the report of the damage on "+n.name, func() bool {
			return c.isSound(n, latent.probe) || c.reports(n, latent.probe)
		})
		hasGoodCopy = hasGoodCopy || c.isSound(n, latent.probe)
	}

	if hasGoodCopy {
		pace := c.setPace(0)
		c.await(11*time.Minute, "the repair of the primary", func() bool { return c.isSound(c.primary(), latent.probe) })
		c.setPace(pace)
	}
	c.awaitHealthy()
	c.rewrite(latent.probe)
	c.expectSound(latent.probe, c.members()...)
}
