package agenttest

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestWatchdogToleratesSlowProgress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		events := newTrace()
		var w watchdog
		w.events.Store(events)
		go func() {
			for range 5 {
				time.Sleep(stuckAfter - time.Second)
				events.add("n1", "something happens")
			}
		}()

		w.awaitStall(stuckAfter)
		if took := time.Since(events.start); took != 6*stuckAfter {
			t.Errorf("gave up after %s, want %s", took, 6*stuckAfter)
		}
	})
}

var stallFlag = flag.String("stall", "", "the case that a child process of TestStoppedClockFailsWithStacks runs")

func TestStoppedClockFailsWithStacks(t *testing.T) {
	t.Parallel()
	tests := map[string]struct {
		stall func(*watchdog)
		want  []string
	}{
		"mutex": {sleepWithMutex, []string{"it has no trace yet", "sync.(*Mutex).Lock", "agenttest.sleepWithMutex("}},
		"loop":  {loopWithoutDelay, []string{"its trace is in", "agenttest.loopWithoutDelay("}},
	}
	if *stallFlag != "" {
		w := startWatchdog("the child", filepath.Join(*keepFlag, "stuck.trace"), time.Second)
		synctest.Test(t, func(*testing.T) { tests[*stallFlag].stall(w) })
		return
	}

	pattern := "^" + t.Name() + "$"
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			child := exec.CommandContext(t.Context(), os.Args[0], "-test.run", pattern, "-test.timeout", "1m", "-stall", name, "-keep", t.TempDir())
			child.Env = append(os.Environ(), "TMPDIR="+t.TempDir()) // it panics, and so deletes no files
			output, err := child.CombinedOutput()
			if err == nil {
				t.Error("the simulation has passed")
			}

			for _, want := range append(tt.want, "the clock of the child has stopped") {
				if !strings.Contains(string(output), want) {
					t.Errorf("the output lacks %q:\n%s", want, output)
				}
			}
		})
	}
}

func sleepWithMutex(*watchdog) {
	var mu sync.Mutex
	mu.Lock()
	defer mu.Unlock()
	go mu.Lock()
	time.Sleep(time.Second)
}

func loopWithoutDelay(w *watchdog) {
	events := newTrace()
	w.events.Store(events)
	for events.elapsed() == 0 {
		synctest.Wait()
	}
}
