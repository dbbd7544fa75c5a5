package releases

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/leader/releases/judge"
	"github.com/skein-dev/skein/agent/object/release"
)

func TestGroupVerdictNamesTheCause(t *testing.T) {
	t.Parallel()
	passed := judge.Result{Verdict: release.VerdictPassed, Remarks: []string{"a port has closed"}}
	failed := judge.Result{Verdict: release.VerdictFailed}
	aborted := judge.Result{Verdict: release.VerdictAborted}
	waiting := judge.Result{Reason: "not up"}
	settling := judge.Result{Left: time.Second}

	for name, tt := range map[string]struct {
		proxy, shop judge.Result
		starting    int
		want        MoveResult
	}{
		"one passes before the other": {passed, settling, -1, MoveResult{"shop", settling}},
		"a wait precedes a settling":  {settling, waiting, -1, MoveResult{"shop", waiting}},
		"the proxy awaits the shop":   {waiting, waiting, 1, MoveResult{"shop", waiting}},
		"both run out of time":        {aborted, failed, 1, MoveResult{"shop", failed}},
		"a failure ends the wait":     {failed, waiting, 1, MoveResult{"proxy", failed}},
		"both pass": {passed, passed, -1, MoveResult{Result: judge.Result{
			Verdict: release.VerdictPassed, Remarks: []string{"project proxy: a port has closed", "project shop: a port has closed"},
		}}},
	} {
		got := decisive([]MoveResult{{"proxy", tt.proxy}, {"shop", tt.shop}}, tt.starting)
		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}

func TestStartingServiceIsNotReportedAsFailing(t *testing.T) {
	t.Parallel()
	for elapsed, want := range map[time.Duration]string{
		time.Second: "waiting for service app",
		time.Minute: "waiting for service app: port 80 is not open",
	} {
		seen := judge.Observation{Elapsed: elapsed, Services: []judge.Service{{Name: "app", Begun: true, Waiting: "port 80 is not open"}}}
		result := judge.New(judge.Rules{Deadline: time.Hour, Moved: true}).Observe(seen)
		if got := asProgress(result, seen).Reason; got != want {
			t.Errorf("after %s, the progress is %q, want %q", elapsed, got, want)
		}
	}
}
