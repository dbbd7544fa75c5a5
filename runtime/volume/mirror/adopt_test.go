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
		must(t, err, image.Sync(), image.Close(), mirror.StoreSums(t.Context(), staged))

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
