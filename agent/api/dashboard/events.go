package dashboard

import (
	"context"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	eventPageSize = 200
	// archiveMaxAge is how long a page reuses archived events, which are read from all nodes.
	archiveMaxAge = 30 * time.Second
)

type event struct {
	At                      time.Time
	Warning                 bool
	Reason, Object, Message string
	Namespace               string
	Similar                 int // earlier events that are folded into this one
}

func (e event) Link() string {
	kindName, name, _ := strings.Cut(e.Object, "/")
	return objectLink(kindName, e.Namespace, name)
}

// Scope returns the namespace of the event's object, or "" if that has none.
func (e event) Scope() string {
	kindName, _, _ := strings.Cut(e.Object, "/")
	if k, known := object.Lookup(kindName); known && !k.Namespaced {
		return ""
	}
	return e.Namespace
}

// An eventList holds the newest events that match a query, newest first.
type eventList struct {
	Events  []event
	Matches int
	Notices []string
	Mixed   bool // the events may be from different namespaces
}

type eventQuery struct {
	limit    int
	fold     bool                     // show only the newest of the normal events with one reason
	warnings bool                     // omit other events
	text     string                   // text that the event must contain
	about    func(object string) bool // nil matches all objects
}

func (q eventQuery) matches(e event) bool {
	return (e.Warning || !q.warnings) && (q.about == nil || q.about(e.Object)) &&
		(q.text == "" || strings.Contains(strings.ToLower(e.Reason+" "+e.Object+" "+e.Scope()+" "+e.Message), strings.ToLower(q.text)))
}

// events returns the current events in the namespaces of v.
func (s *server) events(ctx context.Context, v *view, q eventQuery) *eventList {
	return s.listEvents(ctx, s.scopes(ctx, v, object.KindEvent), 0).filter(q)
}

// listEvents returns the events in the given scopes. If since is not 0, it includes the archived
// events up to that age.
func (s *server) listEvents(ctx context.Context, scopes []string, since time.Duration) *eventList {
	all := &eventList{Mixed: len(scopes) > 1 || slices.Contains(scopes, "")}
	for _, ns := range scopes {
		resp, err := s.cluster.Get(ctx, &skeinv1.GetRequest{Kind: "events", Namespace: ns, AllNamespaces: ns == "", SinceMs: since.Milliseconds()})
		if err != nil {
			all.Notices = append(all.Notices, s.failure(ctx, err).Message)
		} else if note := resp.GetNote(); note != "" {
			all.Notices = append(all.Notices, note)
		}
		all.add(resp.GetTable())
	}
	return all
}

func (l *eventList) add(t *skeinv1.Table) {
	for _, row := range t.GetRows() {
		namespace, _, _ := strings.Cut(row.GetKey(), "/")
		l.Events = append(l.Events, event{
			At: timeCell(t, row, kind.ColumnLastSeen), Warning: cell(t, row, "TYPE") == corev1.EventTypeWarning,
			Reason: cell(t, row, "REASON"), Object: cell(t, row, "OBJECT"), Message: cell(t, row, "MESSAGE"), Namespace: namespace,
		})
	}
}

// filter returns the events of l that match q. It does not modify l.
func (l *eventList) filter(q eventQuery) *eventList {
	events := slices.DeleteFunc(slices.Clone(l.Events), func(e event) bool { return !q.matches(e) })
	slices.Reverse(events) // a table has the oldest first, and its times have no fractions
	slices.SortStableFunc(events, func(a, b event) int { return b.At.Compare(a.At) })
	if q.fold {
		events = foldSimilar(events)
	}
	return &eventList{Events: events[:min(len(events), q.limit)], Matches: len(events), Notices: l.Notices, Mixed: l.Mixed}
}

func foldSimilar(events []event) (folded []event) {
	first := map[string]int{} // by reason
	for _, e := range events {
		i, seen := first[e.Reason]
		switch {
		case e.Warning:
			folded = append(folded, e)
		case seen:
			folded[i].Similar++
		default:
			first[e.Reason] = len(folded)
			folded = append(folded, e)
		}
	}
	return folded
}

type eventsDetails struct {
	Events       *eventList // nil if the events are not known yet
	Filter, Type string
	Since        string
}

func (s *server) eventsPage(ctx context.Context, v *view) (any, error) {
	v.Title = "Events"
	d := &eventsDetails{Filter: v.query.Get("q"), Type: v.query.Get("type"), Since: v.query.Get("since")}
	q := eventQuery{limit: eventPageSize, warnings: d.Type == corev1.EventTypeWarning, text: d.Filter}
	since, err := parseSince(d.Since)
	if err != nil {
		return nil, err
	}
	if since == 0 {
		d.Events = s.events(ctx, v, q)
		return d, nil
	}
	scopes := s.scopes(ctx, v, object.KindEvent)
	if all := cached(v, "archive", archiveMaxAge, func() *eventList { return s.listEvents(ctx, scopes, since) }); all != nil {
		d.Events = all.filter(q)
	}
	return d, nil
}
