package consensus

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/skein-dev/skein/consensus/consensustest/history"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const (
	simKeys     = 5
	simWriters  = 4
	simReplicas = 2
)

// simClients write, read and follow objects.
type simClients struct {
	sim      *simulation
	ctx      context.Context
	stop     context.CancelFunc
	replicas []*simReplica
}

// simReplica is a persistent Replica that is restarted from time to time.
type simReplica struct {
	sim    *simulation
	name   string
	random *rand.Rand

	mu      sync.Mutex
	replica *Replica
}

// startClients starts the clients, which run until they are stopped.
func (s *simulation) startClients() *simClients {
	ctx, stop := context.WithCancel(context.Background())
	u := &simClients{sim: s, ctx: ctx, stop: stop}
	for i := range simWriters {
		s.wg.Go(func() { u.work(i + 1) })
	}
	for i := range simReplicas {
		c := &simReplica{sim: s, name: fmt.Sprint("copy", i), random: rand.New(rand.NewPCG(s.seed, uint64(10+i)))}
		u.replicas = append(u.replicas, c)
		s.wg.Go(func() { c.run(ctx) })
	}
	return u
}

// work runs one client. Its writes are either unconditional or conditional on the version that it
// last read or wrote.
func (u *simClients) work(client int) {
	random := rand.New(rand.NewPCG(u.sim.seed, uint64(1000+client)))
	known := map[string]simKnown{}
	for n := 0; u.ctx.Err() == nil; n++ {
		time.Sleep(time.Duration(20+random.IntN(80)) * time.Millisecond)
		target := u.sim.leader()
		if random.IntN(10) == 0 || target == nil { // sometimes use a node that may not be the leader
			target = u.sim.nodes[random.IntN(len(u.sim.nodes))].alive()
		}
		if target == nil {
			continue
		}
		key := fmt.Sprint("k", random.IntN(simKeys))
		k, ok := known[key]
		delete(known, key)
		switch op := random.IntN(10); {
		case op < 3 || op < 7 && !ok:
			if row, ok := u.read(client, target, key); ok {
				known[key] = row
			}
		case op < 9:
			value := fmt.Sprintf("c%d-%d", client, n)
			in := history.Request{Key: key, Kind: history.Write, Value: value}
			expect := int64(-1)
			if ok && op < 7 {
				in.Conditional = true
				in.Expect = k.value
				expect = int64(k.version)
			}
			if index := u.write(client, target, in, put(key, value, expect)); index > 0 {
				known[key] = simKnown{value, index}
			}
		default:
			del := &logv1.Op{Key: pod(key).Proto(), Change: &logv1.Op_Delete{Delete: true}}
			u.write(client, target, history.Request{Key: key, Kind: history.Delete}, &logv1.Txn{Ops: []*logv1.Op{del}})
		}
	}
}

type simKnown struct {
	value   string
	version uint64
}

// read performs a linearizable read on the given node.
func (u *simClients) read(client int, target *simProcess, key string) (simKnown, bool) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	h := &u.sim.history
	start := h.Begin()
	if target == nil {
		return simKnown{}, false
	}
	index, err := target.ReadIndex(ctx)
	if err != nil || target.Store().Wait(ctx, index) != nil || target.dead.Load() {
		return simKnown{}, false
	}
	got := simKnown{value: history.Absent}
	if row, ok := target.Store().Get(pod(key)); ok {
		got = simKnown{string(row.Body), row.Version}
	}
	u.sim.counts.reads.Add(1)
	h.End(client, start, history.Request{Key: key, Kind: history.Read}, history.Response{Value: got.value})
	return got, true
}

// write returns the index of the write if it was acknowledged, and 0 otherwise.
func (u *simClients) write(client int, target *simProcess, in history.Request, txn *logv1.Txn) uint64 {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	h := &u.sim.history
	n := &u.sim.counts
	start := h.Begin()
	index, err := target.Commit(ctx, txn)
	var conflict *state.ConflictError
	switch {
	case target.dead.Load() || errors.Is(err, ErrUncertain): // a dead process cannot respond
		n.unknown.Add(1)
		h.End(client, start, in, history.Response{Outcome: history.Unknown})
		return 0
	case err == nil:
		n.done.Add(1)
		h.End(client, start, in, history.Response{})
		return index
	case errors.As(err, &conflict):
		n.rejected.Add(1)
		h.End(client, start, in, history.Response{Outcome: history.Rejected})
	}
	return 0 // other errors mean that nothing was proposed
}

// run runs the replica until ctx is done, restarting it at random intervals.
func (c *simReplica) run(ctx context.Context) {
	for ctx.Err() == nil {
		proc, stop := context.WithTimeout(ctx, time.Duration(2+c.random.IntN(20))*time.Second)
		r := NewReplica(ReplicaConfig{
			Path: c.sim.nodes[0].path(c.name), Selectors: []state.Selector{{Kind: "Pod"}}, Source: c.source,
			Store: state.New(state.Checked(func(problem string) { c.sim.fail("%s: %s", c.name, problem) })),
		})
		c.mu.Lock()
		c.replica = r
		c.mu.Unlock()
		if err := r.Run(proc); err != nil {
			c.sim.fail("%s exited: %v", c.name, err)
		}
		stop()
	}
}

// source picks a random node and fails if it is not running.
func (c *simReplica) source(context.Context) (Source, error) {
	l := c.sim.nodes[c.random.IntN(len(c.sim.nodes))].alive()
	if l == nil {
		return nil, errors.New("node is not running")
	}
	return checkedSource{l, c}, nil
}

// checkedSource is a node's store as a Source. It verifies every batch.
type checkedSource struct {
	proc   *simProcess
	client *simReplica
}

func (j checkedSource) Follow(ctx context.Context, since uint64, epoch string, selectors []state.Selector) iter.Seq2[state.Batch, error] {
	return func(yield func(state.Batch, error) bool) {
		s := j.client.sim
		ctx, stop := context.WithCancel(ctx)
		defer stop()
		go func() { // end the stream when the process exits
			select {
			case <-j.proc.done:
				stop()
			case <-ctx.Done():
			}
		}()
		stream := history.NewStream(j.client.name+" from "+j.proc.owner.name, nil)
		j.client.mu.Lock()
		store := j.client.replica.Store()
		j.client.mu.Unlock()
		stream.Begin(store.List(state.AllKinds, "", ""), since, epoch, s.agreed)
		for b, err := range state.Whole(j.proc.Store().Follow(ctx, since, epoch, selectors)) {
			if j.proc.dead.Load() {
				return
			}
			if err == nil {
				if b.Reset {
					s.counts.resets.Add(1)
				}
				if err := stream.Observe(b); err != nil {
					s.fail("%v", err)
				}
			}
			if !yield(b, err) {
				return
			}
		}
	}
}

// checkReplicas verifies that the replicas converge on the leader's state.
func (u *simClients) checkReplicas(leader *simProcess, want []*state.Row) {
	for _, c := range u.replicas {
		ctx, stop := context.WithCancel(context.Background())
		r := NewReplica(ReplicaConfig{
			Path: u.sim.nodes[0].path(c.name), Selectors: []state.Selector{{Kind: "Pod"}},
			Source: func(context.Context) (Source, error) { return checkedSource{leader, c}, nil },
		})
		c.mu.Lock()
		c.replica = r
		c.mu.Unlock()
		done := make(chan error, 1)
		go func() { done <- r.Run(ctx) }()
		index := leader.Store().Index()
		u.sim.within(time.Minute, c.name+" to catch up", func() bool { return r.Store().Index() >= index })
		final := history.NewStream(c.name, nil)
		final.Begin(r.Store().List(state.AllKinds, "", ""), index, "", nil)
		if err := final.Equal(want); err != nil {
			u.sim.fail("%v", err)
		}
		stop()
		<-done
	}
}
