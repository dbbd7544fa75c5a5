package mirror_test

import (
	"slices"
	"testing"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

func TestAdoptedImageIsVerifiedFromItsStart(t *testing.T) {
	t.Parallel()
	onHost(t, func(h *host) {
		const off = 9 * mib
		staged := h.disk.MountDir("shop")
		image, err := staged.Open(mirror.ImageFile)
		must(t, err, image.Release(0, hostDiskSize), image.Allocate(off, mib))
		_, err = image.WriteAt(fill(1, mib), off)
		sums := mirror.StagedSums{Disk: staged}
		must(t, err, image.Sync(), sums.Store(t.Context(), func(int64) bool { return false }))

		const changed = off + 4096
		_, err = image.WriteAt(fill(2, 4096), changed)
		must(t, err, image.Sync(), image.Close(), sums.Store(t.Context(), func(at int64) bool { return at != changed }))

		h.disk.PowerOff()
		h.disk.Corrupt("shop/"+mirror.ImageFile, []byte("rot"), off)

		shop := &hostVolume{host: h, name: "shop"}
		shop.policy.Store(&mirrorstate.RoomPolicy{})
		shop.record = mirrorstate.New(0, hostDiskSize, mirrorstate.Member{Image: "shop", Node: "n1"})
		shop.record.Thin = true
		shop.record.Formatted = true
		must(t, mirror.Adopt(h.disk.MountDir("shop"), shop.record))
		shop.start()

		must(t, shop.copy.VerifyAll())
		if got := shop.copy.Status().Damage.Offsets; !slices.Equal(got, []int64{off}) {
			t.Errorf("got the damaged blocks %v, want the one at offset %d", got, off)
		}
	})
}
