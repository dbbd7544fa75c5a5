package notify

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/internal/delivery"
	"github.com/skein-dev/skein/agent/object/cluster"
)

const (
	// settleTime is how long a problem must be absent before it counts as ended.
	settleTime = time.Minute
	// confirmTime is how long a new leader must see a problem itself, however old the problem is.
	// Nodes and Pods may still be recovering from the failure that caused the election.
	confirmTime = 2 * sampleInterval
	// flapWindow is the longest absence after which a returning problem counts as flapping.
	flapWindow = 10 * time.Minute
	// maxQueued is how long the messages of an ended incident are retried.
	maxQueued = 24 * time.Hour

	// Further problems share one incident. The first limit keeps a namespace from using up the
	// second, which bounds the size of the stored target.
	maxPerNamespace = 10
	maxIncidents    = 100
	maxEffects      = 8
	maxLine         = 500
	maxSummary      = 1000
	maxLogLines     = 10
	maxLogLine      = 200
)

// A tracker turns samples of problems into the incidents of one target.
type tracker struct {
	after     time.Duration
	incidents []cluster.Incident
	history   map[string]*history // by problem ID
	sampled   time.Time
}

// history is what a tracker remembers about a problem. It does not survive a change of leader,
// which resumes the waiting period only of a problem whose start is known.
type history struct {
	since    time.Time     // wall clock
	ended    time.Time     // wall clock; zero while the problem is present
	lastSeen time.Time     // monotonic
	lasted   time.Duration // total over the samples in which the problem was a root cause
	counting bool          // the problem was a root cause in the last sample
	settle   time.Duration // longer than settleTime for a flapping problem
}

// A sample holds the problems at one time.
type sample struct {
	problems  []Problem
	silences  []*cluster.NotificationSilence
	now, wall time.Time // monotonic and wall clock
}

func (t *tracker) observe(s sample) {
	if t.history == nil {
		t.history = map[string]*history{}
		for _, in := range t.incidents {
			t.history[in.Problem] = &history{since: in.Since.Time, lastSeen: s.now, settle: settleTime}
		}
	}
	t.endEarlierOccurrences(s)

	open := map[string]bool{}
	perNamespace := map[string]int{}
	total := 0
	for _, in := range t.incidents {
		open[in.Problem] = open[in.Problem] || in.Ended.IsZero()
		if !in.Notice || !in.Sent {
			perNamespace[in.Namespace]++
			total++
		}
	}
	effects := map[string][]string{}
	for _, p := range s.problems {
		if !p.Notice {
			effects[p.Cause] = append(effects[p.Cause], p.Summary)
		}
	}

	var overflow []Problem
	waiting := t.seeAll(s, open)
	for _, p := range slices.Clone(waiting) {
		if open[p.ID] || !t.isDue(p, waiting, s.wall) {
			continue
		}
		switch {
		case total >= maxIncidents && p.Namespace != "", total >= 2*maxIncidents:
			overflow = append(overflow, Problem{ID: "cluster:overflow", Summary: "the cluster has more problems than are reported individually"})
		case p.Namespace != "" && perNamespace[p.Namespace] >= maxPerNamespace:
			overflow = append(overflow, Problem{
				ID: "namespace/" + p.Namespace + ":overflow", Namespace: p.Namespace, Summary: "namespace " + p.Namespace + " has more problems than are reported individually",
			})
		default:
			perNamespace[p.Namespace]++
			total++
			parts := waiting.partsOf(p)
			t.open(p, t.history[p.ID].since, s, parts, effects)
			for _, reported := range append(parts, p) {
				open[reported.ID] = true
			}
			waiting = slices.DeleteFunc(waiting, func(other *Problem) bool { return open[other.ID] })
			continue
		}
		id := overflow[len(overflow)-1].ID
		effects[id] = append(effects[id], p.Summary)
	}
	for _, p := range overflow {
		p.Remedy = "skein status"
		if !open[p.ID] {
			t.open(&p, s.wall, s, nil, effects)
		}
		t.see(&p, s)
		open[p.ID] = true
	}
	t.followImpacts(s)
	t.expire(s)
	t.releaseParts()
	t.sampled = s.now
}

// endEarlierOccurrences ends the incidents whose Dated problem has begun again, however soon.
func (t *tracker) endEarlierOccurrences(s sample) {
	for _, p := range s.problems {
		if !p.Dated {
			continue
		}

		began := metav1.NewTime(p.Since).Rfc3339Copy()
		for i := range t.incidents {
			in := &t.incidents[i]
			isOpen := in.Problem == p.ID && !in.Notice && in.Ended.IsZero()
			if isOpen && began.After(in.Since.Time) {
				in.Ended = began
			}
		}
	}
}

// seeAll records the problems of a sample, and returns those that may be reported and are not open.
func (t *tracker) seeAll(s sample, open map[string]bool) (waiting unreported) {
	seen := map[string]bool{}
	for i := range s.problems {
		p := &s.problems[i]
		ignored := p.Expected && !open[p.ID]
		if ignored || seen[p.ID] {
			continue
		}
		seen[p.ID] = true

		if p.Notice || !p.Early { // a suspicion must not prolong an incident
			t.see(p, s)
		}
		root := p.Notice || p.Cause == ""
		silenced := slices.ContainsFunc(s.silences, func(x *cluster.NotificationSilence) bool { return x.Spec.Covers(p.Namespace, p.Object, s.wall) })
		if root && !p.Transient && !silenced && !open[p.ID] {
			waiting = append(waiting, p)
		}
	}
	return waiting
}

// see records that a problem is present.
func (t *tracker) see(p *Problem, s sample) *history {
	h := t.history[p.ID]
	if h == nil {
		h = &history{since: s.wall, settle: settleTime}
		t.history[p.ID] = h
		if p.Sustained && p.Cause == "" {
			h.lasted = s.wall.Sub(p.Since)
		} else if t.sampled.IsZero() && !p.Since.IsZero() && p.Cause == "" && !p.Transient {
			h.lasted = max(0, min(s.wall.Sub(p.Since), t.after-confirmTime))
		}
	} else if !h.ended.IsZero() {
		gap := s.now.Sub(h.lastSeen)
		if gap >= h.settle {
			h.since = s.wall
			h.lasted = 0
			if p.Sustained && p.Cause == "" {
				h.lasted = s.wall.Sub(p.Since)
			}
		}
		if gap <= flapWindow {
			h.settle = max(h.settle, gap*3/2)
		}
	}
	isEarlier := !p.Since.IsZero() && p.Since.Before(h.since)
	if isEarlier || p.Dated {
		h.since = p.Since
	}
	root := p.Cause == "" && !p.Transient
	if root && h.counting {
		h.lasted += s.now.Sub(t.sampled)
	}
	h.lastSeen = s.now
	h.ended = time.Time{}
	h.counting = root
	return h
}

func newIncident(p *Problem, since, now time.Time) cluster.Incident {
	in := cluster.Incident{
		ID: incidentID(p.ID, now.UnixNano()), Problem: p.ID, Namespace: p.Namespace, Object: p.Object,
		Summary: delivery.Line(p.Summary, maxSummary), Remedy: p.Remedy, Since: metav1.NewTime(since).Rfc3339Copy(), Notice: p.Notice,
	}
	if p.Advice != "" {
		in.Summary = delivery.Line(p.Summary, maxLine) + "; " + delivery.Line(p.Advice, maxLine)
	}
	if p.Headline != "" {
		in.Summary = p.Headline + "; " + in.Summary
	}
	for _, impact := range p.Impacts[:min(len(p.Impacts), maxImpacts)] {
		impact.Text = delivery.Line(impact.Text, maxLine)
		in.Impacts = append(in.Impacts, impact)
	}
	for _, line := range p.Log[max(0, len(p.Log)-maxLogLines):] {
		in.Log = append(in.Log, delivery.Line(line, maxLogLine))
	}
	return in
}

// open begins the incident of p and its parts. effectsOf has the summaries of each problem's effects.
func (t *tracker) open(p *Problem, since time.Time, s sample, parts []*Problem, effectsOf map[string][]string) {
	in := newIncident(p, since, s.wall)
	in.Effects = relatedLines(p, parts, effectsOf)

	t.incidents = append(t.incidents, in)
	for _, part := range parts {
		t.addPart(&in, part)
		if part.Early {
			t.see(part, s)
		}
	}
}

// expire ends the incidents whose problems have been absent for long enough.
func (t *tracker) expire(s sample) {
	for _, h := range t.history {
		if h.lastSeen.Before(s.now) && h.ended.IsZero() {
			h.ended = s.wall
			h.counting = false
		}
	}
	for i := range t.incidents {
		in := &t.incidents[i]
		if h := t.history[in.Problem]; in.Ended.IsZero() && s.now.Sub(h.lastSeen) >= h.settle {
			in.Ended = metav1.NewTime(h.ended).Rfc3339Copy()
		}
	}
	for id, h := range t.history {
		if s.now.Sub(h.lastSeen) > max(flapWindow, h.settle) {
			delete(t.history, id)
		}
	}
	t.incidents = slices.DeleteFunc(t.incidents, func(in cluster.Incident) bool {
		// A sent notice is kept while its event is sampled, so that a new leader does not repeat it.
		return !in.Ended.IsZero() && (in.Notice && in.Sent || s.wall.Sub(in.Ended.Time) > maxQueued)
	})
}

// acknowledge records that the target has accepted a message.
func (t *tracker) acknowledge(m *delivery.Message) {
	switch i := slices.IndexFunc(t.incidents, func(in cluster.Incident) bool { return in.ID == m.ID }); {
	case i < 0:
	case m.Status == delivery.Resolved:
		t.incidents = slices.Delete(t.incidents, i, i+1)
	default:
		t.incidents[i].Sent = true
		t.incidents[i].Effects = nil
		t.incidents[i].Log = nil
		if t.incidents[i].Notice {
			t.incidents[i].Summary = "" // the entry only prevents a repetition
		}
	}
}

func incidentID(problem string, occurrence any) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s\x00%v", problem, occurrence))
	return fmt.Sprintf("%x", sum[:6])
}

// dueMessages returns the next message of each incident that has one.
func dueMessages(incidents []cluster.Incident, label string) (due []*delivery.Message) {
	for _, in := range incidents {
		m := &delivery.Message{
			ID: in.ID, Status: delivery.Firing, Cluster: label, Problem: in.Problem, Namespace: in.Namespace, Object: in.Object,
			Summary: in.Summary, Effects: in.Effects, Log: in.Log, Projects: projectsOf(&in), Remedy: in.Remedy, Since: in.Since.UTC(),
		}
		switch {
		case in.Sent && (in.Ended.IsZero() || in.Notice):
			continue
		case in.Notice:
			m.Status = delivery.Notice
		case in.Sent:
			m.Status = delivery.Resolved
			m.Ended = in.Ended.UTC()
			m.Remedy = ""
		case in.Object != "" && in.Namespace != "":
			m.Silence = "skein notify silence " + in.Object + " -n " + in.Namespace + " --for 8h"
		case in.Object != "":
			m.Silence = "skein notify silence " + in.Object + " --for 8h"
		}
		due = append(due, m)
	}
	return due
}
