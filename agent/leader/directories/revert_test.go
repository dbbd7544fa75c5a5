package directories_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/leader/directories"
	"github.com/skein-dev/skein/agent/object/directory"
)

var errDisk = errors.New("input/output error")

func (w *world) requestRevert(request, snapshot string, paths ...string) error {
	return w.controller().RequestRevert(w.Ctx, "default", directory.Revert{Request: request, Snapshot: snapshot, Directories: paths})
}

// revert requests a revert, and gives it a minute.
func (w *world) revert(request, snapshot string, paths ...string) {
	w.T.Helper()
	if err := w.requestRevert(request, snapshot, paths...); err != nil {
		w.T.Fatal(err)
	}
	w.Advance(time.Minute)
}

// wantEnded checks that no revert is running, and that the problem of the last one starts with a text.
func (w *world) wantEnded(problem string) {
	w.T.Helper()
	s := w.state()
	if s.Revert != nil || s.LastRevert == nil {
		w.T.Fatalf("the revert has not ended: %+v", s.Revert)
	}
	if got := s.LastRevert.Problem; !strings.HasPrefix(got, problem) || (got == "") != (problem == "") {
		w.T.Errorf("the revert has ended with %q, want %q", got, problem)
	}
}

func hasWrite(log []string) bool {
	return slices.ContainsFunc(log, func(action string) bool { return strings.HasSuffix(action, "writes") })
}

func TestRevertSavesOnAllNodesBeforeItWrites(t *testing.T) {
	run(t, func(w *world) {
		snapshot := w.snapshot("a", both...)
		w.locked(func() { w.nodes["n2"].users = []string{"default/" + w.Pods()[0].Name} })

		w.revert("r", snapshot.ID, both...)

		w.wantEnded("")
		want := []string{"n1 saves", "leader stops a Pod", "n1 saves", "n2 saves", "n1 writes", "n2 writes"}
		if got := w.takeLog(); !slices.Equal(got, want) {
			t.Errorf("the steps are %q, want %q", got, want)
		}
		if aside := w.state().Snapshot(w.state().LastRevert.SetAside()); len(aside.Saved()) != 2 {
			t.Errorf("the revert has set aside %+v, want both directories", aside)
		}

		w.revert("r", snapshot.ID, both...)
		if got := w.takeLog(); len(got) > 0 {
			t.Errorf("the repeated request has caused %q", got)
		}
	})
}

func TestRevertThatCannotSaveChangesNothing(t *testing.T) {
	for problem, prepare := range map[string]func(*world){
		"input/output error":        func(w *world) { w.fail("n2", "saves", errDisk) },
		"node n2 is not responding": func(w *world) { w.fail("n2", "saves", fmt.Errorf("node n2 %w", directories.ErrUnreachable)) },
		"a Pod of another namespace": func(w *world) {
			w.locked(func() { w.nodes["n2"].users = []string{"other/samba"} })
		},
	} {
		t.Run(problem, func(t *testing.T) {
			run(t, func(w *world) {
				snapshot := w.snapshot("a", both...)
				prepare(w)

				w.revert("r", snapshot.ID, both...)

				w.wantEnded(problem)
				if log := w.takeLog(); hasWrite(log) || slices.Contains(log, "leader stops a Pod") {
					t.Errorf("the revert has had an effect: %q", log)
				}
				w.locked(func() {
					if got := w.nodes["n1"].failed; !slices.Equal(got, []string{"r"}) {
						t.Errorf("n1 knows of the failed reverts %q, so it keeps the Pods from starting", got)
					}
				})
			})
		})
	}
}

func TestRevertContinuesInNextTerm(t *testing.T) {
	run(t, func(w *world) {
		snapshot := w.snapshot("a", both...)
		w.fail("n2", "writes", errDisk)
		w.revert("r", snapshot.ID, both...)

		if err := w.controller().Delete(w.Ctx, "default", snapshot.ID); err == nil {
			t.Error("the snapshot of a running revert was deleted")
		}
		if _, err := w.controller().TakeForUser(w.Ctx, "default", both, "mixed", ""); err == nil {
			t.Error("partly reverted directories got a snapshot")
		}
		w.skip(8 * 24 * time.Hour)
		if s := w.state(); !directories.IsStuck(s.Revert) || s.Snapshot(s.Revert.SetAside()) == nil {
			t.Fatalf("after the normal expiry, the state is %+v, want a stuck revert with its newer data", s)
		}

		w.StopLeader()
		w.fail("n2", "writes", nil)
		w.takeLog()
		w.StartLeader()
		w.Advance(time.Minute)

		w.wantEnded("")
		if got, want := w.takeLog(), []string{"n1 writes", "n2 writes"}; !slices.Equal(got, want) {
			t.Errorf("the next leader has caused %q, want %q", got, want)
		}
	})
}

func TestStuckRevertCanBeReplaced(t *testing.T) {
	run(t, func(w *world) {
		snapshot := w.snapshot("a", both...)
		w.fail("n2", "writes", errDisk)
		w.revert("first", snapshot.ID, both...)
		aside := w.state().Revert.SetAside()

		if err := w.requestRevert("partial", aside, "/srv/db"); err == nil || !strings.Contains(err.Error(), "/srv/files is partly reverted") {
			t.Errorf("the revert of only one directory returned %v", err)
		}

		w.fail("n1", "saves", errDisk)
		w.revert("failing", aside, both...)
		if r := w.state().Revert; r == nil || r.Request != "first" {
			t.Fatalf("after its replacement has failed, the revert is %+v, want the first one", r)
		}

		w.fail("n1", "saves", nil)
		if err := w.requestRevert("back", aside, both...); err != nil {
			t.Fatal(err)
		}
		w.Settle()
		w.fail("n2", "writes", nil)
		w.Advance(time.Minute)

		w.wantEnded("")
		if got := w.state().LastRevert.Snapshot; got != aside {
			t.Errorf("the directories have returned to %s, want %s", got, aside)
		}
	})
}

// An older Raft log may list a revert that was completed long ago.
func TestRevertEndsAfterRecoveryOfCluster(t *testing.T) {
	run(t, func(w *world) {
		snapshot := w.snapshot("a", "/srv/db")
		w.fail("n1", "writes", errDisk)
		w.revert("r", snapshot.ID, "/srv/db")

		w.StopLeader()
		w.generation.Add(1)
		w.fail("n1", "writes", nil)
		w.StartLeader()
		w.Advance(time.Minute)

		w.wantEnded("the cluster was recovered")
		if log := w.takeLog(); hasWrite(log) {
			t.Errorf("the revert has continued: %q", log)
		}
	})
}

func TestRevertNeedsSnapshotOfEachDirectory(t *testing.T) {
	run(t, func(w *world) {
		snapshot := w.snapshot("a", "/srv/db")
		for id, want := range map[string]string{snapshot.ID: "the snapshot does not include it", "unknown": "has expired or was deleted"} {
			if err := w.requestRevert("r", id, both...); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
	})
}
