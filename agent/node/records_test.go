package node

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// record reads a Pod's record, as the leader would.
func (w *world) record(name string) object.Record {
	w.t.Helper()
	body, err := w.node.PodRecord("uid-" + name)
	if err != nil {
		w.t.Fatal(err)
	}
	var out object.Record
	if err := json.Unmarshal(body, &out); err != nil {
		w.t.Fatal(err)
	}
	return out
}

func crashingWorld(t *testing.T) *world {
	return newWorld(t, func(container.Spec) containertest.Process {
		return containertest.Process{Runs: 2 * time.Second, Code: 3, Output: []container.LogLine{{Text: []byte("hello")}, {Text: []byte("out of ideas")}}}
	})
}

func TestRecordSurvivesAgentRestart(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		w := crashingWorld(t)
		w.recordDir = dir
		w.putObject(newPod("web"))
		stop := w.run()
		advance(6 * time.Second) // the container exits, restarts at once, exits again and backs off
		stop()
		stop = w.run()
		defer stop()
		advance(time.Second)
		r := w.record("web")
		runs := r.Runs["c"]
		if len(runs) != 2 {
			t.Fatalf("got %d recorded attempts, want 2: %+v", len(runs), runs)
		}
		for i, run := range runs {
			if run.Attempt != 1-i || run.ExitCode != 3 || run.Reason != "Error" || run.Ended.Sub(run.Started) != 2*time.Second || strings.Join(run.Output, ",") != "hello,out of ideas" {
				t.Errorf("run %d = %+v, want exit code 3 and reason Error after 2s, with both lines of output", i, run)
			}
		}
		if next := r.Next["c"]; next.Ends != 2 || next.At.Sub(runs[0].Ended) != 10*time.Second {
			t.Errorf("next restart at %v after %d exits, want 10s after %v and 2 exits", next.At, next.Ends, runs[0].Ended)
		}
	})
}

func TestRecordIsBoundedAndDeletedWithPod(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		w := crashingWorld(t)
		w.recordDir = dir
		w.putObject(newPod("web"))
		stop := w.run()
		defer stop()
		advance(2 * time.Hour)
		if runs := w.record("web").Runs["c"]; len(runs) != maxRuns || runs[0].Attempt < maxRuns {
			t.Errorf("got %d recorded attempts, the newest being attempt %d; want the latest maxRuns", len(runs), runs[0].Attempt)
		}
		w.delete("web", 0)
		advance(5 * time.Second)
		if remaining, _ := filepath.Glob(filepath.Join(dir, "*")); len(remaining) != 0 {
			t.Errorf("files of a deleted Pod remain: %v", remaining)
		}
	})
}

func TestRecordNamesFailedProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process {
			return containertest.Process{Runs: containertest.Forever, Exec: func(context.Context, container.ExecSpec) (int, error) { return 1, nil }}
		})
		w.putObject(newPod("web", func(p *corev1.Pod) {
			p.Spec.Containers[0].LivenessProbe = &corev1.Probe{PeriodSeconds: 1, FailureThreshold: 2, ProbeHandler: corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"check"}}}}
		}))
		stop := w.run()
		defer stop()
		advance(5 * time.Second)
		runs := w.record("web").Runs["c"]
		if last := runs[len(runs)-1]; !strings.HasPrefix(last.Because, "it failed its liveness probe: exec check: exit code 1") {
			t.Errorf("stop reason of the first attempt = %q, want the liveness failure", last.Because)
		}
	})
}

func TestRecordReportsReboot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process { return containertest.Process{Runs: containertest.Forever} })
		w.putObject(newPod("web"))
		stop := w.run()
		advance(5 * time.Second)
		stop()
		w.driver.Reboot()
		stop = w.run()
		defer stop()
		advance(5 * time.Second)
		runs := w.record("web").Runs["c"]
		if len(runs) != 2 || runs[1].Because != core.NodeRestarted {
			t.Errorf("attempts = %+v, want two, the first ended by the reboot", runs)
		}
		last := w.get("web").Status.ContainerStatuses[0].LastTerminationState.Terminated
		if last == nil || !strings.HasPrefix(last.Message, core.NodeRestarted) {
			t.Errorf("last termination = %+v, want the reboot as its message", last)
		}
	})
}

func TestSweepRemovesOrphanedRecords(t *testing.T) {
	dir := t.TempDir()
	r := newRecords(dir, nil)
	for name, age := range map[string]time.Duration{"old.json": 2 * time.Hour, ".cut.json.new": 2 * time.Hour, "young.json": time.Minute, "here.json": 2 * time.Hour} {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte("{}"), 0o600); err != nil {
			t.Fatal(err)
		}
		at := time.Now().Add(-age)
		if err := os.Chtimes(path, at, at); err != nil {
			t.Fatal(err)
		}
	}
	r.sweep(func(uid string) bool { return uid == "here" }, time.Now())
	remaining, _ := filepath.Glob(filepath.Join(dir, "*"))
	if len(remaining) != 2 || filepath.Base(remaining[0]) != "here.json" || filepath.Base(remaining[1]) != "young.json" {
		t.Errorf("remaining files = %v, want here.json and young.json", remaining)
	}
}
