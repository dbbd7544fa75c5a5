package mirror_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/mirrortest"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

func (c *cluster) takeSnapshot(id string) {
	c.t.Helper()
	must(c.t, mirror.Cut(id, c.device()))
}

func (c *cluster) snapshotsOn(n *node) mirror.Snapshots {
	snapshots, _ := c.copyOn(n).Snapshots() // none while the copy is closed
	return snapshots
}

// expectSnapshots checks the IDs of a node's snapshots.
func (c *cluster) expectSnapshots(n *node, want ...string) {
	c.t.Helper()
	var got []string
	for _, info := range c.snapshotsOn(n).List {
		got = append(got, info.ID)
	}
	if !slices.Equal(got, want) {
		c.t.Errorf("%s has the snapshots %v, want %v", n.name, got, want)
	}
}

// expectInSnapshot is like expect for a node's snapshot.
func (c *cluster) expectInSnapshot(n *node, id string, value uint64, off int64, size int) {
	c.t.Helper()
	reader, err := c.copyOn(n).OpenSnapshot(id)
	must(c.t, err)

	got := make([]byte, size)
	if _, err := reader.ReadAt(got, off); err != nil || !bytes.Equal(got, fill(value, size)) {
		c.t.Errorf("on %s, %d bytes at offset %d of %s do not hold %d (%v)", n.name, size, off, id, value, err)
	}
}

// startRevert calls Revert in the background, and returns when n has been marked.
func (c *cluster) startRevert(target, fallback string, n *node) <-chan error {
	d := c.device()
	result := make(chan error, 1)
	c.tasks.Go(func() { result <- d.Revert(target, fallback) })

	c.await(time.Second, "the mark", func() bool { return len(c.snapshotsOn(n).Reverting) > 0 })
	return result
}

func TestSnapshotSurvivesFailover(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		c.put(c.device(), 1, 0, mib) // not flushed
		c.takeSnapshot("a")
		c.populate(2, 2, mib)

		c.powerOff(c.nodes[0])
		c.powerOff(c.nodes[1])
		c.boot(c.nodes[1])
		c.awaitPod(c.nodes[1])

		c.expect(2, 0, mib)
		c.expectInSnapshot(c.nodes[1], "a", 1, 0, mib)
		c.expectInSnapshot(c.nodes[1], "a", 0, 4*mib, mib)
	})
}

func TestFullDiskDropsSnapshotsInsteadOfWrites(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		primary := c.nodes[0]
		c.populate(1, 1, mib)
		c.takeSnapshot("a")
		reader, err := c.copyOn(primary).OpenSnapshot("a")
		must(c.t, err)

		primary.disk.SetFull(true)
		if err := mirror.Cut("b", c.device()); !errors.Is(err, undo.ErrNoRoom) {
			c.t.Errorf("a cut on a full disk returned %v", err)
		}
		c.populate(2, 1, mib)

		c.expect(2, 0, mib)
		lost := c.snapshotsOn(primary).Lost
		if len(lost) != 1 || lost[0].ID != "a" || !errors.Is(lost[0].Cause, undo.ErrNoRoom) {
			c.t.Errorf("the primary reports the losses %v", lost)
		}
		if _, err := reader.ReadAt(make([]byte, sectorSize), 0); !errors.Is(err, undo.ErrNotFound) {
			c.t.Errorf("reading the dropped snapshot returned %v", err)
		}
		c.expectInSnapshot(c.nodes[1], "a", 1, 0, mib)
	})
}

func TestNumberOfSnapshotsIsLimited(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		for i := range mirrorstate.MaxSnapshots {
			c.takeSnapshot(fmt.Sprint(i))
		}

		if err := mirror.Cut("more", c.device()); !errors.Is(err, mirror.ErrTooManySnapshots) {
			c.t.Errorf("another cut returned %v", err)
		}
	})
}

func TestTrimSkipsDataOfSnapshots(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		d := c.device()
		c.put(d, 1, 2*mib, mib)
		c.takeSnapshot("a")
		c.put(d, 2, 8*mib, mib)

		want := []mirror.Range{{Start: 0, End: 2 * mib}, {Start: 3 * mib, End: d.Size()}}
		if got := d.Trimmable(); !slices.Equal(got, want) {
			c.t.Errorf("the trimmable ranges are %v, want %v", got, want)
		}
	})
}

func TestRevertCanBeUndoneAfterGrowth(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		c.populate(1, 1, mib)
		c.takeSnapshot("small")
		c.grow(40 * mib)
		c.awaitHealthy()
		c.populate(2, 10, mib)
		c.takeSnapshot("large")

		must(c.t, c.device().Revert("small", "large"))
		c.expect(1, 0, mib)
		c.expect(0, 4*mib, mib)

		c.powerOff(c.nodes[0])
		c.awaitPod(c.nodes[1])
		c.expect(1, 0, mib)

		must(c.t, c.device().Revert("large", "small"))
		c.expect(2, 4*mib, mib)
		c.expect(2, 36*mib, mib)
	})
}

func TestRevertExcludesOtherOperations(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		c.populate(3, 4, mib) // unlike zeros, this keeps the revert waiting for the network
		c.takeSnapshot("a")
		c.populate(1, 4, mib)
		c.takeSnapshot("b")

		c.network.SetSpeed(time.Millisecond, mib)
		result := c.startRevert("a", "b", c.nodes[0])

		d := c.device()
		_, writeErr := d.WriteAt(fill(2, sectorSize), 0)
		errs := map[string]error{
			"write":  writeErr,
			"revert": d.Revert("b", "a"),
			"delete": c.copyOn(c.nodes[0]).DeleteSnapshot("b"),
		}
		for operation, err := range errs {
			if !errors.Is(err, mirror.ErrReverting) {
				c.t.Errorf("%s returned %v", operation, err)
			}
		}

		must(c.t, <-result)
		c.expect(3, 0, mib)
	})
}

func TestMarkedCopyWithoutSnapshotsNeverLeads(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		primary := c.nodes[0]
		other := c.nodes[1]
		c.populate(1, 4, mib)
		c.takeSnapshot("a")
		c.populate(2, 4, mib)
		c.takeSnapshot("b")
		must(c.t, c.copyOn(other).DeleteSnapshot("a"), c.copyOn(other).DeleteSnapshot("b"))

		c.network.SetSpeed(time.Millisecond, mib)
		c.startRevert("a", "b", other)
		c.powerOff(primary)
		c.promote(other)
		c.sleep(time.Minute)

		if status := c.status(other); status.Epoch != 0 || !status.Blank {
			c.t.Errorf("the marked copy has the status %+v", status)
		}

		c.locked(func() { c.model.revert = &revert{target: undo.Info{ID: "a"}, before: "b"} })
		c.heal()
		c.awaitHealthy()
		c.expect(1, 12*mib, mib)
	})
}

func TestOldMirrorProcessIsRefused(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		n := c.nodes[1]
		restart := func(old bool) {
			c.locked(func() { n.oldProcess = old })
			c.crash(n)
			c.boot(n)
			c.sleep(time.Minute)
		}

		restart(true)
		if link := c.linkTo(n); !strings.Contains(link.Problem, "before 0.7.0") {
			c.t.Errorf("the primary reports %+v, want a refusal", link)
		}

		restart(false)
		c.awaitHealthy()
	})
}

func TestRevertNeedsWayBackAndRoom(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		c.takeSnapshot("a")
		c.populate(1, 4, mib)
		c.takeSnapshot("b")

		if err := c.device().Revert("a", "missing"); !errors.Is(err, undo.ErrNotFound) {
			c.t.Errorf("a revert without its fallback returned %v", err)
		}

		c.nodes[0].disk.SetFree(mib)
		if err := c.device().Revert("a", "b"); !errors.Is(err, undo.ErrNoRoom) {
			c.t.Errorf("a revert without room returned %v", err)
		}
		c.expect(1, 0, mib)
	})
}

func TestResyncSnapshotOutlivesPrimary(t *testing.T) {
	t.Parallel()
	scenario(t, options{safeResync: true}, func(c *cluster) {
		target := c.nodes[1]
		c.populate(1, 4, mib)
		c.powerOff(target)
		c.populate(2, 4, mib)

		c.network.SetSpeed(time.Millisecond, mib)
		for _, off := range []int64{0, 4 * mib} { // the snapshot is kept across an interruption
			c.boot(target)
			c.await(10*time.Second, "a new block", func() bool {
				_, cached := target.disk.Sector(mirror.ImageFile, off)
				return bytes.Equal(cached, fill(2, sectorSize))
			})
			c.powerOff(target)
		}
		c.powerOff(c.nodes[0])
		c.boot(target)
		c.sleep(time.Second)

		if !c.status(target).Partial {
			c.t.Fatal("the resync has finished")
		}
		list := c.snapshotsOn(target).List
		if len(list) != 1 || !mirrorstate.IsResyncSnapshot(list[0].ID) {
			c.t.Fatalf("the mirror has the snapshots %v", list)
		}

		id := list[0].ID
		if err := c.copyOn(target).DeleteSnapshot(id); !errors.Is(err, mirror.ErrResyncing) {
			c.t.Errorf("deleting the snapshot returned %v", err)
		}
		for region := range int64(4) {
			c.expectInSnapshot(target, id, 1, region*4*mib, mib)
		}
	})
}

func TestRevertLeavesResyncingMirrorUsable(t *testing.T) {
	t.Parallel()
	scenario(t, options{safeResync: true}, func(c *cluster) {
		target := c.nodes[1]
		c.populate(1, 4, mib)
		c.powerOff(target)
		c.populate(2, 4, mib)
		c.takeSnapshot("a")
		c.populate(3, 4, mib)
		c.takeSnapshot("b")

		c.network.SetSpeed(time.Millisecond, mib)
		c.boot(target)
		c.await(10*time.Second, "the resync", func() bool { return c.status(target).Partial })
		must(c.t, c.device().Revert("a", "b"))
		c.await(time.Minute, "the mark", func() bool { return len(c.status(target).Snapshots.Reverting) > 0 })

		if status := c.status(target); status.Blank {
			c.t.Errorf("the mirror has the status %+v", status)
		}
	})
}

// The other volumes of a group may have changed, and a forced failover returns them all.
func TestStaleMirrorTakesSnapshotOfUnchangedVolume(t *testing.T) {
	t.Parallel()
	scenario(t, options{safeResync: true}, func(c *cluster) {
		target := c.nodes[1]
		c.populate(1, 1, mib)
		c.powerOff(target)
		c.await(10*time.Second, "the mirror's removal", func() bool { return !c.inSync(target) })
		c.boot(target)
		c.awaitHealthy()
		c.populate(2, 1, mib)

		snapshot, ok := c.status(target).Snapshots.Resync()
		if !ok {
			c.t.Fatal("the mirror has no snapshot")
		}
		c.expectInSnapshot(target, snapshot.ID, 1, 0, mib)
	})
}

func TestResyncPausesWithoutRoomForItsSnapshot(t *testing.T) {
	t.Parallel()
	scenario(t, options{safeResync: true}, func(c *cluster) {
		target := c.nodes[1]
		c.populate(1, 1, mib)
		c.powerOff(target)
		c.populate(2, 1, mib)

		target.disk.SetFull(true)
		c.boot(target)
		c.sleep(time.Minute)

		status := c.status(target)
		if c.inSync(target) || status.Partial || !status.ResyncPaused || !strings.Contains(status.Problem, "no room") {
			c.t.Errorf("the mirror has the status %+v", status)
		}

		target.safeResync.Store(false)
		c.awaitHealthy()
		if c.status(target).ResyncPaused {
			c.t.Error("the mirror is in sync, but reports a paused resync")
		}
	})
}

// startAlone runs a volume without mirrors, and returns its copy once that is the primary.
func startAlone(ctx context.Context, volume string, latency time.Duration) *mirror.Copy {
	record := mirrorstate.New(0, 16*mib, mirrorstate.Member{Image: "a", Node: "n1"})
	disk := mirrortest.NewDisk(0)
	disk.SetLatency(latency)
	started := time.Now()

	c := mirror.New(mirror.Config{
		Volume:  volume,
		Node:    "n1",
		Disk:    disk.Mount(),
		Logger:  slog.New(slog.DiscardHandler),
		Changed: func() {},
		Lease:   func(uint64, time.Duration) error { return nil },
		Now:     func() time.Duration { return time.Since(started) },
		Propose: func(_ context.Context, p mirrorstate.Proposal) (mirrorstate.Record, error) {
			return record.Accept("n1", p)
		},
	}, record)
	go c.Run(ctx)

	time.Sleep(5 * time.Second)
	return c
}

// A writer stores a counter on one volume and then on the other, as a database does with its log and
// its data. No snapshot may have the second write without the first, or be two steps apart.
func TestGroupIsCutAtOneInstant(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		log := startAlone(ctx, "log", time.Millisecond)
		data := startAlone(ctx, "data", 7*time.Millisecond)
		devices := []*mirror.Device{log.Device(), data.Device()}

		var writer sync.WaitGroup
		writer.Go(func() {
			for counter := uint64(1); ctx.Err() == nil; counter++ {
				for _, d := range devices {
					d.WriteAt(fill(counter, sectorSize), 0)
				}
			}
		})
		defer time.Sleep(time.Minute)
		defer writer.Wait()
		defer cancel()

		counterIn := func(c *mirror.Copy, id string) uint64 {
			reader, err := c.OpenSnapshot(id)
			must(t, err)
			value := make([]byte, 8)
			_, err = reader.ReadAt(value, 0)
			must(t, err)
			return binary.BigEndian.Uint64(value)
		}

		var previous uint64
		for i := range 20 {
			time.Sleep(10*time.Millisecond + time.Duration(i)*37*time.Microsecond)
			id := fmt.Sprint(i)
			must(t, mirror.Cut(id, devices...))

			first := counterIn(log, id)
			second := counterIn(data, id)
			if first <= previous || first != second && first != second+1 {
				t.Errorf("snapshot %s has the counters %d and %d, after %d", id, first, second, previous)
			}
			previous = first
		}
	})
}
