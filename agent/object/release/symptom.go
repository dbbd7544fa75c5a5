package release

import "time"

// WatchTime is how long after a trial or an update a failure is attributed to it.
const WatchTime = 24 * time.Hour

// A SymptomKind classifies a Symptom.
type SymptomKind string

// The kinds of a Symptom.
const (
	SymptomCrashes SymptomKind = "crashes"
	SymptomPage    SymptomKind = "page"
)

// A Symptom is a failure that the leader has seen after a release, and that the status of the project's
// objects shows only briefly or not at all.
type Symptom struct {
	Kind    SymptomKind `json:"kind"`
	Service string      `json:"service"`
	Message string      `json:"message"`
	Since   time.Time   `json:"since"`
	Quiet   bool        `json:"quiet,omitempty"` // the service has not crashed for a while
}
