package gc

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Events are kept for an hour, up to a total limit.
const (
	eventTTL  = time.Hour
	maxEvents = 2000
)

// An agedEvent is the row of an Event and the time of its last occurrence.
type agedEvent struct {
	row  *state.Row
	last time.Time
}

// trimEvents deletes Events older than eventTTL, and those in excess of maxEvents.
func (g *Collector) trimEvents(ctx context.Context) error {
	var expired []agedEvent
	byWriter := map[string][]agedEvent{}
	now := g.Now()
	for _, row := range g.Store.List(object.KindEvent, "", "") {
		e, err := object.Decode[corev1.Event](row)
		if err != nil {
			return err
		}
		last := core.LastSeen(e)
		if e.CreationTimestamp.After(last) || last.After(now.Add(eventTTL)) { // a client chooses its timestamps
			last = e.CreationTimestamp.Time
		}
		if now.Sub(last) >= eventTTL {
			expired = append(expired, agedEvent{row, last})
			continue
		}
		writer := "" // the cluster's own Events have no field manager
		if len(e.ManagedFields) > 0 {
			writer = e.ManagedFields[0].Manager
		}
		byWriter[writer] = append(byWriter[writer], agedEvent{row, last})
	}
	var ops []*logv1.Op
	for _, e := range append(expired, excessEvents(byWriter)...) {
		ops = append(ops, object.Delete(e.row.Key, object.AnyVersion)) //nolint:forbidigo // Events expire even if they have finalizers
	}
	for chunk := range slices.Chunk(ops, 512) {
		if _, err := g.Consensus.Commit(ctx, &logv1.Txn{Ops: chunk}); err != nil {
			return err
		}
	}
	return nil
}

// excessEvents returns the Events to delete so that maxEvents remain. It takes the oldest Events of
// the busiest writers, so that one writer cannot displace the Events of all others.
func excessEvents(byWriter map[string][]agedEvent) []agedEvent {
	writers := slices.SortedFunc(maps.Keys(byWriter), func(a, b string) int {
		return cmp.Or(len(byWriter[a])-len(byWriter[b]), cmp.Compare(a, b))
	})
	var out []agedEvent
	room := maxEvents
	for i, writer := range writers {
		events := byWriter[writer]
		keep := min(len(events), room/(len(writers)-i))
		room -= keep
		slices.SortStableFunc(events, func(a, b agedEvent) int { return a.last.Compare(b.last) })
		out = append(out, events[:len(events)-keep]...)
	}
	return out
}
