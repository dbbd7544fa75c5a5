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

	"github.com/skein-dev/skein/internal/dev/testtier"
)

var (
	simHours = flag.Float64("sim.nodehours", 0, "node-hours to simulate when searching for false alarms; the guarantee is 10000; 0 chooses by test tier")
	simSeed  = flag.Uint64("sim.seed", 0, "seed of one false-alarm run to replay; 0 runs many")
)

// alarmHours is the length of each run, in node-hours.
const alarmHours = 10

var alarmSizes = []int{2, 3, 5, 10, 20, 40}

func alarmRun(seed uint64, hours float64, key maphash.Seed, logf func(string, ...any)) (uint64, alarmCounts) {
	size := alarmSizes[seed%uint64(len(alarmSizes))]
	w := newAlarmWorld(seed, size, key)
	w.logf = logf
	w.run(time.Duration(hours / float64(size) * float64(time.Hour)))
	return w.fingerprint()
}

// alarms runs seeds on all CPUs until they total the given node-hours.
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

// TestNoFalseAlarm verifies that lost datagrams and paused processes never cause Pods to be moved.
// It simulates 5% loss, with each node paused every 30 s for 0.3, 0.6 or 1.5 s. The default run is
// short. Use -sim.nodehours=10000 for the full run, and -sim.seed to replay a failure.
func TestNoFalseAlarm(t *testing.T) {
	t.Parallel()
	if *simSeed != 0 {
		_, c := alarmRun(*simSeed, alarmHours, maphash.MakeSeed(), t.Logf)
		t.Logf("seed %d, %d nodes: %+v", *simSeed, alarmSizes[*simSeed%uint64(len(alarmSizes))], c)
		if c.Moves > 0 {
			t.Errorf("got %d moves without a node failure, want 0", c.Moves)
		}
		return
	}
	if testing.Short() {
		t.Skip("too slow under the race detector")
	}
	hours := cmp.Or(*simHours, testtier.Size(0.0, 20, 200))
	start := time.Now()
	c := alarms(hours, func(seed uint64, c alarmCounts) {
		if c.Moves > 0 {
			t.Errorf("seed %d: got %d moves without a node failure; replay with -sim.seed=%d", seed, c.Moves, seed)
		}
	})
	t.Logf("%.0f node-hours in %v: %+v", hours, time.Since(start).Round(time.Millisecond), c)
	if c.Stalls < int(hours*60) || c.Gones == 0 || c.Elections == 0 {
		t.Errorf("got %+v, want at least 60 stalls per node-hour, one agent-gone verdict and one election", c)
	}
}

func TestAlarmSimulationIsDeterministic(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("runs on one goroutine, so the race detector has nothing to find")
	}
	key := maphash.MakeSeed()
	for seed := range uint64(testtier.Size(1, 1, 2) * len(alarmSizes)) {
		a, first := alarmRun(seed, 1, key, nil)
		b, second := alarmRun(seed, 1, key, nil)
		if a != b || first != second {
			t.Errorf("seed %d: first run %x %+v, second run %x %+v, want identical runs", seed, a, first, b, second)
		}
	}
}

// If kernels did not respond for paused processes, a 1.5 s pause would look like a node failure.
// The simulation must report false alarms in that case, or TestNoFalseAlarm proves nothing.
func TestAlarmSimulationDetectsFalseAlarms(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("runs on one goroutine, so the race detector has nothing to find")
	}
	moves := 0
	for seed := range uint64(12) {
		w := newAlarmWorld(seed, 3+int(seed%3), maphash.MakeSeed())
		w.mute = true
		w.run(15 * time.Minute)
		moves = w.Moves
		if moves > 0 {
			break
		}
	}
	if moves == 0 {
		t.Error("got no moves, although a paused process is indistinguishable from a powered-off host")
	}
}

// BenchmarkFalseAlarms measures the cost of a node-hour, and the moves per million node-hours.
func BenchmarkFalseAlarms(b *testing.B) {
	var c alarmCounts
	key := maphash.MakeSeed()
	for i := range b.N {
		_, counts := alarmRun(uint64(i), 1, key, nil)
		c.add(counts)
	}
	b.ReportMetric(float64(c.Steps)/float64(b.N), "steps/node-hour")
	b.ReportMetric(float64(c.Moves)/float64(b.N)*1e6, "moves/Mnode-hour")
}
