package history

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/agent/observe/history/archive"
	"github.com/skein-dev/skein/internal/signals/notify"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	maxQueued   = 8 << 20 // bytes that wait for a neighbor
	maxBatch    = 1 << 20 // bytes per request
	sendTimeout = 2 * time.Second
	retryDelay  = time.Second
	// retryPeriod is how long a batch is retried. A batch that every neighbor refuses must not block
	// the later ones, or keep an idle agent busy.
	retryPeriod = time.Minute
	// avoidPeriod is how long other nodes are preferred to one that has failed.
	avoidPeriod = time.Minute
)

var errDisabled = errors.New("the log archive is disabled on this node")

// A replicator sends new blocks to the neighbor: the next node in order of names that accepts
// them.
type replicator struct {
	cfg    Config
	log    *slog.Logger
	wake   notify.Signal
	failed map[string]time.Time // last failure by node; used only by run

	mu     sync.Mutex
	queues map[string]*queue // by stream ID
	size   int               // bytes in all queues
}

type queue struct {
	blocks []*skeinv1.HistoryBlock
	size   int
}

func newReplicator(cfg Config, log *slog.Logger) *replicator {
	return &replicator{cfg: cfg, log: log, wake: notify.New(), failed: map[string]time.Time{}, queues: map[string]*queue{}}
}

// cost estimates the memory of a block and its share of a request.
func cost(b *skeinv1.HistoryBlock) int {
	return len(b.GetData()) + max(proto.Size(b.GetSource()), 1<<10)
}

// enqueue never blocks. If too much is queued, the busiest stream loses its oldest blocks.
func (r *replicator) enqueue(source *skeinv1.HistorySource, data archive.Block) {
	r.mu.Lock()
	defer r.mu.Unlock()
	id := archive.StreamID(source)
	b := &skeinv1.HistoryBlock{Source: source, Data: data}
	q := r.queues[id]
	if q == nil {
		q = &queue{}
		r.queues[id] = q
	}
	q.blocks = append(q.blocks, b)
	q.size += cost(b)
	r.size += cost(b)
	for r.size > maxQueued {
		r.popLocked(slices.MaxFunc(slices.Collect(maps.Keys(r.queues)), r.bySizeLocked))
	}
	r.wake.Notify()
}

func (r *replicator) bySizeLocked(a, b string) int { return r.queues[a].size - r.queues[b].size }

func (r *replicator) popLocked(id string) *skeinv1.HistoryBlock {
	q := r.queues[id]
	b := q.blocks[0]
	q.blocks[0] = nil
	q.blocks = q.blocks[1:]
	q.size -= cost(b)
	r.size -= cost(b)
	if len(q.blocks) == 0 {
		delete(r.queues, id)
	}
	return b
}

// take removes the next batch. Quiet streams go first, so that a flood does not delay them.
func (r *replicator) take() (batch []*skeinv1.HistoryBlock) {
	r.mu.Lock()
	defer r.mu.Unlock()
	size := 0
	for _, id := range slices.SortedFunc(maps.Keys(r.queues), r.bySizeLocked) {
		for r.queues[id] != nil && size < maxBatch {
			b := r.popLocked(id)
			batch = append(batch, b)
			size += cost(b)
		}
	}
	return batch
}

func (r *replicator) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.wake:
		}
		for batch := r.take(); len(batch) > 0; batch = r.take() {
			for start := time.Now(); !r.send(ctx, batch) && time.Since(start) < retryPeriod; {
				if !sleep(ctx, retryDelay) {
					return
				}
			}
		}
	}
}

// send reports whether the batch is done: a neighbor has stored it, or there is no other node.
func (r *replicator) send(ctx context.Context, batch []*skeinv1.HistoryBlock) bool {
	maps.DeleteFunc(r.failed, func(_ string, at time.Time) bool { return time.Since(at) > avoidPeriod })
	nodes := r.neighbors()
	for _, node := range nodes[:min(len(nodes), 3)] {
		call, cancel := context.WithTimeout(ctx, sendTimeout)
		err := r.cfg.Send(call, node, &skeinv1.AppendHistoryRequest{Blocks: batch})
		cancel()
		if err == nil {
			delete(r.failed, node)
			return true
		}
		if ctx.Err() != nil {
			return false
		}
		if r.failed[node].IsZero() {
			r.log.Info("cannot replicate logs", "to", node, "err", err)
		}
		r.failed[node] = time.Now()
	}
	return len(nodes) == 0
}

// neighbors returns the other nodes in order of preference.
func (r *replicator) neighbors() []string {
	nodes := slices.DeleteFunc(r.cfg.Alive(), func(name string) bool { return name == r.cfg.Name })
	slices.Sort(nodes)
	next, _ := slices.BinarySearch(nodes, r.cfg.Name)
	nodes = slices.Concat(nodes[next:], nodes[:next])
	if len(r.failed) > 0 {
		slices.SortStableFunc(nodes, func(a, b string) int { return cmp.Compare(r.failed[a].Unix(), r.failed[b].Unix()) })
	}
	return nodes
}
