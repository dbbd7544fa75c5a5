package volumename

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// maxRuns limits the record of one project. Removed services stay in it until they are the oldest.
const maxRuns = 256

// A Run is the image with which a service of a Compose project last started.
type Run struct {
	Service  string `json:"service"`  // the container's name
	Workload string `json:"workload"` // the label "app"
	Image    string `json:"image"`    // the reference, as the Pod has it
	Digest   string `json:"digest"`
	// Release is the number of the project's release at that start, or 0 if that is unknown.
	Release int64  `json:"release,omitempty"`
	Node    string `json:"node"`
	// At is when the image started in the place of another. Restarts do not change it.
	At time.Time `json:"at"`
}

// SameImage reports whether two runs have the same reference and digest.
func (r Run) SameImage(other Run) bool { return r.Image == other.Image && r.Digest == other.Digest }

// SameService reports whether two runs are of the same container.
func (r Run) SameService(other Run) bool { return compareServices(r, other) == 0 }

// Following returns r with a time after that of previous, whose node may have another clock.
func (r Run) Following(previous Run) Run {
	if !r.At.After(previous.At) {
		r.At = previous.At.Add(time.Millisecond)
	}
	return r
}

func compareServices(a, b Run) int {
	return cmp.Or(strings.Compare(a.Service, b.Service), strings.Compare(a.Workload, b.Workload))
}

// compareAges puts the later run first. All nodes break a tie in the same way.
func compareAges(a, b Run) int {
	return cmp.Or(b.At.Compare(a.At), cmp.Compare(b.Release, a.Release), strings.Compare(a.Digest, b.Digest),
		strings.Compare(a.Image, b.Image), strings.Compare(a.Node, b.Node))
}

// Runs has one Run for each service, sorted by service. Methods never modify it.
type Runs []Run

// Of returns the entry for the service of run.
func (rs Runs) Of(run Run) (entry Run, found bool) {
	if i := slices.IndexFunc(rs, run.SameService); i >= 0 {
		return rs[i], true
	}
	return Run{}, false
}

// Merge returns the later run of each service.
func (rs Runs) Merge(other Runs) Runs {
	merged := slices.Concat(rs, other)
	slices.SortFunc(merged, func(a, b Run) int { return cmp.Or(compareServices(a, b), compareAges(a, b)) })
	merged = slices.CompactFunc(merged, Run.SameService)

	if len(merged) > maxRuns {
		slices.SortStableFunc(merged, compareAges)
		merged = merged[:maxRuns]
		slices.SortFunc(merged, compareServices)
	}
	return merged
}

// Equal reports whether both have the same entries.
func (rs Runs) Equal(other Runs) bool {
	return slices.EqualFunc(rs, other, func(a, b Run) bool { return a.SameService(b) && compareAges(a, b) == 0 })
}

// Digests returns the digest that started last, by image reference.
func (rs Runs) Digests() map[string]string {
	digests := map[string]string{}
	for _, run := range slices.SortedFunc(slices.Values(rs), compareAges) {
		if _, found := digests[run.Image]; !found {
			digests[run.Image] = run.Digest
		}
	}
	return digests
}

// Release returns the highest number of a release, or 0 if none is known.
func (rs Runs) Release() int64 {
	var release int64
	for _, run := range rs {
		release = max(release, run.Release)
	}
	return release
}
