package main

import (
	"runtime"
	"testing"
	"time"
)

func TestTheHeapGrowsOnlyWhileTheAgentIsBusy(t *testing.T) {
	const mb = 1 << 20
	now := heapSample{at: time.Unix(0, 0)}
	tuner := gcTuner{percent: idleGCPercent, since: now}
	for _, step := range []struct {
		name            string
		after           time.Duration
		allocated, live uint64
		percent         int
		release         bool
	}{
		{"the agent starts", time.Millisecond, mb / 10, 10 * mb, idleGCPercent, false},
		{"and takes up its work", time.Second, 60 * mb, 10 * mb, idleGCPercent, false},
		{"idle", 30 * time.Second, 4 * mb, 10 * mb, idleGCPercent, false},
		{"a little in a moment", time.Millisecond, mb / 10, 10 * mb, idleGCPercent, false},
		{"a small burst", time.Second, 8 * mb, 10 * mb, idleGCPercent, false},
		{"idle after it", 30 * time.Second, mb, 10 * mb, idleGCPercent, false},
		{"a burst begins", time.Second, 8 * mb, 10 * mb, idleGCPercent, false},
		{"it goes on", time.Second, 30 * mb, 10 * mb, busyGCPercent, false},
		{"a large heap grows by the headroom", time.Second, 30 * mb, 64 * mb, 100, false},
		{"a short pause", 2 * time.Second, 0, 64 * mb, 100, false},
		{"a long pause", 8 * time.Second, mb, 64 * mb, idleGCPercent, true},
		{"idle again", 30 * time.Second, mb, 10 * mb, idleGCPercent, false},
		{"a large heap grows at once", time.Second, 16 * mb, 32 * mb, 200, false},
		{"and rests", 10 * time.Second, 0, 32 * mb, idleGCPercent, true},
		{"a huge heap grows as when idle", time.Second, 400 * mb, 1000 * mb, idleGCPercent, false},
	} {
		now = heapSample{at: now.at.Add(step.after), allocated: now.allocated + step.allocated, live: step.live}
		if release := tuner.step(now); release != step.release || tuner.percent != step.percent {
			t.Errorf("%s: %d %%, release %t; want %d %%, %t", step.name, tuner.percent, release, step.percent, step.release)
		}
	}
}

func TestACollectionIsNoticedAndSampled(t *testing.T) {
	before, cycle := sampleHeap(), nextGC()
	held := make([]byte, 8<<20)
	runtime.GC()
	<-cycle
	if now := sampleHeap(); now.live < uint64(len(held)) || now.allocated-before.allocated < uint64(len(held)) {
		t.Errorf("the heap is %+v, and was %+v before %d bytes were allocated", now, before, len(held))
	}
	runtime.KeepAlive(held)
}
