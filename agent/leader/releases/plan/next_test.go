package plan

import (
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object/release"
)

func TestNext(t *testing.T) {
	late := Status{Elapsed: time.Hour}
	for _, tt := range []struct {
		from    release.StepState
		seen    Status
		blocked bool // the run is paused, and the Pod of a deleted workload may still write
		want    release.StepState
		outcome release.Outcome
	}{
		{release.StepPending, Status{}, true, release.StepPending, release.InProgress},
		{release.StepPending, Status{}, false, release.StepPreparing, release.InProgress},
		{release.StepPreparing, Status{}, true, release.StepPreparing, release.InProgress},
		{release.StepPreparing, late, true, release.StepPending, release.Failed},
		{release.StepUpdating, Status{}, false, release.StepUpdating, release.RollingOut},
		{release.StepUpdating, Status{Health: Healthy}, false, release.StepUpdated, release.Succeeded},
		{release.StepUpdating, Status{Health: Failed}, false, release.StepFailed, release.Failed},
		{release.StepUpdating, late, false, release.StepFailed, release.Failed},
		{release.StepUpdating, Status{Health: RolledBack}, false, release.StepReturning, release.RollingOut},
		{release.StepUpdated, Status{Health: Failed}, false, release.StepUpdated, release.Succeeded},
		{release.StepUpdated, Status{Health: RolledBack}, false, release.StepReturning, release.RollingOut},
		{release.StepFailed, Status{Health: Healthy}, false, release.StepUpdated, release.Succeeded},
		{release.StepFailed, Status{Health: RolledBack}, false, release.StepReturning, release.RollingOut},
		{release.StepReturning, late, false, release.StepReturning, release.RollingOut},
		{release.StepRecovering, Status{}, false, release.StepRecovering, release.RollingOut},
		{release.StepRecovering, Status{Available: true}, false, release.StepRolledBack, release.RolledBack},
		{release.StepRecovering, late, false, release.StepRolledBack, release.RolledBack},
	} {
		web := RefOf(deployment("web", "app:2"))
		step := release.Step{Service: "web", Workload: web, Writes: []release.Change{{Ref: web}}, NewProgram: true, State: tt.from}
		if step.Returns() {
			step.Problem = &release.Problem{Cause: release.CauseRolledBack}
		}
		run := &release.Run{Previous: 1, Steps: []release.Step{{State: release.StepUpdated}, step}}
		seen := Observed{Now: time.Unix(1, 0), Services: map[string]Status{"web": tt.seen}, Paused: tt.blocked, Leftovers: []Leftover{{Writes: tt.blocked}}}

		next, _ := Next(run, seen)
		if got := next.Step("web").State; got != tt.want || next.Outcome() != tt.outcome {
			t.Errorf("from %s with %+v: got %s and %s, want %s and %s", tt.from, tt.seen, got, next.Outcome(), tt.want, tt.outcome)
		}
	}
}
