package judge

import (
	"time"

	"github.com/skein-dev/skein/agent/object/release"
)

// Rules are the conditions under which a version passes.
type Rules struct {
	Project  string        // for hints
	Settle   time.Duration // for how long all checks must pass
	Deadline time.Duration // by when they must begin to pass
	// ErrorTime is for how long a front page may report an error that does not announce a start.
	ErrorTime time.Duration
	// IdleTime is for how long a service whose port is closed may do nothing. If 0, it has until the Deadline.
	IdleTime time.Duration
	Baseline release.Inspection // of the earlier version

	Closed   bool // the project cannot reach other servers
	OnChange ChangePolicy
	Reported []string // the remarks about an earlier run of this version, which cause no second wait
	Resumed  bool     // the exits before the first observation do not count
	// Moved means that the same version has moved from Docker, so that a site's login must not change.
	Moved bool
}

// A ChangePolicy is the response to a front page that stays different.
type ChangePolicy int

// The policies.
const (
	ReportChange ChangePolicy = iota // the version passes with a remark
	RejectChange                     // the version fails
	IgnoreChange                     // it is the earlier version itself, which is watched only briefly
)

// trialIdleTime outlasts the usual sleep of a start script, and still leaves time to undo the version
// while the routers hold the requests.
const trialIdleTime = 90 * time.Second

// TrialRules returns the rules for the present phase of a project's trial.
func TrialRules(project string, t *release.Trial, settle time.Duration) Rules {
	rules := Rules{Project: project, Settle: settle, Deadline: t.Deadline, ErrorTime: t.Settle, Baseline: t.Baseline}
	switch t.Phase {
	case release.TrialRecovering:
		rules.OnChange = IgnoreChange
	case release.TrialRepeating:
		rules.Reported = t.Remarks
		rules.Resumed = t.IsStuck() || t.Resumed > 0
	default:
		rules.Closed = !t.Unisolated
		if rules.Closed && t.OnlyPulls && !t.Broken {
			rules.OnChange = RejectChange
		}

		// An unisolated run may be waiting for another server, and a longer deadline announces a slow start.
		if rules.Closed && t.Deadline <= release.DefaultDeadline {
			rules.IdleTime = trialIdleTime
		}
	}
	return rules
}

// ReviewRules returns the rules for an update of a project that stays open. Its visitors reach the new
// version, so an idle service with a closed port fails as soon as in a closed run.
func ReviewRules(project string, r *release.Review) Rules {
	rules := Rules{
		Project: project, Settle: r.Settle, Deadline: r.Deadline, ErrorTime: r.Settle, Baseline: *r.Baseline, OnChange: ReportChange, Resumed: true,
	}
	if r.Deadline <= release.DefaultDeadline {
		rules.IdleTime = trialIdleTime
	}
	return rules
}
