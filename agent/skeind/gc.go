package main

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// An agent shares its machine with those it works for, so it keeps a small heap while it is idle. While
// it is busy that would cost a sixth of its CPU time, so the heap may grow further then.
const (
	idleGCPercent = 40
	busyGCPercent = 300      // at most
	busyHeadroom  = 64 << 20 // bytes of garbage at most, unless idleGCPercent allows more
	// An agent is busy if idleGCPercent would have it collect more often than this.
	busyWindow = 10 * time.Second
	// What survives in a grown heap is spread over more pages, which costs an idle agent 2 to 4 MB for good.
	// So a heap below smallHeap does not grow for a burst that allocates less than smallBurst, nor for the
	// agent's own start if that allocates less than firstBurst. All are in bytes.
	smallHeap  = 20 << 20
	smallBurst = 12 << 20
	firstBurst = 80 << 20
)

const (
	givesBackEvery = 30 * time.Second
	// givesBack is how many bytes the collector may hold free: more is what a storm
	// has left behind, of nodes that joined or of Pods that were placed.
	givesBack = 16 << 20
)

// A heapSample is the state of the heap at one time, in bytes.
type heapSample struct {
	at        time.Time
	allocated uint64 // since the process began
	live      uint64 // what the collector's percentage is of: reachable objects, stacks and globals
	free      uint64 // not returned to the kernel
}

func sampleHeap() heapSample {
	s := []metrics.Sample{
		{Name: "/gc/heap/allocs:bytes"},
		{Name: "/gc/heap/live:bytes"},
		{Name: "/gc/scan/stack:bytes"},
		{Name: "/gc/scan/globals:bytes"},
		{Name: "/memory/classes/heap/free:bytes"},
	}
	metrics.Read(s)
	return heapSample{
		at: time.Now(), allocated: s[0].Value.Uint64(),
		live: s[1].Value.Uint64() + s[2].Value.Uint64() + s[3].Value.Uint64(), free: s[4].Value.Uint64(),
	}
}

// A gcTuner chooses the collector's percentage by the rate of allocation.
type gcTuner struct {
	percent int
	since   heapSample // from which the rate is measured
	burst   uint64     // bytes allocated since the agent was last idle
	started bool       // it has been idle once
}

// step takes in a sample, and tells whether free memory is to be returned to the kernel now. The
// percentage rises during a burst, and falls after a whole busyWindow with little allocation.
func (t *gcTuner) step(now heapSample) (release bool) {
	elapsed := now.at.Sub(t.since.at)
	windows := max(elapsed.Seconds()/busyWindow.Seconds(), 0.5) // a moment tells no rate
	allowed := float64(now.live) * idleGCPercent / 100 * windows
	wasBusy := t.percent > idleGCPercent
	small := uint64(firstBurst)
	if t.started {
		small = smallBurst
	}
	switch {
	case float64(now.allocated-t.since.allocated) > allowed:
		if t.burst += now.allocated - t.since.allocated; wasBusy || t.burst >= small || now.live >= smallHeap {
			t.percent = int(max(idleGCPercent, min(busyGCPercent, 100*busyHeadroom/max(now.live, 1))))
		}
	case t.burst > 0 && elapsed < busyWindow:
		return false
	default:
		t.percent, t.burst, t.started = idleGCPercent, 0, t.started || elapsed >= busyWindow
	}
	t.since = now
	return wasBusy && t.percent == idleGCPercent
}

// tuneGC adapts the collector to the agent's load until ctx ends, and returns memory that nobody uses to
// the kernel. The collector does so by itself, but keeps a tenth of the most that it had, and what
// fell free since it last ran.
func tuneGC(ctx context.Context) {
	t := gcTuner{percent: idleGCPercent, since: sampleHeap()}
	timer := time.NewTimer(givesBackEvery)
	defer timer.Stop()
	for cycle := nextGC(); ; {
		due := false
		select {
		case <-ctx.Done():
			return
		case <-cycle:
			cycle = nextGC()
		case <-timer.C:
			due = true
		}
		before, now := t.percent, sampleHeap()
		release := t.step(now)
		if t.percent != before {
			debug.SetGCPercent(t.percent)
		}
		switch {
		case t.percent > idleGCPercent:
			timer.Reset(time.Until(t.since.at.Add(busyWindow)))
		case release, due && now.free > givesBack:
			debug.FreeOSMemory()
			cycle = nextGC() // that cycle tells nothing of the load
			fallthrough
		case due:
			timer.Reset(givesBackEvery)
		}
	}
}

// nextGC returns a channel that is closed after the next garbage collection.
func nextGC() <-chan struct{} {
	done := make(chan struct{})
	runtime.AddCleanup(new(*byte), func(c chan struct{}) { close(c) }, done)
	return done
}
