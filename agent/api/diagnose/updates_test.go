package diagnose_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestAvailableUpdateIsShown(t *testing.T) {
	t.Parallel()
	inconclusive := &release.Update{Verdict: release.VerdictInconclusive, Changes: []release.DigestChange{{Content: "c"}}}
	for name, tt := range map[string]struct {
		candidate release.Candidate
		last      *release.Update
		want      string
		notices   int
	}{
		"scheduled": {candidate: release.Candidate{State: release.CandidateScheduled, InstallAt: staleSince}, want: "will be installed from 2026-03-04 05:06 UTC"},
		"manual":    {candidate: release.Candidate{State: release.CandidateManual, Reason: "PGDATA\x1b[2J"}, want: "will not be installed automatically: PGDATA [2J", notices: 1},
		"refused":   {candidate: release.Candidate{State: release.CandidateRefused}, want: "cannot be installed now", notices: 1},
		"rejected":  {candidate: release.Candidate{State: release.CandidateRejected}, want: "will not be installed"},
		"untriable": {candidate: release.Candidate{State: release.CandidateManual}, last: inconclusive, want: "will not be installed"},
		"restless":  {candidate: release.Candidate{State: release.CandidateRestless, MovingSince: staleSince}, want: "cannot be installed yet", notices: 1},
	} {
		t.Run(name, func(t *testing.T) {
			p, h := startTrial(t)
			p.Put(h)
			tt.candidate.Digest = "sha256:def"
			tt.candidate.Content = "c"
			p.Put(&release.Updates{ObjectMeta: h.ObjectMeta, Last: tt.last, Tags: []release.Tag{{Reference: "web:1", Services: []string{"web"}, Available: &tt.candidate}}})

			o := overviewOf(t, p.World)
			if len(o.Notices) != tt.notices || len(o.Problems) > 0 {
				t.Errorf("%s: got the notices %+v and the problems %q, want %d and none", name, o.Notices, o.Summaries, tt.notices)
			}
			explanation, err := p.Explain("deploy", "web")
			if err != nil {
				t.Fatal(err)
			}
			history, err := p.Rollouts.ListReleases(t.Context(), &skeinv1.ListReleasesRequest{})
			if err != nil {
				t.Fatal(err)
			}
			for _, text := range []string{o.Text(), explanation, history.String()} {
				wantPhrases(t, text, "web:1@def "+tt.want, "waiting for service db")
			}
		})
	}
}

func TestFailingChecksBecomeProblem(t *testing.T) {
	p, h := startTrial(t)
	for age, want := range map[time.Duration]bool{71 * time.Hour: false, 73 * time.Hour: true} {
		p.Put(&release.Updates{ObjectMeta: h.ObjectMeta, Tags: []release.Tag{{Reference: "web:1", Error: "access\rdenied", Succeeded: time.Now().Add(-age)}}})

		o := overviewOf(t, p.World)
		wantPhrases(t, o.Text(), "project default cannot check for updates")
		if got := strings.Contains(strings.Join(o.Summaries, "\n"), "access denied"); got != want {
			t.Errorf("after %v: got the problems %q, want the registry's error = %t", age, o.Summaries, want)
		}
	}
}

func TestStatusNotesUpdatesThatNeverCome(t *testing.T) {
	p, h := startTrial(t)
	p.MustApply(`{apiVersion: v1, kind: ConfigMap, metadata: {name: compose.updates},
  data: {policy: '{"rules": [{"reference": "web:1.2.3", "services": ["web"], "mode": "auto", "interval": 1000000000}]}'}}`)
	p.Put(&release.Updates{ObjectMeta: h.ObjectMeta, Tags: []release.Tag{{Reference: "web:1.2.3"}}})

	wantPhrases(t, overviewOf(t, p.World).Text(), "in project default, updates never bring a newer version of web")
}
