package notify

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/internal/delivery"
	"github.com/skein-dev/skein/agent/object/cluster"
)

const (
	// gatherTime replaces a longer delay of the target for a problem that has caused a notice.
	gatherTime = time.Minute
	// maxHold is the age at which a notice no longer waits for its cause.
	maxHold = 3 * time.Minute

	// maxBundleText limits the summaries in one message, so that no chat service cuts one off.
	maxBundleText = 1300
	// maxBundledNotices and maxImpacts bound the size of a stored incident.
	maxBundledNotices = 30
	maxImpacts        = 30
)

// unreported holds the problems of a sample that may be reported and have no incident yet.
type unreported []*Problem

// noticesOf returns the notices that a problem has caused.
func (u unreported) noticesOf(id string) (notices []*Problem) {
	for _, p := range u {
		if p.Notice && id != "" && p.Cause == id {
			notices = append(notices, p)
		}
	}
	return notices
}

// isDue reports whether p begins an incident now.
func (t *tracker) isDue(p *Problem, u unreported, now time.Time) bool {
	switch {
	case p.Early:
		return false
	case p.Notice && p.Cause != "":
		waitsForCause := slices.ContainsFunc(u, func(other *Problem) bool { return other.ID == p.Cause })
		waitsForOthers := slices.ContainsFunc(u.noticesOf(p.Cause), func(other *Problem) bool { return other.Early })
		waits := waitsForCause || waitsForOthers
		return !waits || now.Sub(p.Since) >= maxHold
	case p.Notice, p.Final:
		return true
	}

	lasted := t.history[p.ID].lasted
	if lasted >= t.after {
		return true
	}
	return lasted >= gatherTime && len(u.noticesOf(p.ID)) > 0
}

// partsOf returns the problems that the first message about p reports too, whether or not they are due.
// Those that do not fit get another message.
func (u unreported) partsOf(p *Problem) (parts []*Problem) {
	room := maxBundleText - len(p.Summary) - len(p.Advice)
	for _, other := range u {
		related := other != p && p.Group != "" && other.Group == p.Group
		if related && len(other.asPartOf(p)) <= room {
			room -= len(other.asPartOf(p))
			parts = append(parts, other)
		}
	}

	notices := u.noticesOf(p.ID)
	if p.Notice {
		notices = slices.DeleteFunc(u.noticesOf(p.Cause), func(other *Problem) bool { return other == p })
	}
	return append(parts, notices[:min(len(notices), maxBundledNotices)]...)
}

// asPartOf returns the line for p in the message about another problem.
func (p *Problem) asPartOf(main *Problem) string {
	text := delivery.Line(p.Summary, maxSummary)
	if p.Notice || p.Remedy == "" || p.Remedy == main.Remedy || strings.Contains(text, p.Remedy) {
		return text
	}
	return text + ` (run "` + p.Remedy + `")`
}

// relatedLines lists the parts of p's message and their effects. A chat may cut off the end, so the
// notices come last: they need no action, and the impacts mention them.
func relatedLines(p *Problem, parts []*Problem, effectsOf map[string][]string) (lines []string) {
	var notices []string
	effects := effectsOf[p.ID]
	for _, part := range parts {
		if part.Notice {
			notices = append(notices, part.asPartOf(p))
		} else {
			lines = append(lines, part.asPartOf(p))
		}
		effects = slices.Concat(effects, effectsOf[part.ID])
	}

	for _, text := range effects[:min(len(effects), maxEffects)] {
		lines = append(lines, delivery.Line(text, maxLine))
	}
	if more := len(effects) - maxEffects; more > 0 {
		lines = append(lines, fmt.Sprintf(`and %d more (see "skein status")`, more))
	}
	return append(lines, notices...)
}

// addPart records that the incident main has reported p. The entry is a notice that has been sent, so
// that no leader, of any version, sends a message for it.
func (t *tracker) addPart(main *cluster.Incident, p *Problem) {
	part := cluster.Incident{ID: main.ID, Problem: p.ID, Namespace: p.Namespace, Since: main.Since, Notice: true, Sent: true}
	if !p.Notice { // a notice is never reported again
		part.PartOf = main.ID
	}
	t.incidents = append(t.incidents, part)
}

// releaseParts forgets the parts of the incidents that have ended. A problem that remains then begins
// an incident of its own.
func (t *tracker) releaseParts() {
	open := map[string]bool{}
	for _, in := range t.incidents {
		if !in.Notice && in.Ended.IsZero() {
			open[in.ID] = true
		}
	}
	t.incidents = slices.DeleteFunc(t.incidents, func(in cluster.Incident) bool { return in.PartOf != "" && !open[in.PartOf] })
}

// followImpacts records when the projects of a reported incident recover.
func (t *tracker) followImpacts(s sample) {
	down := s.disruptedProjects()
	for i := range t.incidents {
		if in := &t.incidents[i]; in.Sent { // its first message must still describe the outage
			markRecovered(in, down, s.wall)
		}
	}
}

func (s sample) disruptedProjects() map[string]bool {
	down := map[string]bool{}
	for _, p := range s.problems {
		if p.Outage && !p.Early {
			down[p.Namespace] = true
		}
	}
	return down
}

// markRecovered ends the impacts on the projects that are not down.
func markRecovered(in *cluster.Incident, down map[string]bool, now time.Time) {
	in.Impacts = slices.Clone(in.Impacts) // the sender may be reading them
	for i := range in.Impacts {
		impact := &in.Impacts[i]
		if impact.Ongoing && !down[impact.Project] {
			impact.Ongoing = false
			impact.Text = "project " + impact.Project + " recovered after about " + now.Sub(in.Since.Time).Round(sampleInterval).String()
		}
	}
}

// projectsOf returns the impacts for the next message of an incident.
func projectsOf(in *cluster.Incident) (projects []delivery.Project) {
	for _, impact := range in.Impacts {
		// A problem that outlasts the incident gets a message of its own.
		if !in.Sent || !impact.Ongoing {
			projects = append(projects, delivery.Project{Name: impact.Project, Summary: impact.Text, Ongoing: impact.Ongoing})
		}
	}
	return projects
}
