package notify

import (
	"maps"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/core"
)

// interrupts reports whether p is the failure of a node, or affects the clients of a workload.
func (p *Problem) interrupts() bool {
	nodeDown := strings.HasPrefix(p.Object, "node/") && p.ID == p.Object+":"+core.TopicNodeDown
	return nodeDown || p.Outage
}

// shortOutages holds the outages that are too young to be incidents, by problem ID.
type shortOutages map[string]shortOutage

type shortOutage struct {
	incident cluster.Incident
	// confirmed is set once a second sample has shown the outage. A single one may have caught the
	// restart of a service during an update, which must not replace the last incident.
	confirmed bool
}

// observe returns the longest of the confirmed outages that have ended with this sample, or nil. tracked
// has the incidents of the outages that have lasted.
func (o shortOutages) observe(s sample, tracked []cluster.Incident) *cluster.Incident {
	present := map[string]bool{}
	for i := range s.problems {
		p := &s.problems[i]
		present[p.ID] = true

		isCertain := !p.Transient && !p.Early && !p.Expected
		switch {
		case p.Cause != "":
			delete(o, p.ID)
		case isCertain && p.interrupts() && !p.Notice:
			o.update(p, s)
		}
	}

	for _, in := range tracked {
		if in.Ended.IsZero() {
			delete(o, in.Problem)
		}
	}

	var longest *cluster.Incident
	for _, id := range slices.Sorted(maps.Keys(o)) {
		if present[id] {
			continue
		}
		ended := o[id]
		delete(o, id)
		if !ended.confirmed {
			continue
		}
		if longest == nil || ended.incident.Since.Before(&longest.Since) {
			longest = &ended.incident
		}
	}

	if longest != nil {
		longest.Ended = metav1.NewTime(s.wall).Rfc3339Copy()
		markRecovered(longest, s.disruptedProjects(), s.wall)
	}
	return longest
}

func (o shortOutages) update(p *Problem, s sample) {
	since := s.wall
	known, seenBefore := o[p.ID]
	if seenBefore {
		since = known.incident.Since.Time
	}
	if !p.Since.IsZero() && p.Since.Before(since) {
		since = p.Since
	}
	o[p.ID] = shortOutage{incident: newIncident(p, since, s.wall), confirmed: seenBefore}
}
