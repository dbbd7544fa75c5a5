package consensus

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/consensus/consensustest"
	"github.com/skein-dev/skein/consensus/consensustest/history"
	"github.com/skein-dev/skein/internal/dev/testtier"
)

var (
	simSeeds = flag.Uint64("sim.seeds", 0, "number of seeds for the consensus simulation; 0 chooses by test tier")
	simSeed  = flag.Uint64("sim.seed", 0, "run only this seed and print its trace; 0 runs many seeds")
)

// simulation runs nodes on simulated disks and a simulated network in one synctest bubble. Clients,
// followers and membership changes run concurrently with faults chosen by the seed. The nodes,
// their transport and raft are the real implementations.
type simulation struct {
	seed     uint64
	random   *rand.Rand
	net      *consensustest.Network
	nodes    []*simHost
	dir      string
	agreed   *history.Agreement
	history  history.Registers
	skipSync bool // planted bug: one disk does not sync

	startTime time.Time
	wg        sync.WaitGroup
	counts    simCounts

	mu       sync.Mutex
	trace    []string
	failures []string
}

func (s *simulation) logf(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.trace = append(s.trace, fmt.Sprintf("%9.3fs ", time.Since(s.startTime).Seconds())+fmt.Sprintf(format, args...))
}

func (s *simulation) fail(format string, args ...any) {
	s.mu.Lock()
	s.failures = append(s.failures, fmt.Sprintf(format, args...))
	s.mu.Unlock()
	s.logf("FAIL "+format, args...)
}

// simulate runs one seed and returns the finished simulation.
func simulate(t *testing.T, seed uint64, prepare ...func(*simulation)) *simulation {
	t.Helper()
	s := &simulation{
		seed: seed, random: rand.New(rand.NewPCG(seed, 1)), dir: t.TempDir(),
		agreed: history.NewAgreement(),
	}
	for _, p := range prepare {
		p(s)
	}
	synctest.Test(t, func(t *testing.T) {
		s.startTime = time.Now()
		s.net = consensustest.NewNetwork(seed)
		s.form(3 + s.random.IntN(3))
		users := s.startClients()
		s.injectFaults(30)
		s.recover(users)
		for _, m := range s.nodes {
			m.disk.Heal()
			if l := m.alive(); l != nil {
				l.stop()
			}
			for _, l := range m.past {
				<-l.done
				l.host.Kill()
				l.Store().Verify()
			}
		}
		time.Sleep(time.Minute) // let pending operations time out
	})
	if err := s.history.Check(5 * time.Minute); err != nil {
		s.fail("%v", err)
	}
	return s
}

// TestConsensusUnderFaults runs the cluster under load with kills, power losses with torn writes,
// membership changes, disks that are slow, stalled, full or read-only, and links that are cut, slow
// or one-way. Use -sim.seed to rerun one seed.
func TestConsensusUnderFaults(t *testing.T) {
	t.Parallel()
	first := uint64(1)
	last := cmp.Or(*simSeeds, testtier.Size[uint64](4, 30, 300))
	if *simSeed != 0 {
		first = *simSeed
		last = *simSeed
	}
	var total simCounts
	var next atomic.Uint64
	next.Store(first - 1)
	t.Run("seeds", func(t *testing.T) {
		for range runtime.GOMAXPROCS(0) {
			t.Run("", func(t *testing.T) {
				t.Parallel()
				for seed := next.Add(1); seed <= last; seed = next.Add(1) {
					t.Run(fmt.Sprint(seed), func(t *testing.T) {
						s := simulate(t, seed)
						if p := s.problems(); p != "" {
							t.Errorf("seed %d (-sim.seed=%d repeats its faults):\n%s", seed, seed, p)
						} else if *simSeed != 0 {
							t.Log(strings.Join(s.trace, "\n"))
						}
						total.add(&s.counts)
					})
				}
			})
		}
	})
	t.Logf("%d to %d: %s", first, last, total.String())
	if last > first+20 {
		for _, n := range total.all() {
			if n.n.Load() == 0 {
				t.Errorf("no %s in any seed, so the simulation does not cover them", n.name)
			}
		}
	}
}

// problems returns the failures followed by the end of the trace, or "" if there are none.
func (s *simulation) problems() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.failures) == 0 {
		return ""
	}
	trace := s.trace
	if len(trace) > 200 {
		trace = trace[len(trace)-200:]
	}
	return strings.Join(s.failures, "\n") + "\n" + strings.Join(trace, "\n")
}

// A disk that does not sync loses acknowledged writes. The simulation must detect that.
func TestSimulationDetectsMissingSync(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("too slow under the race detector")
	}
	for seed := uint64(1); seed <= 12; seed++ {
		s := simulate(t, seed, func(s *simulation) { s.skipSync = true })
		if len(s.failures) > 0 {
			t.Logf("seed %d: %s", seed, s.failures[0])
			return
		}
	}
	t.Error("data loss was not detected in 12 seeds")
}
