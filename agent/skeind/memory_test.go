package main

import (
	"runtime"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/signals/notify"
)

func TestEachCollectionIsNotified(t *testing.T) {
	collected := notify.New()
	notifyOfCollections(collected)

	timeout := time.After(time.Minute)
	for notified := 0; notified < 3; {
		runtime.GC()
		select {
		case <-collected.C():
			notified++
		case <-time.After(10 * time.Millisecond): // the next cleanup was added after this collection
		case <-timeout:
			t.Fatalf("got %d notifications, want 3", notified)
		}
	}
}

func TestBurstPercent(t *testing.T) {
	for live, want := range map[uint64]int{0: 1600, 16 << 20: 400, 1 << 30: gcPercent} {
		if got := burstPercent(live); got != want {
			t.Errorf("burstPercent(%d) = %d, want %d", live, got, want)
		}
	}
}
