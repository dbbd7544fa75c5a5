package routestats

import "time"

// The resolution and the length of a History.
const (
	HistoryStep  = 10 * time.Second
	HistorySteps = 30
)

// A History counts a route's requests in consecutive steps of HistoryStep. Index 0 is the current
// step, so histories can be added up although the clocks of their nodes differ. Missing elements
// are zero.
//
// It omits the requests that say nothing about the site's health: those that the router redirects
// or denies itself, and those that the client abandons.
type History struct {
	Requests []uint32 `json:"requests,omitempty"`
	Failures []uint32 `json:"failures,omitempty"` // requests with a 5xx status
}

// Plus returns the sum of two histories. It shares no memory with them.
func (h History) Plus(other History) History {
	return History{Requests: addSteps(h.Requests, other.Requests), Failures: addSteps(h.Failures, other.Failures)}
}

func addSteps(a, b []uint32) (sum []uint32) {
	for age := range max(len(a), len(b)) {
		sum = append(sum, at(a, age)+at(b, age))
	}
	return sum
}

// At returns the counts of the step that is age steps old.
func (h History) At(age int) (requests, failures int) {
	return int(at(h.Requests, age)), int(at(h.Failures, age))
}

func at(steps []uint32, age int) uint32 {
	if age < len(steps) {
		return steps[age]
	}
	return 0
}
