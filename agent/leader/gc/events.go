package gc

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Events are kept for an hour, up to a total limit.
const (
	eventTTL  = time.Hour
	maxEvents = 2000
)

// trimEvents deletes Events older than eventTTL, and the oldest ones in excess of maxEvents.
func (g *Collector) trimEvents(ctx context.Context) error {
	rows := g.Store.List(object.KindEvent, "", "")
	type entry struct {
		row  *state.Row
		last time.Time
	}
	events := make([]entry, 0, len(rows))
	for _, row := range rows {
		e, err := object.Decode[corev1.Event](row)
		if err != nil {
			return err
		}
		last := e.LastTimestamp.Time
		if e.CreationTimestamp.After(last) {
			last = e.CreationTimestamp.Time
		}
		events = append(events, entry{row, last})
	}
	slices.SortStableFunc(events, func(a, b entry) int { return a.last.Compare(b.last) })
	cutoff := g.Now().Add(-eventTTL)
	var ops []*logv1.Op
	for i, e := range events {
		if e.last.After(cutoff) && len(events)-i <= maxEvents {
			break
		}
		ops = append(ops, object.Delete(e.row.Key, object.AnyVersion))
	}
	for chunk := range slices.Chunk(ops, 512) {
		if _, err := g.Consensus.Commit(ctx, &logv1.Txn{Ops: chunk}); err != nil {
			return err
		}
	}
	return nil
}
