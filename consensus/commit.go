package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/signals/notify"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// MaxTxnBytes is the maximum encoded size of a transaction.
const MaxTxnBytes = 4 << 20

const (
	maxEntryTxns = 64        // transactions per entry
	maxEntryData = 256 << 10 // bytes per entry; a single transaction may exceed it
	maxInFlight  = 2         // entries proposed but not yet applied
)

// Commit proposes txn, waits until it is applied locally, and returns the index of its entry.
// Concurrent transactions share an entry, which becomes visible atomically, but each one succeeds
// or fails independently. The caller may reuse txn once Commit returns.
//
// The error is a *state.ConflictError if a precondition failed. It wraps ErrNotLeader or ErrInvalid
// if txn was never proposed, and ErrUncertain if txn was proposed and the outcome is unknown. If a
// stalled disk causes this node to lose leadership, Commit returns without waiting for the disk.
func (n *Node) Commit(ctx context.Context, txn *logv1.Txn) (uint64, error) {
	p, err := newProposal(txn)
	if err != nil {
		return 0, err
	}
	if err := n.reserved.Await(ctx, txn); err != nil {
		return 0, err
	}
	term := n.leadership.Load()
	if term == nil || !n.IsLeader() || !n.queue.add(p) {
		return 0, ErrNotLeader
	}
	lost := term.lost
	for {
		select {
		case a := <-p.result:
			return a.index, a.err
		case <-ctx.Done():
			if n.queue.remove(p) {
				return 0, context.Cause(ctx)
			}
			return 0, fmt.Errorf("%w: %w", ErrUncertain, context.Cause(ctx))
		case <-lost:
			lost = nil
			if !n.writes.isStalled() {
				continue // raft will resolve the proposal
			}
			if n.queue.remove(p) {
				return 0, ErrNotLeader
			}
			return 0, fmt.Errorf("%w: the disk is not accepting writes", ErrUncertain)
		}
	}
}

// proposal is a transaction waiting to be committed.
type proposal struct {
	data   []byte            // the marshaled Txn
	writes []state.Key       // keys that it puts or deletes
	result chan commitResult // capacity 1
}

type commitResult struct {
	index uint64
	err   error
}

// newProposal validates and marshals txn. Validation matters because an entry that cannot be
// applied stops every replica.
func newProposal(txn *logv1.Txn) (*proposal, error) {
	p := &proposal{result: make(chan commitResult, 1)}
	for i, op := range txn.GetOps() {
		key := state.KeyOf(op.GetKey())
		if key.Kind == "" || key.Kind == state.AllKinds || key.Name == "" {
			return nil, fmt.Errorf("%w: operation %d has no key", ErrInvalid, i)
		}
		switch {
		case op.GetCheck():
		case op.GetPut() != nil, op.GetDelete():
			p.writes = append(p.writes, key)
		default:
			return nil, fmt.Errorf("%w: operation %d on %s is not a put, delete or check", ErrInvalid, i, key)
		}
	}
	data, err := proto.Marshal(txn)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	if len(data) > MaxTxnBytes {
		return nil, fmt.Errorf("%w: %d bytes exceeds the limit of %d", ErrInvalid, len(data), MaxTxnBytes)
	}
	p.data = data
	return p, nil
}

// queue holds proposals that have not been batched into an entry yet.
type queue struct {
	mu      *sync.Mutex
	waiting []*proposal
	closed  bool
	added   notify.Signal // signaled when a proposal is added
}

func newQueue() queue {
	return queue{mu: new(sync.Mutex), added: notify.New()}
}

func (q *queue) add(p *proposal) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return false
	}
	q.waiting = append(q.waiting, p)
	q.added.Notify()
	return true
}

// remove withdraws p. It returns false if p is already part of an entry.
func (q *queue) remove(p *proposal) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.Index(q.waiting, p)
	if i < 0 {
		return false
	}
	q.waiting = slices.Delete(q.waiting, i, i+1)
	return true
}

// close fails all queued proposals and rejects new ones.
func (q *queue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	for _, p := range q.waiting {
		p.result <- commitResult{err: ErrNotLeader}
	}
	q.waiting = nil
}

// take removes and returns the proposals for the next entry. No two of them write the same key: all
// rows written by an entry get the same version, so the two writes would be indistinguishable.
func (q *queue) take() []*proposal {
	q.mu.Lock()
	defer q.mu.Unlock()
	written := make(map[state.Key]struct{})
	count := 0
	size := 0
	for _, p := range q.waiting {
		size += len(p.data)
		if count == maxEntryTxns || count > 0 && size > maxEntryData {
			break
		}
		if slices.ContainsFunc(p.writes, func(k state.Key) bool { _, ok := written[k]; return ok }) {
			break
		}
		for _, key := range p.writes {
			written[key] = struct{}{}
		}
		count++
	}
	batch := slices.Clone(q.waiting[:count])
	clear(q.waiting[:count])
	q.waiting = q.waiting[count:]
	if len(q.waiting) == 0 {
		q.waiting = nil
	}
	return batch
}

// propose batches queued proposals into entries until ctx is done. Proposals accumulate while
// maxInFlight entries are outstanding, so batches grow as the disk gets busier.
func (n *Node) propose(ctx context.Context, r *raft.Raft) {
	codec := newCodec()
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.queue.added:
		}
		for {
			select {
			case <-ctx.Done():
				return
			case n.inFlight <- struct{}{}:
			}
			batch := n.queue.take()
			if len(batch) == 0 {
				<-n.inFlight
				break
			}
			free := func() { <-n.inFlight }
			if !n.proposeBatch(r, batch, codec.encode(txnEntry(batch)), free) {
				free()
			}
		}
	}
}

// pauseProposals waits until all proposed entries are applied, and queues new proposals until the
// caller calls resume. It must not be called concurrently.
func (n *Node) pauseProposals(ctx context.Context) (resume func(), _ error) {
	held := 0
	resume = sync.OnceFunc(func() {
		for range held {
			<-n.inFlight
		}
	})

	for ; held < maxInFlight; held++ {
		select {
		case n.inFlight <- struct{}{}:
		case <-ctx.Done():
			resume()
			return nil, context.Cause(ctx)
		}
	}
	return resume, nil
}

// proposeBatch submits batch to raft and reports whether it did so. If it returns true, it calls
// done after the results have been delivered.
func (n *Node) proposeBatch(r *raft.Raft, batch []*proposal, data []byte, done func()) bool {
	if !n.beginCall() {
		for _, p := range batch {
			p.result <- commitResult{err: ErrNotLeader}
		}
		return false
	}
	future := r.Apply(data, 0)
	go func() {
		defer n.calls.Done()
		defer done()
		deliver(batch, future)
	}()
	return true
}

// deliver sends each proposal its result.
func deliver(batch []*proposal, future raft.ApplyFuture) {
	if err := future.Error(); err != nil {
		for _, p := range batch {
			p.result <- commitResult{err: commitError(err)}
		}
		return
	}
	errs := future.Response().([]error)
	for i, p := range batch {
		a := commitResult{index: future.Index(), err: errs[i]}
		if a.err != nil {
			a.index = 0
		}
		p.result <- a
	}
}

// commitError maps a raft error to ErrNotLeader if the entry was never proposed, and to
// ErrUncertain otherwise.
func commitError(err error) error {
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return ErrNotLeader
	default:
		return fmt.Errorf("%w: %w", ErrUncertain, err)
	}
}

// txnEntry returns a marshaled log.v1.Entry built from the already marshaled transactions in batch.
func txnEntry(batch []*proposal) []byte {
	size := 0
	for _, p := range batch {
		size += protowire.SizeTag(1) + protowire.SizeBytes(len(p.data))
	}
	data := make([]byte, 0, size)
	for _, p := range batch {
		data = protowire.AppendTag(data, 1, protowire.BytesType)
		data = protowire.AppendBytes(data, p.data)
	}
	return data
}

// storeIDEntry returns a marshaled entry that sets a new store ID.
func storeIDEntry(epoch string) []byte {
	return protowire.AppendString(protowire.AppendTag(nil, 2, protowire.BytesType), epoch)
}
