package judge

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/object/release"
)

func TestTrialRules(t *testing.T) {
	const starting, repeating = release.TrialStarting, release.TrialRepeating
	remarks := []string{"the page has changed"}
	for name, tt := range map[string]struct {
		trial release.Trial
		want  Rules
	}{
		"pulled images":     {release.Trial{Phase: starting, OnlyPulls: true}, Rules{Closed: true, IdleTime: trialIdleTime, OnChange: RejectChange}},
		"edited file":       {release.Trial{Phase: starting}, Rules{Closed: true, IdleTime: trialIdleTime}},
		"fix":               {release.Trial{Phase: starting, OnlyPulls: true, Broken: true}, Rules{Closed: true, IdleTime: trialIdleTime}},
		"longer deadline":   {release.Trial{Phase: starting, Deadline: time.Hour}, Rules{Closed: true, Deadline: time.Hour}},
		"not isolated":      {release.Trial{Phase: starting, OnlyPulls: true, Unisolated: true}, Rules{}},
		"second run":        {release.Trial{Phase: repeating, OnlyPulls: true, Remarks: remarks}, Rules{Reported: remarks}},
		"stuck":             {release.Trial{Phase: repeating, Stuck: "it exits"}, Rules{Resumed: true}},
		"after a power cut": {release.Trial{Phase: repeating, Resumed: 1}, Rules{Resumed: true}},
		"earlier version":   {release.Trial{Phase: release.TrialRecovering, OnlyPulls: true}, Rules{OnChange: IgnoreChange}},
	} {
		if diff := cmp.Diff(tt.want, TrialRules("", &tt.trial, 0)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestReviewRulesLimitTheIdleTime(t *testing.T) {
	for deadline, want := range map[time.Duration]time.Duration{release.DefaultDeadline: trialIdleTime, time.Hour: 0} {
		if got := ReviewRules("", &release.Review{Deadline: deadline, Baseline: &release.Inspection{}}).IdleTime; got != want {
			t.Errorf("deadline %s: IdleTime = %s, want %s", deadline, got, want)
		}
	}
}
