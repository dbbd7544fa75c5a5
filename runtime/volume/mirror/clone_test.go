package mirror_test

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

const cloneLatency = 10 * time.Millisecond

// holdInPause takes the snapshot firstBackup as a preview does.
func (v *hostVolume) holdInPause() *mirror.Hold {
	pause, err := mirror.NewPause(v.copy.Device())
	must(v.t, err)
	hold, err := pause.Hold(firstBackup)
	must(v.t, err)
	return hold
}

// startClone copies the snapshot firstBackup on a slow disk.
func (v *hostVolume) startClone(name string) <-chan error {
	v.disk.SetLatency(cloneLatency)
	done := make(chan error, 1)
	go func() { done <- v.copy.Clone(firstBackup, v.disk.MountDir(name)) }()
	return done
}

func TestCloneHasSnapshotAndOutlivesSource(t *testing.T) {
	t.Parallel()
	onHost(t, func(h *host) {
		shop := h.volume("shop", 3, ranked())
		shop.grow(1)
		device := shop.copy.Device()
		want := make([]byte, 6*mib)
		_, err := device.ReadAt(want, 0)
		must(t, err)

		shop.holdInPause()
		must(t, device.Zero(4*mib, mib), device.Flush())
		done := shop.startClone("preview")
		_, err = device.WriteAt(fill(2, 2*mib), 2*mib)
		must(t, err, device.Flush(), <-done)

		shop.stop()
		h.disk.PowerOff()

		preview := &hostVolume{host: h, name: "preview"}
		preview.policy.Store(&mirrorstate.RoomPolicy{Preview: true})
		preview.record = mirrorstate.New(0, hostDiskSize, mirrorstate.Member{Image: "preview", Node: "n1"})
		preview.record.Thin = true
		preview.record.Formatted = true
		must(t, mirror.Adopt(h.disk.MountDir("preview"), preview.record))
		preview.start()

		got := make([]byte, len(want))
		_, err = preview.copy.Device().ReadAt(got, 0)
		must(t, err)
		if !bytes.Equal(got, want) {
			t.Error("the preview differs from the snapshot")
		}
		if allocated := h.disk.Allocated("preview/" + mirror.ImageFile); allocated != 4*mib {
			t.Errorf("the image takes %d bytes, want only its 4 MiB of data", allocated)
		}

		// A disk that was restored to the staged image lacks the writes of that start.
		preview.stop()
		if mirror.Adopt(h.disk.MountDir("preview"), preview.record) == nil {
			t.Error("a volume that has run has adopted an image")
		}
	})
}

func TestCloneFails(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		fault func(*hostVolume, *mirror.Hold)
		want  error
	}{
		"released":                 {func(_ *hostVolume, hold *mirror.Hold) { hold.Release() }, mirror.ErrCloneDropped},
		"dropped":                  {func(v *hostVolume, _ *mirror.Hold) { must(v.t, v.copy.DeleteSnapshot(firstBackup)) }, mirror.ErrCloneDropped},
		"stopped":                  {func(v *hostVolume, _ *mirror.Hold) { v.stop() }, mirror.ErrCloneStopped},
		"only production has room": {func(v *hostVolume, _ *mirror.Hold) { v.disk.SetFree(27 * mib) }, mirror.ErrCloneNoRoom},
	} {
		t.Run(name, func(t *testing.T) {
			onHost(t, func(h *host) {
				shop := h.volume("shop", 8, ranked())
				shop.snapshot("older", 2)
				hold := shop.holdInPause()

				done := shop.startClone("preview")
				time.Sleep(2 * cloneLatency)
				tc.fault(shop, hold)
				if err := <-done; !errors.Is(err, tc.want) {
					t.Errorf("Clone() = %v, want %v", err, tc.want)
				}
				shop.expectLost()
			})
		})
	}
}

func TestCloneYieldsOnlyToProduction(t *testing.T) {
	t.Parallel()
	onHost(t, func(h *host) {
		shop := h.volume("shop", 8, ranked())
		blog := h.volume("blog", 1, ranked())
		preview := h.volume("preview", 1, mirrorstate.RoomPolicy{Preview: true})
		shop.holdInPause()

		// The time is virtual.
		timeBeside := func(busy *hostVolume) time.Duration {
			time.Sleep(time.Second)
			start := time.Now()
			done := shop.startClone("beside-" + busy.name)
			for len(done) == 0 {
				_, err := busy.copy.Device().ReadAt(make([]byte, 4096), 0)
				must(t, err)
				time.Sleep(time.Millisecond)
			}
			must(t, <-done)
			return time.Since(start)
		}

		if took := timeBeside(preview); took > 8*cloneLatency {
			t.Errorf("beside a preview, the clone took %v, want less than a sync for each MiB", took)
		}
		if took := timeBeside(blog); took < 8*4*cloneLatency {
			t.Errorf("beside production, the clone took %v, want it to idle for most of the time", took)
		}
	})
}
