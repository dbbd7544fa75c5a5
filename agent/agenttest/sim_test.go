package agenttest

import (
	"cmp"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

var (
	seedFlag = flag.Uint64("seed", 0, "run only this seed")
	runsFlag = flag.Int("runs", 0, "how many full seeds to run, or how often to run -seed")
	fromFlag = flag.Uint64("from", 1, "first seed to run")
	keepFlag = flag.String("keep", "", "directory for the traces of failed runs (default: the test's artifact directory)")
)

func TestMain(m *testing.M) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400) // the agents allocate much and retain little
	}

	// The CLI runs in this process, and must not use the developer's cluster or project.
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		if strings.HasPrefix(name, "SKEIN_") || strings.HasPrefix(name, "COMPOSE_") {
			_ = os.Unsetenv(name) // the name is valid
		}
	}

	// The CLI records the destinations of backups next to its config.
	configDir, err := os.MkdirTemp("", "agenttest-config")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(configDir)
	_ = os.Setenv("SKEIN_CONFIG", filepath.Join(configDir, "no-such-config"))

	m.Run()
}

func TestThreeNodesFormCluster(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) { c.advance(time.Minute) })
}

// TestSimulation runs one shortened seed, unless a flag selects full ones, as "make sim" does.
func TestSimulation(t *testing.T) {
	t.Parallel()
	shortened := *runsFlag == 0 && *seedFlag == 0
	runs := max(*runsFlag, 1)

	var ran, failed atomic.Int64
	t.Cleanup(func() { t.Logf("%d of %d runs failed", failed.Load(), ran.Load()) })
	for i := range runs {
		seed := cmp.Or(*seedFlag, *fromFlag+uint64(i))
		s := fullScenario(seed)
		if shortened || testing.Short() {
			s = shortScenario(seed)
		}
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			ran.Add(1)
			failures, events := simulate(t, s)
			for _, f := range failures {
				t.Error(f)
			}
			if t.Failed() {
				failed.Add(1)
				saveTrace(t, fmt.Sprintf("seed-%d-run-%d.trace", seed, i+1), events)
				if !shortened {
					t.Logf("to reproduce: make sim SEED=%d", seed)
				}
			}
		})
	}
}

// shortScenario is cheap enough for the race detector. It includes a leader change and a few
// faults. It also has the whole workload, so all of the leader's controllers run together.
func shortScenario(seed uint64) scenario {
	return scenario{seed: seed, faults: 3, trials: []trial{
		(*Cluster).rollBackBadVersion,
		func(c *Cluster, _ *rand.Rand, work *users) { c.handOver(work) },
	}}
}

// saveTrace writes the trace of a failed run to a file.
func saveTrace(t *testing.T, name string, events *trace) {
	t.Helper()
	path := tracePath(t, name)
	if err := events.save(path); err != nil {
		t.Error(err)
	}
	t.Logf("trace: %s", path)
}

func tracePath(t *testing.T, name string) string {
	t.Helper()
	if *keepFlag != "" {
		return filepath.Join(*keepFlag, name)
	}
	return filepath.Join(t.ArtifactDir(), name)
}
