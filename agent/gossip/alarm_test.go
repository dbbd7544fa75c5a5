package gossip

import (
	"cmp"
	"flag"
	"hash/maphash"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/testtier"
)

var (
	simHours = flag.Float64("sim.nodehours", 0, "node-hours to simulate in the search for false alarms; 10000 is what is promised; 0: by test tier")
	simSeed  = flag.Uint64("sim.seed", 0, "replay one run of the search for false alarms; 0: many")
)

// alarmHours is how much each run simulates, in node-hours.
const alarmHours = 10

var alarmSizes = []int{2, 3, 5, 10, 20, 40}

func alarmRun(seed uint64, hours float64, key maphash.Seed, say func(string, ...any)) (uint64, alarmCounts) {
	size := alarmSizes[seed%uint64(len(alarmSizes))]
	w := newAlarmWorld(seed, size, key)
	w.say = say
	w.run(time.Duration(hours / float64(size) * float64(time.Hour)))
	return w.fingerprint()
}

// alarms runs seeds until they make up so many node-hours, on all processors.
func alarms(hours float64, report func(seed uint64, c alarmCounts)) alarmCounts {
	var next atomic.Uint64
	var mu sync.Mutex
	var total alarmCounts
	key := maphash.MakeSeed()
	runs := uint64(max(hours/alarmHours, 1))
	var workers sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for seed := next.Add(1); seed <= runs; seed = next.Add(1) {
				_, c := alarmRun(seed, min(alarmHours, hours), key, nil)
				mu.Lock()
				total.add(c)
				report(seed, c)
				mu.Unlock()
			}
		})
	}
	workers.Wait()
	return total
}

// TestNoFalseAlarm is the promise that nobody's Pods are moved because datagrams
// are lost or processes stand still: 5 % loss, and each node's process stopped
// every 30 s for 0.3, 0.6 or 1.5 s. Short in itself; -sim.nodehours=10000 is
// the whole of it, and -sim.seed repeats a run that failed.
func TestNoFalseAlarm(t *testing.T) {
	t.Parallel()
	if *simSeed != 0 {
		_, c := alarmRun(*simSeed, alarmHours, maphash.MakeSeed(), t.Logf)
		t.Logf("seed %d, %d nodes: %+v", *simSeed, alarmSizes[*simSeed%uint64(len(alarmSizes))], c)
		if c.Moves > 0 {
			t.Errorf("%d moves, though nobody died", c.Moves)
		}
		return
	}
	if testing.Short() {
		t.Skip("too slow under the race detector")
	}
	hours := cmp.Or(*simHours, testtier.Size(0.0, 20, 200))
	begun := time.Now()
	c := alarms(hours, func(seed uint64, c alarmCounts) {
		if c.Moves > 0 {
			t.Errorf("seed %d: %d moves, though nobody died; -sim.seed=%d repeats it", seed, c.Moves, seed)
		}
	})
	t.Logf("%.0f node-hours in %v: %+v", hours, time.Since(begun).Round(time.Millisecond), c)
	if c.Stalls < int(hours*60) || c.Gones == 0 || c.Elections == 0 {
		t.Errorf("%+v: too little happened to show anything", c)
	}
}

func TestTheSearchForFalseAlarmsRepeatsExactly(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("runs on one goroutine, so the race detector has nothing to find")
	}
	key := maphash.MakeSeed()
	for seed := range uint64(testtier.Size(1, 1, 2) * len(alarmSizes)) {
		a, first := alarmRun(seed, 1, key, nil)
		b, second := alarmRun(seed, 1, key, nil)
		if a != b || first != second {
			t.Errorf("seed %d ran as %x %+v, then as %x %+v", seed, a, first, b, second)
		}
	}
}

// Without the kernels, which answer for a process that stands still, 1.5 s would
// be a death: the search finds that.
func TestTheSearchFindsFalseAlarms(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("runs on one goroutine, so the race detector has nothing to find")
	}
	moves := 0
	for seed := range uint64(12) {
		w := newAlarmWorld(seed, 3+int(seed%3), maphash.MakeSeed())
		w.mute = true
		w.run(15 * time.Minute)
		if moves = w.Moves; moves > 0 {
			break
		}
	}
	if moves == 0 {
		t.Error("nobody was moved, though nothing tells a process that stands still from a machine without power")
	}
}

// BenchmarkFalseAlarms says what a node-hour costs, and how many of each
// million end in a move.
func BenchmarkFalseAlarms(b *testing.B) {
	var c alarmCounts
	key := maphash.MakeSeed()
	for i := range b.N {
		_, one := alarmRun(uint64(i), 1, key, nil)
		c.add(one)
	}
	b.ReportMetric(float64(c.Steps)/float64(b.N), "steps/node-hour")
	b.ReportMetric(float64(c.Moves)/float64(b.N)*1e6, "moves/Mnode-hour")
}
