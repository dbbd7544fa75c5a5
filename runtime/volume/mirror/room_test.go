package mirror_test

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/internal/storage/headroom"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/mirrortest"
)

// hostDiskSize gives a margin of 7.2 MiB and a slack of 4 MiB. Previews leave 28 MiB.
const hostDiskSize = 400 * mib

// A host is a single node whose thin volumes share a disk. No agent changes their policies.
type host struct {
	t    *testing.T
	disk *mirrortest.Disk
	pool *mirror.Pool

	clockReads atomic.Int64 // calls of Config.Now
}

func onHost(t *testing.T, test func(h *host)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		h := &host{t: t, disk: mirrortest.NewDisk(1), pool: mirror.NewPool()}
		h.disk.SetSize(hostDiskSize)
		h.disk.SetFree(hostDiskSize)
		test(h)
	})
}

type hostVolume struct {
	*host

	name   string
	policy atomic.Pointer[mirrorstate.RoomPolicy]
	record mirrorstate.Record
	copy   *mirror.Copy
	stop   func()
	end    int64 // of the data
}

// volume starts a volume with some MiB of data.
func (h *host) volume(name string, mebibytes int64, policy mirrorstate.RoomPolicy) *hostVolume {
	v := &hostVolume{host: h, name: name}
	v.policy.Store(&policy)
	v.record = mirrorstate.New(0, hostDiskSize, mirrorstate.Member{Image: name, Node: "n1"})
	v.record.Thin = true
	v.start()
	v.grow(mebibytes)
	return v
}

func (v *hostVolume) start() {
	started := time.Now()
	v.copy = mirror.New(mirror.Config{
		Volume: v.name,
		Node:   "n1",
		Disk:   v.disk.MountDir(v.name),
		Pool:   v.pool,
		Policy: func() mirrorstate.RoomPolicy { return *v.policy.Load() },
		Propose: func(_ context.Context, proposal mirrorstate.Proposal) (mirrorstate.Record, error) {
			if next, err := v.record.Accept("n1", proposal); err == nil {
				v.record = next
			}
			return v.record, nil
		},
		Lease:   func(uint64, time.Duration) error { return nil },
		Changed: func() {},
		Now: func() time.Duration {
			v.clockReads.Add(1)
			return time.Since(started)
		},
		Limiter: mirror.NewLimiter(),
		Logger:  slog.New(slog.DiscardHandler),
	}, v.record)

	ctx, cancel := context.WithCancel(v.t.Context())
	var running sync.WaitGroup
	running.Go(func() { v.copy.Run(ctx) })
	v.stop = func() {
		cancel()
		running.Wait()
	}
	v.t.Cleanup(v.stop)
	time.Sleep(5 * time.Second)
}

// write writes some MiB, and reports whether that has ended without waiting for room.
func (v *hostVolume) write(off, mebibytes int64) bool {
	device := v.copy.Device()
	done := make(chan error, 1)
	go func() {
		// A descending order keeps the copy from allocating and saving in advance.
		data := fill(1, mib/8)
		var err error
		for i := 8*mebibytes - 1; i >= 0 && err == nil; i-- {
			_, err = device.WriteAt(data, off+i*mib/8)
		}
		done <- err
	}()

	select {
	case err := <-done:
		must(v.t, err, device.Flush())
		return true
	case <-time.After(100 * time.Millisecond):
		return false
	}
}

func (v *hostVolume) grow(mebibytes int64) bool {
	start := v.end + mib
	if v.end == 0 {
		start = 0
	}
	v.end = start + mebibytes*mib
	return v.write(start, mebibytes)
}

// snapshot takes a snapshot, and then overwrites some MiB.
func (v *hostVolume) snapshot(id string, mebibytes int64) {
	time.Sleep(time.Second)
	must(v.t, mirror.Cut(id, v.copy.Device()))
	v.write(0, mebibytes)
}

func (v *hostVolume) expectLost(want ...string) {
	v.t.Helper()
	var got []string
	for _, lost := range v.copy.Status().Snapshots.Lost {
		got = append(got, lost.ID)
	}
	if !slices.Equal(got, want) {
		v.t.Fatalf("volume %s has lost the snapshots %v, want %v", v.name, got, want)
	}
}

// ranked returns a policy for the snapshots "older", "yesterday" and "today". The last is spared for
// two minutes.
func ranked() mirrorstate.RoomPolicy {
	return mirrorstate.RoomPolicy{Limited: true, Snapshots: map[string]mirrorstate.Priority{
		"older":     {Rank: mirrorstate.RankOlder},
		"yesterday": {Rank: mirrorstate.RankWayBack},
		"today":     {Rank: mirrorstate.RankWayBack, SparedUntil: time.Now().Add(2 * time.Minute)},
	}}
}

func TestRoomIsFreedInOneOrder(t *testing.T) {
	t.Parallel()
	onHost(t, func(h *host) {
		idle := h.volume("idle", 1, ranked())
		idle.snapshot("older", 0)
		var volumes []*hostVolume
		for _, id := range []string{"yesterday", "mine", "older"} {
			v := h.volume(id, 9, ranked())
			v.snapshot(id, 9)
			volumes = append(volumes, v)
		}

		for i, v := range slices.Backward(volumes) {
			h.disk.SetFree(0)
			if !h.volume("after-"+v.name, 0, ranked()).grow(4) {
				t.Fatalf("a write waits, although the snapshot %s could give way", v.name)
			}
			v.expectLost(v.name)
			for _, later := range volumes[:i] {
				later.expectLost()
			}
		}
		idle.expectLost() // it frees nothing
	})
}

func TestVolumeThatWaitsGetsRoomOnlyToMount(t *testing.T) {
	t.Parallel()
	onHost(t, func(h *host) {
		v := h.volume("shop", 4, mirrorstate.RoomPolicy{})
		h.disk.SetFree(0)

		v.copy.Device().SetMounting(true)
		if !v.grow(1) {
			t.Fatal("a write of the mount waits")
		}
		v.copy.Device().SetMounting(false)
		if v.grow(1) {
			t.Fatal("a Pod's write has taken the margin")
		}
	})
}

func TestRoomOfSparedSnapshotIsNotForGrowth(t *testing.T) {
	t.Parallel()
	onHost(t, func(h *host) {
		v := h.volume("shop", 16, ranked())
		v.snapshot("today", 12)
		v.stop()
		v.start()

		h.disk.SetFree(0)
		if !v.grow(1) || v.grow(3) {
			t.Fatal("want growth to use a third of the margin, and then to wait")
		}
		if !v.write(12*mib, 2) {
			t.Fatal("an overwrite waits")
		}
		v.expectLost()

		time.Sleep(2 * time.Minute)
		v.expectLost("today")
	})
}

func TestRoomForOverwrites(t *testing.T) {
	t.Parallel()
	onHost(t, func(h *host) {
		shop := h.volume("shop", 16, ranked())
		shop.snapshot("today", 0)
		blog := h.volume("blog", 6, ranked())
		blog.snapshot("mine", 6)

		h.disk.SetFree(0)
		shop.write(0, 10)
		shop.expectLost()
		blog.expectLost("mine")

		if !shop.write(10*mib, 6) {
			t.Fatal("an overwrite waits when the margin is gone")
		}
		shop.expectLost("today")
	})
}

func TestRoomIsNotTakenFromRevert(t *testing.T) {
	t.Parallel()
	onHost(t, func(h *host) {
		v := h.volume("shop", 9, mirrorstate.RoomPolicy{Reverting: true})
		v.snapshot("target", 9)
		h.disk.SetFree(0)
		h.volume("log", 1, ranked())
		v.expectLost()
	})
}

func TestRoomIsMergedWhileThatFits(t *testing.T) {
	t.Parallel()
	onHost(t, func(h *host) {
		v := h.volume("shop", 6, ranked())
		v.snapshot("mine", 4)
		v.snapshot("older", 6)
		v.snapshot("today", 0)
		h.disk.SetFree(16 * mib)
		time.Sleep(3 * time.Second)
		v.expectLost()

		h.disk.SetFree(6 * mib)
		time.Sleep(3 * time.Second)
		v.expectLost("older")
		if free, _ := h.disk.Mount().Free(); free < 9*mib { // the fake never fails
			t.Errorf("%d bytes are free after the merge, want about 10 MiB", free)
		}
	})
}

func TestRoomOfDeletedSnapshotIsAwaited(t *testing.T) {
	t.Parallel()
	onHost(t, func(h *host) {
		v := h.volume("shop", 10, mirrorstate.RoomPolicy{})
		v.snapshot("mine", 10)
		v.snapshot("deleted", 10)
		h.disk.SetFree(0)
		h.disk.SetLatency(10 * time.Millisecond)

		must(t, v.copy.DeleteSnapshot("deleted"))
		v.grow(2)
		time.Sleep(time.Minute)
		v.expectLost()
	})
}

func TestRoomIsNotForPreviews(t *testing.T) {
	t.Parallel()
	onHost(t, func(h *host) {
		shop := h.volume("shop", 12, ranked())
		shop.snapshot("older", 12)
		preview := h.volume("preview", 2, mirrorstate.RoomPolicy{Preview: true})
		preview.snapshot("its own", 2)

		h.disk.SetFree(27 * mib)
		time.Sleep(2 * time.Second)
		preview.expectLost("its own")
		if preview.grow(4) {
			t.Error("the preview grows beyond its limit")
		}
		time.Sleep(5 * time.Second)
		if !shop.grow(4) {
			t.Error("production waits")
		}
		shop.expectLost()
	})
}

func TestRoomInCapacity(t *testing.T) {
	t.Parallel()
	onHost(t, func(h *host) {
		shop := h.volume("shop", 9, ranked())
		shop.snapshot("today", 9)
		blog := h.volume("blog", 3, ranked())
		blog.snapshot("older", 3)
		expect := func(v *hostVolume, when string, mebibytes int64) {
			t.Helper()
			if got := (v.copy.Device().Capacity() + mib/2) / mib; got != mebibytes {
				t.Errorf("%s, %s has a capacity of %d MiB, want %d", when, v.name, got, mebibytes)
			}
		}

		h.disk.SetFree(20*mib + headroom.Slack(hostDiskSize))
		expect(shop, "at first", 9+20+3)
		shop.grow(2)
		expect(shop, "after its growth", 9+20+3)
		expect(blog, "after the other's growth", 3+18+3)

		shop.copy.Device().SetDeletions(mirror.Deletions{HeldBy: time.Now()})
		time.Sleep(2 * time.Second)
		shop.stop()
		shop.start()
		expect(shop, "after deletions and a restart", 9+20+3+9)
		expect(blog, "after the other's deletions", 3+18+3)
	})
}

func TestRoomOfMirrorCounts(t *testing.T) {
	t.Parallel()
	scenario(t, options{thin: true}, func(c *cluster) {
		n := c.nodes[1]
		expect := func(when string, want int64) {
			c.sleep(3 * time.Second)
			if got := c.device().Capacity(); got != want {
				c.t.Errorf("%s, the capacity is %d, want %d", when, got, want)
			}
		}

		c.nodes[0].disk.SetFree(10 * mib)
		n.disk.SetFree(50*mib + headroom.ForTakeover)
		expect("with a roomy mirror", 50*mib)

		c.setLeader(false)
		c.powerOff(n)
		expect("while the mirror is silent", 50*mib)

		c.setLeader(true)
		c.await(time.Minute, "the mirror's removal", func() bool { return !c.inSync(n) })
		expect("without a mirror in sync", 10*mib)
	})
}

func TestRoomOfUntrimmedDataIsAdvanced(t *testing.T) {
	t.Parallel()
	scenario(t, options{thin: true}, func(c *cluster) {
		c.device().SetDeletions(mirror.Deletions{Untrimmed: 5 * mib})
		c.sleep(time.Second)
		for _, n := range c.nodes[:2] {
			n.disk.SetSize(hostDiskSize)
			n.disk.SetFree(-4 * mib)
		}

		result := c.startWrite(1, 0)
		c.sleep(3 * time.Second)
		if len(result) == 0 || c.status(c.nodes[1]).Full {
			c.t.Error("a copy has refused space that a trim is about to free")
		}
	})
}
