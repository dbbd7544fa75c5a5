package main

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/signals/notify"
)

const (
	// gcPercent is the agent's GOGC. It is lower than Go's default because the agent shares the
	// node's memory with its Pods.
	gcPercent = 40

	// During a burst of work, collections at gcPercent take a third of the agent's time. The heap may
	// then grow by burstHeadroom bytes between two of them.
	burstHeadroom = 64 << 20
	// A burst begins with two collections within burstStart, and ends after burstEnd without any.
	burstStart = 200 * time.Millisecond
	burstEnd   = 5 * time.Second

	// decodedLifetime is for how long a decoded object stays in memory at least.
	decodedLifetime = time.Minute
)

// manageMemory keeps the agent's heap small, except during bursts of work, until ctx is done.
func manageMemory(ctx context.Context) {
	debug.SetGCPercent(gcPercent)

	collected := notify.New()
	notifyOfCollections(collected)
	expiry := time.NewTicker(decodedLifetime)
	defer expiry.Stop()

	var last time.Time
	var burstOver <-chan time.Time // nil outside a burst
	for {
		select {
		case <-ctx.Done():
			return
		case <-expiry.C:
			object.ExpireDecoded()
		case <-collected.C():
			if burstOver != nil || time.Since(last) < burstStart {
				debug.SetGCPercent(burstPercent(liveHeap()))
				burstOver = time.After(burstEnd)
			}
			last = time.Now()
		case <-burstOver:
			burstOver = nil
			debug.SetGCPercent(gcPercent)
			debug.FreeOSMemory()
		}
	}
}

// notifyOfCollections notifies a signal after each garbage collection.
func notifyOfCollections(collected notify.Signal) {
	runtime.AddCleanup(new([64]byte), func(collected notify.Signal) { // the runtime batches smaller objects
		collected.Notify()
		notifyOfCollections(collected)
	}, collected)
}

// burstPercent returns the GOGC that lets a heap of the given size grow by burstHeadroom.
func burstPercent(live uint64) int {
	const smallestHeap = 4 << 20
	return max(gcPercent, int(100*burstHeadroom/max(live, smallestHeap)))
}

func liveHeap() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}
