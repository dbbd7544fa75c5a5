package judge

import (
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object/release"
)

// A scene is a healthy project, which each case changes according to the second of the trial.
type scene struct {
	db, web    Service
	status     int
	incomplete string
}

func TestJudge(t *testing.T) {
	crash := func(s *Service, exits int) {
		s.Exits = exits
		s.Crashed = exits > 0
		s.LastExit = "exit code 1"
		s.Waiting = "it is restarting"
	}
	failCheck := func(s *Service, listening bool) {
		s.Unhealthy = true
		s.Listening = listening
		s.ProbeInterval = 30 * time.Second
		s.Waiting = "its health check fails"
	}
	statusUntil := func(status, end int) func(*scene, int) {
		return func(s *scene, second int) {
			if second < end {
				s.status = status
			}
		}
	}

	tests := []struct {
		name    string
		before  int // status of the earlier version; 200 if zero
		change  func(s *scene, second int)
		verdict release.Verdict
		second  int
		reason  string
	}{
		{name: "healthy", change: func(*scene, int) {}, verdict: release.VerdictPassed, second: 15},
		{name: "500 for good", change: statusUntil(500, 999), verdict: release.VerdictFailed, second: 15, reason: "status 500"},
		{name: "500 at first", change: statusUntil(500, 5), verdict: release.VerdictPassed, second: 20},
		{name: "new 404", change: statusUntil(404, 999), verdict: release.VerdictFailed, second: 15, reason: "status 404"},
		{name: "rate limit", change: statusUntil(429, 999), verdict: release.VerdictPassed, second: 15},
		{name: "404 as before", before: 404, change: statusUntil(404, 999), verdict: release.VerdictPassed, second: 15},
		{name: "500 instead of 401", before: 401, change: statusUntil(500, 999), verdict: release.VerdictFailed, second: 15},
		{name: "503 during a migration", change: statusUntil(503, 95), verdict: release.VerdictPassed, second: 110},
		{name: "no response", change: statusUntil(0, 999), verdict: release.VerdictFailed, second: 100, reason: "does not respond"},
		{
			name: "500 now and then", verdict: release.VerdictFailed, second: 20,
			change: func(s *scene, second int) {
				if second%10 == 0 {
					s.status = 500
				}
			},
		},
		{
			name: "crash loop", verdict: release.VerdictFailed, second: 2, reason: "service web failed: exit code 1",
			change: func(s *scene, second int) { crash(&s.web, second) },
		},
		{
			name: "two crash loops", verdict: release.VerdictFailed, second: 2,
			change: func(s *scene, second int) {
				crash(&s.db, second)
				crash(&s.web, second)
			},
		},
		{
			name: "crash loop behind a waiting dependent", verdict: release.VerdictFailed, second: 2, reason: "service db",
			change: func(s *scene, second int) {
				crash(&s.db, second)
				s.web.Upstream = []string{"db"}
				s.web.Waiting = "its health check fails"
			},
		},
		{
			name: "crashes until the database is up", verdict: release.VerdictPassed, second: 56,
			change: func(s *scene, second int) {
				s.web.Exits = 40
				if second < 40 {
					s.db.Waiting = "port 5432 is not open"
				}
				if second <= 40 {
					crash(&s.web, second)
				}
			},
		},
		{
			name: "one restart after it was up", verdict: release.VerdictFailed, second: 14,
			change: func(s *scene, second int) { s.web.Exits = second / 14 },
		},
		{
			name: "one restart of a worker", verdict: release.VerdictPassed, second: 29,
			change: func(s *scene, second int) {
				s.web.Checked = false
				s.web.Exits = min(second/14, 1)
			},
		},
		{
			name: "closed port", verdict: release.VerdictFailed, second: 100, reason: "port 80",
			change: func(s *scene, _ int) { s.web.Waiting = "port 80 is not open" },
		},
		{
			name: "unhealthy", verdict: release.VerdictFailed, second: 3,
			change: func(s *scene, second int) { s.web.Broken = second >= 3 },
		},
		{
			name: "unhealthy during a migration", verdict: release.VerdictPassed, second: 105,
			change: func(s *scene, second int) {
				if second < 90 {
					failCheck(&s.web, second >= 60)
				}
			},
		},
		{
			name: "unhealthy until the database is up", verdict: release.VerdictPassed, second: 105,
			change: func(s *scene, second int) {
				if second < 60 {
					s.db.Waiting = "port 5432 is not open"
				}
				if second < 90 {
					failCheck(&s.web, true)
				}
			},
		},
		{
			name: "both unhealthy with open ports", verdict: release.VerdictFailed, second: 40, reason: "health check",
			change: func(s *scene, _ int) {
				failCheck(&s.db, true)
				failCheck(&s.web, true)
			},
		},
		{
			name: "crashes until a restarted service is up", verdict: release.VerdictPassed, second: 55,
			change: func(s *scene, second int) {
				s.db.Exits = 1
				if second < 40 {
					s.db.Waiting = "port 5432 is not open"
					crash(&s.web, second)
				}
			},
		},
		{
			name: "no room on any node", verdict: release.VerdictAborted, second: 30,
			change: func(s *scene, _ int) {
				s.web.Blocked = true
				s.web.Waiting = "it fits on no node"
			},
		},
		{
			name: "silent node", verdict: release.VerdictAborted, second: 100,
			change: func(s *scene, _ int) { s.incomplete = "n2 does not respond" },
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			page := release.Page{Address: "shop.test/", Service: "web", Status: max(tt.before, 200)}
			j := New(Rules{Settle: 15 * time.Second, ErrorTime: 15 * time.Second, Deadline: 100 * time.Second, Baseline: release.Inspection{Pages: []release.Page{page}}})

			for second := range 200 {
				s := scene{db: Service{Name: "db", Begun: true, Checked: true}, web: Service{Name: "web", Begun: true, Checked: true}, status: 200}
				tt.change(&s, second)
				page.Status = s.status

				got := j.Observe(Observation{
					Elapsed: time.Duration(second) * time.Second, Services: []Service{s.db, s.web}, Pages: []release.Page{page}, Incomplete: s.incomplete,
				})
				if got.Verdict == "" {
					continue
				}
				if got.Verdict != tt.verdict || second != tt.second || !strings.Contains(got.Reason, tt.reason) {
					t.Errorf("after %d s: %+v, want %s after %d s with %q", second, got, tt.verdict, tt.second, tt.reason)
				}
				return
			}
			t.Error("no verdict")
		})
	}
}

func TestStoppedPodStartsOnceMore(t *testing.T) {
	j := New(Rules{Deadline: time.Minute})
	observe := func(dbWaiting, pod string) Result {
		return j.Observe(Observation{Services: []Service{
			{Name: "db", Begun: true, Waiting: dbWaiting},
			{Name: "web", Begun: true, Waiting: "it has stopped", Stopped: []string{pod}, Crashed: true, Exits: 4},
		}})
	}

	if got := observe("it is starting", "web-1"); got.Verdict != "" || got.Replace != nil {
		t.Errorf("while the database starts: %+v, want a wait", got)
	}
	if got := observe("", "web-1"); got.Verdict != "" || len(got.Replace) != 1 {
		t.Errorf("once the database is up: %+v, want a replacement", got)
	}
	if got := observe("", "web-2"); got.Verdict != release.VerdictFailed {
		t.Errorf("after the second start: %+v, want a failure", got)
	}
}
