package mirror_test

import (
	"strconv"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/storage/headroom"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

func TestIdleSingleCopyWakesOncePerSecond(t *testing.T) {
	t.Parallel()
	onHost(t, func(h *host) {
		h.volume("shop", 1, mirrorstate.RoomPolicy{})
		time.Sleep(2 * time.Minute)

		// Each periodic task reads the clock for its next tick.
		before := h.clockReads.Load()
		time.Sleep(time.Minute)
		if got := h.clockReads.Load() - before; got > 61 {
			t.Errorf("the copy has read its clock %d times in a minute, want once a second", got)
		}
	})
}

func TestIdleCopiesShareMeasurements(t *testing.T) {
	t.Parallel()
	onHost(t, func(h *host) {
		for i := range 10 {
			h.volume(strconv.Itoa(i), 1, mirrorstate.RoomPolicy{Limited: true})
		}
		time.Sleep(2 * time.Minute)

		before := h.disk.Counts().Measurements
		time.Sleep(time.Minute)
		if got := h.disk.Counts().Measurements - before; got > 61 {
			t.Errorf("the disk was measured %d times in a minute, want once a second", got)
		}
	})
}

func TestPolledCapacityFollowsDisk(t *testing.T) {
	t.Parallel()
	onHost(t, func(h *host) {
		shop := h.volume("shop", 9, mirrorstate.RoomPolicy{})
		blog := h.volume("blog", 3, mirrorstate.RoomPolicy{})
		expect := func(v *hostVolume, when string, mebibytes int64) {
			t.Helper()
			if got := (v.copy.Device().PollCapacity() + mib/2) / mib; got != mebibytes {
				t.Errorf("%s, %s has a capacity of %d MiB, want %d", when, v.name, got, mebibytes)
			}
		}

		// The second poll uses the measurement of the first, which is from before the growth.
		h.disk.SetFree(20*mib + headroom.Slack(hostDiskSize))
		expect(blog, "at first", 3+20)
		shop.grow(2)
		expect(shop, "after its growth", 9+20)

		time.Sleep(time.Second)
		expect(shop, "a second after its growth", 9+20)
		expect(blog, "a second after the other's growth", 3+18)
	})
}
