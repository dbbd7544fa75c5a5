package accepted

import "github.com/skein-dev/skein/agent/object/release"

// Serving returns the newest release that visitors have reached and that was not rolled back, or nil.
// The result points into h.
func Serving(h *release.History) *release.Release {
	r := h.Head()
	switch run := h.LastRunOf(r); {
	case h.Trial.Active():
		r = h.Numbered(h.Trial.Previous)
	case run != nil && run.Review != nil && run.Review.Baseline == nil: // it has changed nothing
		r = h.Numbered(r.Number - 1)
	}

	for r != nil {
		earlier := h.Numbered(r.Number - 1)
		followsUndoneTrial := earlier != nil && earlier.Verdict != "" && earlier.Outcome == release.RolledBack
		if r.Outcome != release.RolledBack && !followsUndoneTrial {
			break
		}
		r = earlier
	}
	return r
}

// Updated returns the result of Serving if a trial or an update has installed it, or nil.
func Updated(h *release.History) *release.Release {
	r := Serving(h)
	if r == nil {
		return nil
	}

	run := h.LastRunOf(r)
	reviewed := run != nil && run.Review != nil && run.Review.Verdict == release.VerdictPassed
	automatic := r.Origin == release.ByUpdate && r.Outcome == release.Succeeded
	if reviewed || automatic || r.Verdict == release.VerdictPassed {
		return r
	}
	return nil
}
