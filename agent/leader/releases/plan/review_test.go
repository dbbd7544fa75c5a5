package plan

import (
	"testing"

	"github.com/skein-dev/skein/agent/object/release"
)

func TestReviewDecidesTheOutcome(t *testing.T) {
	against := func(verdict release.Verdict, cause release.Cause, service string) Findings {
		return Findings{Verdict: verdict, Problem: &release.Problem{Cause: cause, Service: service}}
	}
	const keepsDB = "rolled back: api; keeping the new version: db"

	for name, tt := range map[string]struct {
		found   Findings
		outcome release.Outcome
		summary string
	}{
		"passed":                   {Findings{Verdict: release.VerdictPassed}, release.Succeeded, ""},
		"an unchanged proxy fails": {against(release.VerdictFailed, release.CauseFailed, "proxy"), release.RolledBack, keepsDB},
		"the database fails":       {against(release.VerdictFailed, release.CauseFailed, "db"), release.RolledBack, "rolled back: api, db"},
		"a node does not respond":  {against(release.VerdictAborted, release.CauseInterrupted, ""), release.Interrupted, keepsDB},
	} {
		t.Run(name, func(t *testing.T) {
			p := begin(t, Input{
				Live:    Objects{deployment("api", "api:1"), deployment("db", "db:1", "data"), deployment("proxy", "proxy:1")},
				Desired: Objects{deployment("api", "api:2"), deployment("db", "db:2", "data"), deployment("proxy", "proxy:1")},
			})
			p.ready("api", "db")
			p.run.Review = &release.Review{Baseline: &release.Inspection{}}
			if next, actions := Next(p.run, p.seen); !next.Active() || !actions.Judge {
				t.Fatalf("got %q and the actions %+v before the verdict", next.Outcome(), actions)
			}

			p.seen.Findings = tt.found
			p.advance()
			p.ready("api", "db")
			p.wantOutcome(tt.outcome, tt.summary)
		})
	}
}
