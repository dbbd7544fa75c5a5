package release

import "time"

// A Review applies the checks of a trial to a Run whose project stays open. No step begins before it
// has a baseline, and the run does not succeed before it has a verdict.
type Review struct {
	Settle   time.Duration `json:"settle"`
	Deadline time.Duration `json:"deadline"`
	Check    PageCheck     `json:"check,omitzero"`
	Exited   []string      `json:"exited,omitempty"` // as in Trial
	Exposed  []string      `json:"exposed,omitempty"`

	Baseline *Inspection `json:"baseline,omitempty"` // of the earlier version
	Failing  string      `json:"failing,omitempty"`  // a check that may still pass before the Deadline
	Verdict  Verdict     `json:"verdict,omitempty"`
	Remarks  []string    `json:"remarks,omitempty"` // as in Trial
}

// Undecided reports whether the review has no verdict yet. r may be nil.
func (r *Review) Undecided() bool { return r != nil && r.Verdict == "" }

// NeedsBaseline reports whether the earlier version has yet to be examined. r may be nil.
func (r *Review) NeedsBaseline() bool { return r.Undecided() && r.Baseline == nil }

// IsFailing reports whether the review is waiting for a check that does not pass. r may be nil.
func (r *Review) IsFailing() bool { return r.Undecided() && r.Failing != "" }
