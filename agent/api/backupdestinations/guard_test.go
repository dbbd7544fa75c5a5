package backupdestinations

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestHungDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &localNode{hung: map[string]int{}}
		repaired := make(chan struct{})
		started := 0
		hang := func(*watchdog) error {
			started++
			<-repaired
			return nil
		}

		for range maxHung + 5 {
			if err := guardVoid(t.Context(), n, "/mnt/usb", hang); !errors.Is(err, errHung) {
				t.Fatalf("got %v, want errHung", err)
			}
			synctest.Wait()
		}
		if started != maxHung {
			t.Errorf("%d calls occupy a thread, want %d", started, maxHung)
		}
		if err := guardVoid(t.Context(), n, "/mnt/other", func(*watchdog) error { return nil }); err != nil {
			t.Errorf("another directory: %v", err)
		}

		close(repaired)
		synctest.Wait()
		if err := guardVoid(t.Context(), n, "/mnt/usb", hang); err != nil || len(n.hung) > 0 {
			t.Errorf("after the repair: got %v, and the hung calls %v", err, n.hung)
		}
	})
}

func TestSlowSourceIsNoHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		err := guardVoid(t.Context(), &localNode{hung: map[string]int{}}, "/mnt/usb", func(w *watchdog) error {
			for range 3 {
				w.pause()
				time.Sleep(2 * hangTimeout)
				w.resume()
				time.Sleep(hangTimeout - time.Second)
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	})
}
