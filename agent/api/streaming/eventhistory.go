package streaming

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// One call returns the newest Events within these limits.
const (
	maxArchivedEvents     = 5000
	maxArchivedEventBytes = 16 << 20
)

// An eventSet holds the newest version of each Event.
type eventSet struct {
	events    map[string]datedEvent // by namespace and UID
	size      int
	truncated bool
}

type datedEvent struct {
	row   *state.Row
	last  time.Time
	count int32
}

func (e *eventSet) add(d datedEvent) {
	id := d.row.Key.Namespace + "/" + d.row.UID
	old, ok := e.events[id]
	if ok && cmp.Or(d.last.Compare(old.last), cmp.Compare(d.count, old.count)) < 0 {
		return
	}
	if ok {
		e.size -= len(old.row.Body)
	}
	e.events[id] = d
	e.size += len(d.row.Body)
	if len(e.events) > 2*maxArchivedEvents || e.size > 2*maxArchivedEventBytes {
		e.trim()
	}
}

// trim drops the oldest Events that exceed the limits, and returns the others, oldest first.
func (e *eventSet) trim() (rows []*state.Row) {
	for _, id := range slices.SortedFunc(maps.Keys(e.events), func(a, b string) int {
		return cmp.Or(e.events[a].last.Compare(e.events[b].last), e.events[a].row.Key.Compare(e.events[b].row.Key))
	}) {
		row := e.events[id].row
		if len(e.events) <= maxArchivedEvents && e.size <= maxArchivedEventBytes {
			rows = append(rows, row)
			continue
		}
		e.size -= len(row.Body)
		e.truncated = true
		delete(e.events, id)
	}
	return rows
}

// EventsSince returns the current and archived Events that match and were last seen at most ageMs
// milliseconds ago. An empty namespace selects all. The caller must have authorized the client.
func (s *Server) EventsSince(ctx context.Context, namespace string, ageMs int64, current []*state.Row, match func(*state.Row) bool) (rows []*state.Row, note string, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	now := s.Cfg.Now().UnixMilli()
	since := time.UnixMilli(now - min(ageMs, now)).Truncate(time.Second) // the resolution of Events
	// The last Events of a deleted namespace can have the same second as its successor, so that
	// second is excluded.
	created := s.historyStart(ctx, namespace, authz.Action("list", "", "events"))
	set := &eventSet{events: map[string]datedEvent{}}
	order := newTimeline(false)
	nodes := s.readArchives(ctx, &skeinv1.ReadHistoryRequest{Namespace: namespace, Events: true, SinceUnixNano: since.UnixNano()}, order)
	order.close()
	order.run(ctx, false, func(line *skeinv1.LogsResponse) error {
		var e corev1.Event
		if json.Unmarshal(line.GetLine(), &e) != nil || e.CreationTimestamp.Unix() <= created || core.LastSeen(&e).Before(since) {
			return nil //nolint:nilerr // one damaged Event does not hide the others
		}
		row := &state.Row{Key: state.Key{Kind: object.KindEvent, Namespace: e.Namespace, Name: e.Name}, UID: string(e.UID), Body: line.GetLine()}
		if match(row) {
			row.Body = slices.Clone(row.Body) // do not retain the buffer around it
			set.add(datedEvent{row, core.LastSeen(&e), e.Count})
		}
		return nil
	})
	if err := ctx.Err(); err != nil {
		return nil, "", err
	}
	for _, row := range current {
		e, err := object.Decode[corev1.Event](row)
		if err != nil {
			return nil, "", fmt.Errorf("read event %s: %w", row.Key.Name, err)
		}
		if !core.LastSeen(e).Before(since) {
			set.add(datedEvent{row, core.LastSeen(e), e.Count})
		}
	}

	rows = set.trim()
	if set.truncated {
		return rows, "showing only the newest " + strconv.Itoa(len(rows)) + " Events; narrow the selection with --for, --types or -n", nil
	}
	return rows, nodes.notice(), nil
}
