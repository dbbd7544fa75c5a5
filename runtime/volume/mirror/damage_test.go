package mirror_test

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

const week = 7 * 24 * time.Hour

// detects reports whether a node has a sum for a probe. It damages the probe and then restores it.
func (c *cluster) detects(n *node, p probe) bool {
	c.t.Helper()
	c.harm("garbage", p, n)
	must(c.t, c.copyOn(n).VerifyAll())
	detected := c.reports(n, p)

	n.disk.Corrupt(mirror.ImageFile, fill(p.value, sectorSize), p.off)
	must(c.t, c.copyOn(n).VerifyAll())
	return detected
}

func (c *cluster) expectNoAlarm() {
	c.t.Helper()
	for _, n := range c.members() {
		must(c.t, c.copyOn(n).VerifyAll())
		if damage := c.status(n).Damage; damage.Blocks+damage.Repaired > 0 {
			c.t.Errorf("%s reports %+v", n.name, damage)
		}
	}
}

// reboot cuts a node's power, calls whileOff, and waits until the node serves the device again. No other
// member may be able to take over.
func (c *cluster) reboot(n *node, whileOff func()) {
	c.t.Helper()
	c.powerOff(n)
	whileOff()
	c.boot(n)
	c.awaitPod(n)
}

func TestSumsRepairWhatBackupReads(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"garbage", "zeros", "a bit", "bad sector"} {
		scenario(t, options{thin: true}, func(c *cluster) {
			primary := c.nodes[0]
			p := c.newProbe()
			c.takeSnapshot("a")
			before := c.hold(firstBackup)
			c.harm(kind, p, primary)
			_, replaced := primary.disk.Sector(mirror.ImageFile, p.off)

			if data, damaged := c.readHold(p); !bytes.Equal(data, fill(p.value, sectorSize)) || len(damaged) > 0 {
				c.t.Errorf("%s: the backup has read damage, and reports %v", kind, damaged)
			}
			c.expectRepaired(p, primary)
			c.expectInSnapshot(primary, "a", p.value, p.off, sectorSize)

			kept, _ := primary.disk.Sector("replaced", 0)
			hasContent := kind == "bad sector" || bytes.HasPrefix(replaced, kept[16:])
			if int64(binary.BigEndian.Uint64(kept)) != p.off || !hasContent {
				c.t.Errorf("%s: the replaced block was not kept", kind)
			}

			after := c.hold(secondBackup)
			if !c.copyOn(primary).Changes(before.Positions[0], after.Positions[0]).Overlaps(p.off, sectorSize) {
				c.t.Errorf("%s: the next backup would skip the repaired block", kind)
			}
		})
	}
}

func TestSumsRepairEitherCopyInScrub(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"rot", "bad sector"} {
		scenario(t, options{keepOverwritten: true}, func(c *cluster) {
			first, second := c.newProbe(), c.newProbe()
			c.scrubWith(c.nodes[1], func() {
				c.harm(kind, first, c.nodes[0])
				c.harm(kind, second, c.nodes[1])
			})

			c.expectRepaired(first, c.nodes[0])
			c.expectRepaired(second, c.nodes[1])
			c.expectSnapshots(c.nodes[1])
		})
	}
}

func TestSumsReportDamageOfAllCopiesUntilRewritten(t *testing.T) {
	t.Parallel()
	scenario(t, options{thin: true}, func(c *cluster) {
		rewritten, trimmed := c.newProbe(), c.newProbe()
		c.scrubWith(c.nodes[1], func() {
			c.harm("garbage", rewritten, c.nodes[0])
			c.harm("a bit", rewritten, c.nodes[1])
			c.harm("zeros", trimmed, c.members()...)
		})
		if durable, _ := c.nodes[1].disk.Sector(mirror.ImageFile, rewritten.off); bytes.Equal(durable, fill(garbage, sectorSize)) {
			c.t.Error("the primary's damage has replaced that of the mirror")
		}

		// Neither these writes nor the loss of the region's sums end the damage.
		c.put(c.device(), 1, rewritten.off+sectorSize, sectorSize)
		c.put(c.device(), 1, trimmed.off, 512)
		must(c.t, c.flush(c.device()))
		c.restartAll(func() {})
		c.sleep(2 * time.Minute)
		c.expectReported(rewritten, c.members()...)
		c.expectReported(trimmed, c.members()...)

		c.rewrite(rewritten)
		must(c.t, c.device().Zero(trimmed.off, sectorSize), c.flush(c.device()))
		c.restartAll(func() {})
		c.expectNoAlarm()
	})
}

func TestSumsOfPartialWriteBlessNoDamage(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		primary := c.nodes[0]
		sound, damaged := c.newProbe(), c.newProbe()
		c.harm("a bit", damaged, primary)
		for _, p := range []probe{sound, damaged} {
			c.put(c.device(), p.value, p.off+1024, 512)
		}
		must(c.t, c.flush(c.device()))

		c.expectReported(damaged, primary)
		c.expectSound(sound, primary)
		if !c.detects(primary, sound) {
			c.t.Error("a partial write has left a block without a sum")
		}

		c.scrubWith(c.nodes[1], func() {})
		c.expectSound(damaged, c.nodes[1])
		c.rewrite(damaged)
	})
}

func TestSumsLetBackupAndPreviewNameDamage(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		primary := c.nodes[0]
		c.remove(c.nodes[1])
		shared, saved := c.newProbe(), c.newProbe()
		c.harm("a bit", saved, primary)
		c.readHold(saved)
		c.harm("a bit", shared, primary)

		hold := c.hold(firstBackup)
		defer hold.Release()
		c.rewrite(saved)

		must(c.t, c.copyOn(primary).Clone(firstBackup, primary.disk.MountDir("clone")))
		if got := c.copyOn(primary).DamagedIn(firstBackup); !slices.Equal(got, []int64{shared.off, saved.off}) {
			c.t.Errorf("the clone reports the damage %v, want %d and %d", got, shared.off, saved.off)
		}
	})
}

func TestSumsDoNotApplyToSavedBlocks(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		c.populate(1, 1, mib)
		c.hold(firstBackup)
		c.populate(2, 1, mib/2)

		reader, err := c.copyOn(c.nodes[0]).OpenSnapshot(firstBackup)
		must(c.t, err)
		got := make([]byte, mib-16)
		if _, err := reader.ReadAt(got, 8); err != nil || !bytes.Equal(got, fill(1, len(got))) || len(reader.Damaged()) > 0 {
			c.t.Errorf("the hold has other data, or the damage %v (%v)", reader.Damaged(), err)
		}
		c.expectNoAlarm()
	})
}

func TestSumsKeepResyncFromSpreadingDamage(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		primary, stale := c.nodes[0], c.nodes[1]
		common := c.newProbe()
		c.sleep(sealTime)
		c.powerOff(stale)
		missed := c.newProbe()
		c.put(c.device(), 7, common.off+sectorSize, sectorSize)
		c.harm("garbage", common, primary)
		c.harm("garbage", missed, primary)

		// The mirror completes its resync, but cannot join.
		c.locked(func() { c.leader.absent = true })
		c.boot(stale)
		c.sleep(40 * time.Second)
		c.expectSound(common, stale)
		c.expectReported(common, primary)
		c.expectReported(missed, primary, stale)

		c.heal()
		c.sleep(20 * time.Second)
		c.expectRepaired(common, primary)
		c.rewrite(missed)
	})
}

// A new mirror has stored no sums yet. Its report must still outlast a power cut.
func TestSumsOfNewMirrorRememberZeroedBlock(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		p := c.newProbe()
		c.sleep(sealTime)
		c.harm("zeros", p, c.members()...)

		newcomer := c.nodes[2]
		c.add(newcomer)
		c.awaitHealthy()
		c.expectReported(p, newcomer)

		// The primary cannot report the damage to it again.
		c.powerOff(c.nodes[0])
		c.powerOff(c.nodes[1])
		c.powerOff(newcomer)
		c.locked(func() { c.leader.absent = true })
		c.boot(newcomer)
		c.sleep(time.Second)
		c.expectReported(p, newcomer)

		c.heal()
		c.awaitHealthy()
		c.rewrite(p)
	})
}

func TestSumsAreScrubbedOnSingleCopy(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		n := c.nodes[0]
		c.remove(c.nodes[1])
		p := c.newProbe()
		c.sleep(sealTime)

		c.reboot(n, func() { mirror.Age(c.t, n.disk.Mount(), week) })
		c.harm("rot", p, n)
		c.awaitScrub(n, 80*time.Second)
		c.expectReported(p, n)
		c.rewrite(p)
	})
}

func TestSumsAreScrubbedAfterBackupFindsDamage(t *testing.T) {
	t.Parallel()
	for _, single := range []bool{true, false} {
		scenario(t, options{}, func(c *cluster) {
			n := c.nodes[0]
			if single {
				c.remove(c.nodes[1])
			}
			read, unread := c.newProbe(), c.newProbe()
			c.sleep(2 * time.Minute)
			c.harm("garbage", read, n)
			c.harm("rot", unread, n)

			c.readHold(read)
			c.awaitScrub(n, 20*time.Second)
			if single {
				c.expectReported(unread, n)
			} else {
				c.expectRepaired(unread, n)
			}

			scrubbed := metaOf(n).Scrubbed
			c.readHold(read)
			c.sleep(time.Minute)
			if !metaOf(n).Scrubbed.Equal(scrubbed) {
				c.t.Error("known damage has started another scrub")
			}
		})
	}
}

func TestSumsAreStoredAfterTheirFileIsDeleted(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		n := c.nodes[0]
		c.remove(c.nodes[1])
		c.newProbe()
		c.sleep(sealTime)
		n.disk.Remove(mirror.SumsFile)

		p := c.newProbe()
		c.shutDown(n)
		c.reboot(n, func() {})
		if !c.detects(n, p) {
			c.t.Error("a write after the deletion has no sum")
		}
	})
}

func TestSumsScrubResumesAfterPowerCut(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		n := c.nodes[0]
		c.remove(c.nodes[1])
		c.populate(1, 8, sectorSize)
		c.sleep(sealTime)

		c.reboot(n, func() { mirror.Age(c.t, n.disk.Mount(), week) })
		c.sleep(50 * time.Second)
		n.disk.SetLatency(10 * time.Second)
		c.await(5*time.Minute, "progress", func() bool { return metaOf(n).ScrubbedTo > 0 })
		n.disk.SetLatency(time.Millisecond)
		c.reboot(n, func() {})

		first := probe{off: 0, value: 1}
		last := probe{off: 28 * mib, value: 1}
		c.harm("garbage", first, n)
		c.harm("garbage", last, n)
		c.awaitScrub(n, 80*time.Second)
		if got := c.status(n).Damage.Offsets; !slices.Equal(got, []int64{last.off}) || metaOf(n).ScrubbedTo != 0 {
			c.t.Errorf("the rest of the scrub has found %v, and ended at region %d", got, metaOf(n).ScrubbedTo)
		}
	})
}

func TestSumsOfDegradedVolumeSurvivePowerCut(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		n := c.nodes[0]
		c.powerOff(c.nodes[1])
		c.sleep(5 * time.Second)

		old := c.newProbe()
		c.put(c.device(), 1, 8*mib, 64*sectorSize) // never flushed
		c.put(c.device(), 1, 16*mib, 64*sectorSize)
		c.sleep(sealTime)
		c.put(c.device(), 2, 16*mib, 64*sectorSize) // the region is dirty already

		c.reboot(n, func() {})
		must(c.t, c.copyOn(n).VerifyAll())
		if damage := c.status(n).Damage; damage.Blocks > 0 || !c.detects(n, old) {
			c.t.Errorf("the copy reports %+v, or has lost the sums of an idle region", damage)
		}
	})
}

func TestSumsSurviveOrderlyStop(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		n := c.nodes[0]
		c.remove(c.nodes[1])
		p := c.newProbe()

		c.shutDown(n)
		c.reboot(n, func() {})
		if !c.detects(n, p) {
			c.t.Error("the sums of the latest writes are lost")
		}
	})
}

func TestSumsAreVoidedByOlderProcessAndRegained(t *testing.T) {
	t.Parallel()
	for name, runOlder := range map[string]func(*testing.T, mirror.Disk){
		"0.6.0": mirror.OpenAsOlderRelease,
		"0.4.0": mirror.StoreWithoutSums,
	} {
		scenario(t, options{}, func(c *cluster) {
			n := c.nodes[0]
			c.remove(c.nodes[1])
			p := c.newProbe()
			c.shutDown(n)

			p.value++
			c.reboot(n, func() {
				runOlder(c.t, n.disk.Mount())
				n.disk.Corrupt(mirror.ImageFile, fill(p.value, sectorSize), p.off)
			})
			c.expectNoAlarm()

			c.sleep(80 * time.Second)
			if !c.detects(n, p) {
				c.t.Errorf("after %s, a single copy gets no sums", name)
			}
		})
	}
}

func TestSumsAreAdoptedOnlyWhereCopiesAgree(t *testing.T) {
	t.Parallel()
	scenario(t, options{keepOverwritten: true}, func(c *cluster) {
		primary, other := c.nodes[0], c.nodes[1]
		equal, different := c.newProbe(), c.newProbe()
		c.awaitClean()
		c.loseSums(primary, other)

		// Without its mirror, the primary has nothing to agree with.
		c.powerOff(other)
		c.sleep(5 * time.Second)
		c.reboot(primary, func() { mirror.Age(c.t, primary.disk.Mount(), week) })
		c.awaitScrub(primary, 80*time.Second)
		if c.detects(primary, equal) {
			c.t.Error("a degraded volume has adopted its content")
		}

		c.harm("a bit", different, primary)
		other.disk.SetFree(mib) // the scrub leaves the difference
		c.boot(other)
		c.awaitUnrepaired(other)
		other.disk.SetFree(1 << 30)

		for _, n := range c.members() {
			if !c.detects(n, equal) || c.detects(n, different) {
				c.t.Errorf("%s lacks the sum of the equal block, or has one for the other", n.name)
			}
		}
	})
}

func TestSumsOfMirrorAloneKeepBothVersions(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		primary, other := c.nodes[0], c.nodes[1]
		p := c.newProbe()
		c.sleep(sealTime)
		c.loseSums(primary)
		c.harm("garbage", p, primary)

		c.awaitUnrepaired(other)
		c.expectSound(p, other)
		found := c.linkTo(other).Differences
		if !slices.Equal(found.Offsets, []int64{p.off}) || !strings.Contains(found.Problem, "only the mirror") || c.isSound(primary, p) {
			c.t.Errorf("the primary reports %+v, or has changed its block", found)
		}
		c.rewrite(p)
	})
}

func TestSumsKeepRevertFromSpreadingDamage(t *testing.T) {
	t.Parallel()
	for _, repairedFirst := range []bool{false, true} {
		scenario(t, options{}, func(c *cluster) {
			primary := c.nodes[0]
			p := c.newProbe()
			c.takeSnapshot("a")
			c.harm("a bit", p, primary)
			c.put(c.device(), 7, p.off+sectorSize, sectorSize) // saves the damage
			if repairedFirst {
				c.readHold(p)
			}

			must(c.t, c.device().Revert("a", "a"))
			c.expect(0, p.off+sectorSize, sectorSize)
			c.sleep(20 * time.Second)
			c.expectSound(p, c.members()...)
		})
	}
}

func TestSumsCostCommitsNoSyncAndIdleVolumesNothing(t *testing.T) {
	t.Parallel()
	scenario(t, options{thin: true, size: mirrorstate.MaxSize}, func(c *cluster) {
		n := c.nodes[0]
		c.remove(c.nodes[1])
		commit := func() (syncs int) {
			before := n.disk.Counts()
			c.rewrite(probe{off: 9 << 40, value: 1})
			if read := n.disk.Counts().BytesRead - before.BytesRead; read > 0 {
				c.t.Errorf("a commit has read %d bytes", read)
			}
			return n.disk.Counts().Syncs - before.Syncs
		}

		commit()
		c.sleep(sealTime)
		idle := n.disk.Counts()
		c.sleep(5 * time.Minute)
		if now := n.disk.Counts(); now.Syncs != idle.Syncs || now.BytesRead != idle.BytesRead {
			c.t.Errorf("an idle volume has changed the counts from %+v to %+v", idle, now)
		}
		if got := n.disk.Allocated(mirror.SumsFile); got != sectorSize {
			c.t.Errorf("the sums of one block take %d bytes", got)
		}

		// The first commit to an idle region also syncs the bitmap.
		if first, second := commit(), commit(); first != 2 || second != 1 {
			c.t.Errorf("two commits took %d and %d syncs, want 2 and 1", first, second)
		}

		must(c.t, c.device().Zero(0, mirrorstate.MaxSize))
		c.sleep(sealTime)
		if got := n.disk.Allocated(mirror.SumsFile); got != 0 {
			c.t.Errorf("the sums of a trimmed volume take %d bytes", got)
		}
	})
}

func TestSumsWorkOnFullDisk(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		primary := c.nodes[0]
		p := c.newProbe()
		c.hold(firstBackup)
		primary.disk.SetFull(true)
		c.sleep(sealTime)
		c.harm("garbage", p, primary)

		// There is no room to keep the damaged block, so only the reader gets the mirror's.
		c.expectInSnapshot(primary, firstBackup, p.value, p.off, sectorSize)
		c.expectReported(p, primary)
		if !c.healthy() {
			c.t.Errorf("the full disk has disturbed the volume: %+v", c.status(primary))
		}

		primary.disk.SetFull(false)
		c.sleep(20 * time.Second)
		c.expectRepaired(p, primary)
	})
}

func TestSumsNoticeTrimOfLostData(t *testing.T) {
	t.Parallel()
	scenario(t, options{thin: true}, func(c *cluster) {
		n := c.nodes[0]
		c.remove(c.nodes[1])
		p := c.newProbe()
		c.sleep(sealTime)

		image, err := n.disk.Mount().Open(mirror.ImageFile)
		must(c.t, err, image.Punch(p.off, sectorSize), image.Sync())
		must(c.t, c.device().Zero(p.off, sectorSize), c.flush(c.device()))

		c.reboot(n, func() {})
		c.expectNoAlarm()
	})
}

func TestRepairOfServedBlockRefusesItsNextWrite(t *testing.T) {
	t.Parallel()
	scenario(t, options{thin: true}, func(c *cluster) {
		primary := c.nodes[0]
		served, later := c.newProbe(), c.newProbe()
		c.harm("a bit", served, primary)
		c.harm("a bit", later, primary)

		d := c.device()
		cached := make([]byte, sectorSize)
		_, err := d.ReadAt(cached, served.off)
		must(c.t, err)
		c.hold(firstBackup)
		backup, err := c.copyOn(primary).OpenSnapshot(firstBackup)
		must(c.t, err)

		_, err = backup.ReadAt(make([]byte, sectorSize), served.off)
		must(c.t, err)
		if !c.status(primary).Damage.Served {
			c.t.Error("the status does not report that the device has returned the damage")
		}
		if _, err := d.WriteAt(cached, served.off); err == nil {
			c.t.Error("the device has stored the damage again")
		}

		_, err = backup.ReadAt(make([]byte, sectorSize), later.off)
		must(c.t, err)
		if damaged := backup.Damaged(); len(damaged) > 0 {
			c.t.Errorf("the end of the epoch has left the backup with the damage %v", damaged)
		}
		c.awaitHealthy()
		c.expectSound(served, c.members()...)
	})
}

func TestRepairOfUnreadBlockKeepsTheEpoch(t *testing.T) {
	t.Parallel()
	scenario(t, options{thin: true}, func(c *cluster) {
		primary := c.nodes[0]
		p := c.newProbe()
		c.harm("a bit", p, primary)

		c.readHold(p)
		c.expectRepaired(p, primary)
		if c.status(primary).Damage.Served {
			c.t.Error("the status asks for a restart")
		}
		c.rewrite(p)
	})
}
