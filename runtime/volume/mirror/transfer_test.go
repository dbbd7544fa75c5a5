package mirror_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/mirrortest"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

// snapshotBytes is how much data writeAndCut changes. A transfer sends it in several batches.
const snapshotBytes = 2 * mib

// writeAndCut fills the start of the volume with a value, and takes a snapshot.
func (c *cluster) writeAndCut(value uint64, id string) {
	c.populate(value, 1, snapshotBytes)
	c.takeSnapshot(id)
}

func undoFiles(n *node) []string {
	return slices.DeleteFunc(n.disk.Names(), func(name string) bool { return !strings.HasPrefix(name, undo.FilePrefix) || name == mirror.SumsFile })
}

// largeUndoFile returns an undo file with at least one batch of data, or "".
func largeUndoFile(n *node) string {
	for _, name := range undoFiles(n) {
		if n.disk.Size(name) > mib/2 {
			return name
		}
	}
	return ""
}

// startTransfer takes snapshot a with the value 1 and overwrites it with 2. It then replaces the mirror,
// and returns the new one while that is receiving the snapshot.
func (c *cluster) startTransfer() *node {
	c.t.Helper()
	c.writeAndCut(1, "a")
	c.populate(2, 1, snapshotBytes)

	newcomer := c.nodes[2]
	c.network.SetSpeed(time.Millisecond, mib)
	c.remove(c.nodes[1])
	c.add(newcomer)
	c.await(time.Minute, "a transfer", func() bool { return largeUndoFile(newcomer) != "" })

	if !c.status(c.primary()).Transferring || c.status(newcomer).Snapshots.Has("a") {
		c.t.Fatal("the transfer is not running")
	}
	return newcomer
}

// expectNoUndoFiles checks that a transfer has left nothing behind.
func (c *cluster) expectNoUndoFiles(n *node) {
	c.t.Helper()
	c.sleep(time.Second)
	if files := undoFiles(n); len(files) > 0 {
		c.t.Errorf("%s has the files %v", n.name, files)
	}
}

func TestSnapshotsOutliveAllOriginalCopies(t *testing.T) {
	t.Parallel()
	scenario(t, options{thin: true}, func(c *cluster) {
		c.writeAndCut(1, "a")
		c.writeAndCut(2, "b")
		c.populate(3, 2, snapshotBytes)

		c.remove(c.nodes[1])
		c.add(c.nodes[2])
		c.awaitSharedSnapshots()

		c.powerOff(c.nodes[0])
		c.awaitPod(c.nodes[2])
		c.remove(c.nodes[0])
		c.add(c.nodes[3])
		c.awaitSharedSnapshots()

		c.expectSnapshots(c.nodes[3], "a", "b")
		c.expectInSnapshot(c.nodes[3], "a", 1, 0, snapshotBytes)
		c.expectInSnapshot(c.nodes[3], "b", 2, 0, snapshotBytes)
		c.expectInSnapshot(c.nodes[3], "b", 0, 4*mib, snapshotBytes)
	})
}

func TestReturningMirrorReceivesSnapshotOfDataThatChangedBack(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		absent := c.nodes[1]
		c.writeAndCut(1, "a")

		c.powerOff(absent)
		c.writeAndCut(2, "b")
		c.populate(1, 1, snapshotBytes)
		c.boot(absent)
		c.awaitSharedSnapshots()

		c.expectSnapshots(absent, "a", "b")
		c.expectInSnapshot(absent, "a", 1, 0, snapshotBytes)
		c.expectInSnapshot(absent, "b", 2, 0, snapshotBytes)
	})
}

func TestTransferSurvivesPowerLoss(t *testing.T) {
	t.Parallel()
	for name, victim := range map[string]int{"sender": 0, "receiver": 2} {
		t.Run(name, func(t *testing.T) {
			scenario(t, options{}, func(c *cluster) {
				newcomer := c.startTransfer()
				c.powerOff(c.nodes[victim])
				c.sleep(10 * time.Second)

				c.heal()
				c.awaitHealthy()
				c.awaitSharedSnapshots()
				c.expectInSnapshot(newcomer, "a", 1, 0, snapshotBytes)
			})
		})
	}
}

func TestSnapshotIsDeletedDuringItsTransfer(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		newcomer := c.startTransfer()
		must(c.t, c.copyOn(c.primary()).DeleteSnapshot("a"))

		c.awaitSharedSnapshots()
		c.expectNoUndoFiles(newcomer)
		c.expectNoUndoFiles(c.primary())
	})
}

func TestDeletedSnapshotDoesNotReturnFromSlowerCopy(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		c.writeAndCut(1, "a")
		must(c.t, c.copyOn(c.nodes[1]).DeleteSnapshot("a"))

		c.sleep(time.Minute)
		c.expectSnapshots(c.nodes[1])
	})
}

func TestVolumeIsRevertedDuringTransfer(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		newcomer := c.startTransfer()
		c.takeSnapshot("before")
		must(c.t, c.device().Revert("a", "before"))
		c.expect(1, 0, snapshotBytes)

		c.awaitSharedSnapshots()
		c.expectInSnapshot(newcomer, "a", 1, 0, snapshotBytes)
		c.expectInSnapshot(newcomer, "before", 2, 0, snapshotBytes)
	})
}

func TestTransferLeavesItsRoomToPlannedRevert(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		newcomer := c.startTransfer()
		c.revertPlanned.Store(true)
		c.sleep(time.Minute)
		c.expectNoUndoFiles(newcomer)
		c.expectSnapshots(c.primary(), "a")

		c.revertPlanned.Store(false)
		c.awaitSharedSnapshots()
		c.expectInSnapshot(newcomer, "a", 1, 0, snapshotBytes)
	})
}

func TestMirrorWithoutRoomForSnapshotsStaysInSync(t *testing.T) {
	t.Parallel()
	scenario(t, options{thin: true}, func(c *cluster) {
		c.writeAndCut(1, "a")
		c.populate(2, 1, snapshotBytes)

		newcomer := c.nodes[2]
		newcomer.disk.SetFree(40 * mib)
		c.add(newcomer)
		c.awaitHealthy()

		c.expectNoUndoFiles(newcomer)
		status := c.status(c.primary())
		if status.Transferring || !strings.Contains(status.TransferProblem, "n3: the disk has no room") {
			c.t.Errorf("the primary reports %+v", status)
		}

		newcomer.disk.SetFree(1 << 30)
		c.awaitSharedSnapshots()
		c.expectInSnapshot(newcomer, "a", 1, 0, snapshotBytes)
		if problem := c.status(c.primary()).TransferProblem; problem != "" {
			c.t.Errorf("the primary still reports %q", problem)
		}
	})
}

// A user adds a server because a disk is full. If the volume grew there at once, the only copy with the
// snapshot would run out of room, and leave the set.
func TestSnapshotsLeaveFullDiskBeforeVolumeGrows(t *testing.T) {
	t.Parallel()
	scenario(t, options{thin: true}, func(c *cluster) {
		const diskSize = 10 << 30
		c.writeAndCut(1, "a")
		c.populate(2, 1, snapshotBytes)
		c.remove(c.nodes[1])
		c.primary().disk.SetSize(diskSize)
		c.primary().disk.SetFree(0)

		newcomer := c.nodes[2]
		newcomer.disk.SetFree(diskSize)
		c.network.SetSpeed(time.Millisecond, mib)
		c.add(newcomer)
		c.await(time.Minute, "a transfer", func() bool { return largeUndoFile(newcomer) != "" })

		c.await(time.Minute, "the new mirror's room", func() bool { return c.device().Capacity() > diskSize/2 })
		c.expectInSnapshot(newcomer, "a", 1, 0, snapshotBytes)
	})
}

func TestTransferYieldsToFillingDisk(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		newcomer := c.startTransfer()
		newcomer.disk.SetFree(40 * mib)

		c.awaitSharedSnapshots()
		c.expectNoUndoFiles(newcomer)
		c.expectInSnapshot(c.primary(), "a", 1, 0, snapshotBytes)
	})
}

func TestDamageOnReceiverRepeatsTransfer(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		newcomer := c.startTransfer()
		newcomer.disk.Corrupt(largeUndoFile(newcomer), fill(garbage, sectorSize), mib/4)

		c.awaitSharedSnapshots()
		c.expectInSnapshot(newcomer, "a", 1, 0, snapshotBytes)
	})
}

func TestDamageOnSenderIsRepairedFromAnotherCopy(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		primary := c.primary()
		c.writeAndCut(1, "a")
		c.populate(2, 1, snapshotBytes)
		primary.disk.Corrupt(largeUndoFile(primary), fill(garbage, sectorSize), mib)

		c.add(c.nodes[2])
		c.awaitSharedSnapshots()

		for _, n := range c.nodes[:3] {
			c.expectInSnapshot(n, "a", 1, 0, snapshotBytes)
		}
	})
}

func TestDamageOfOnlyCopyIsReportedAndNotSent(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		newcomer := c.startTransfer()
		primary := c.primary()
		primary.disk.Corrupt(largeUndoFile(primary), fill(garbage, sectorSize), snapshotBytes-sectorSize)

		c.awaitSharedSnapshots()
		c.expectNoUndoFiles(newcomer)
		if lost := c.snapshotsOn(primary).Lost; len(lost) != 1 || lost[0].ID != "a" {
			c.t.Errorf("the primary reports the losses %v", lost)
		}
	})
}

// FuzzSteps checks that no transfer changes the snapshots that a mirror has.
func FuzzSteps(f *testing.F) {
	for _, seed := range mirror.Steps() {
		f.Add(seed)
	}

	f.Fuzz(func(t *testing.T, input []byte) {
		runLone(t, "n2", func(t *testing.T, network *mirrortest.Network, c *mirror.Copy) {
			send := func(hello mirror.Hello, frames []byte) {
				conn := dial(t, network, "n1")
				if refusal, err := mirror.Greet(conn, hello); refusal != "" || err != nil {
					t.Fatal(refusal, err)
				}
				feed(conn, frames)
			}

			hello := validHello
			send(hello, mirror.TwoCuts(loneSize))
			hello.Transfer = true
			send(hello, input)

			for _, id := range []string{"a", "b"} {
				reader, err := c.OpenSnapshot(id)
				must(t, err)

				got := make([]byte, 1)
				if _, err := reader.ReadAt(got, 0); err != nil || string(got) != id {
					t.Errorf("snapshot %s has %q (%v)", id, got, err)
				}
			}
		})
	})
}
