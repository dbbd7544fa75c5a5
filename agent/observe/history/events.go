package history

import (
	"context"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/observe/history/archive"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// maxEventBytes keeps a block below the size that an archive accepts. Only clients create Events of
// this size.
const maxEventBytes = 256 << 10

// archiveEvents stores each new version of an Event. A restarted agent stores the current Events
// again, and queries keep only the newest version of each.
func (h *History) archiveEvents(ctx context.Context) {
	mirror := h.cfg.Store.Mirror(state.Selector{Kind: object.KindEvent})
	defer mirror.Close()
	emit := func(source *skeinv1.HistorySource, b archive.Block) {
		if h.cfg.IsLeader() { // it may be the only voter
			h.replicator.enqueue(source, b)
		}
		h.store(source, b)
	}
	for {
		_, rows := mirror.Update()
		writers := map[string]*writer{}
		for _, row := range rows {
			if len(row.Body) > maxEventBytes {
				continue
			}
			w := writers[row.Key.Namespace]
			if w == nil {
				w = &writer{source: &skeinv1.HistorySource{Node: h.cfg.Name, Namespace: row.Key.Namespace, Events: true}, emit: emit}
				w.last, _ = h.archive.Last(w.source) // storing the block reports the error
				writers[row.Key.Namespace] = w
			}
			w.write(archive.Line{Time: h.cfg.Now().UnixNano(), Text: row.Body})
		}
		for _, w := range writers {
			w.flush()
		}
		if !sleep(ctx, interval) {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-mirror.C():
		}
	}
}
