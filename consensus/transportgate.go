package consensus

import (
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

var errOffNetwork = errors.New("this node disconnected from the other voters because its log writes are stalled")

type preVoteTransport interface {
	raft.Transport
	raft.WithPreVote
}

// transportGate wraps a transport so that a node can isolate itself while its disk is stalled. It
// also records each follower's replication progress.
type transportGate struct {
	preVoteTransport
	isolated atomic.Bool
	// hold, if not nil, may delay or reject a request before it is sent.
	hold func(to raft.ServerID, req *raft.AppendEntriesRequest) error

	mu    sync.Mutex
	peers map[raft.ServerID]peer
	round uint64        // incremented by mark
	acked chan struct{} // closed when a follower responds
}

// peer is a follower's latest response.
type peer struct {
	lastIndex   uint64
	lastContact time.Time
	round       uint64 // round in which the last successful request was sent
}

func newTransportGate(t raft.Transport) (*transportGate, error) {
	inner, ok := t.(preVoteTransport)
	if !ok {
		return nil, errors.New("transport does not support pre-vote")
	}
	return &transportGate{preVoteTransport: inner, peers: make(map[raft.ServerID]peer), acked: make(chan struct{})}, nil
}

func (g *transportGate) open()        { g.isolated.Store(false) }
func (g *transportGate) close()       { g.isolated.Store(true) }
func (g *transportGate) closed() bool { return g.isolated.Load() }

func (g *transportGate) check() error {
	if g.closed() {
		return errOffNetwork
	}
	return nil
}

func (g *transportGate) checkAppend(to raft.ServerID, req *raft.AppendEntriesRequest) error {
	if g.hold != nil {
		if err := g.hold(to, req); err != nil {
			return err
		}
	}
	return g.check()
}

func (g *transportGate) peer(id raft.ServerID) (peer, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	p, ok := g.peers[id]
	return p, ok
}

// Close closes the underlying transport.
func (g *transportGate) Close() error {
	if c, ok := g.preVoteTransport.(raft.WithClose); ok {
		return c.Close()
	}
	return nil
}

// AppendEntries records the follower's progress. Heartbeats use this method several times a second,
// even while entries go through a pipeline, so the progress stays current.
func (g *transportGate) AppendEntries(id raft.ServerID, target raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if err := g.checkAppend(id, req); err != nil {
		return err
	}
	g.mu.Lock()
	round := g.round
	g.mu.Unlock()
	if err := g.preVoteTransport.AppendEntries(id, target, req, resp); err != nil {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	p := peer{lastIndex: resp.LastLog, lastContact: time.Now(), round: g.peers[id].round}
	if resp.Success && resp.Term == req.Term {
		p.round = max(p.round, round)
	}
	g.peers[id] = p
	close(g.acked)
	g.acked = make(chan struct{})
	return nil
}

// mark starts a new round and returns its number. Only responses to requests sent after this call
// count toward the round.
func (g *transportGate) mark() uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.round++
	return g.round
}

// acks returns how many of the named followers have acknowledged a request from round or later, and
// a channel that is closed on the next response.
func (g *transportGate) acks(round uint64, names []string) (int, <-chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	n := 0
	for _, name := range names {
		if g.peers[raft.ServerID(name)].round >= round {
			n++
		}
	}
	return n, g.acked
}

func (g *transportGate) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	if err := g.check(); err != nil {
		return nil, err
	}
	p, err := g.preVoteTransport.AppendEntriesPipeline(id, target)
	if err != nil {
		return nil, err
	}
	return gatedPipeline{AppendPipeline: p, gate: g, to: id}, nil
}

func (g *transportGate) RequestVote(id raft.ServerID, target raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if err := g.check(); err != nil {
		return err
	}
	return g.preVoteTransport.RequestVote(id, target, req, resp)
}

func (g *transportGate) RequestPreVote(id raft.ServerID, target raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if err := g.check(); err != nil {
		return err
	}
	return g.preVoteTransport.RequestPreVote(id, target, req, resp)
}

func (g *transportGate) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if err := g.check(); err != nil {
		return err
	}
	return g.preVoteTransport.InstallSnapshot(id, target, req, resp, data)
}

func (g *transportGate) TimeoutNow(id raft.ServerID, target raft.ServerAddress, req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	if err := g.check(); err != nil {
		return err
	}
	return g.preVoteTransport.TimeoutNow(id, target, req, resp)
}

// SetHeartbeatHandler applies the gate to incoming heartbeats, which bypass raft's main loop. A
// voter that cannot write must not count toward a quorum.
func (g *transportGate) SetHeartbeatHandler(handle func(raft.RPC)) {
	g.preVoteTransport.SetHeartbeatHandler(func(rpc raft.RPC) {
		if err := g.check(); err != nil {
			rpc.Respond(nil, err)
			return
		}
		handle(rpc)
	})
}

type gatedPipeline struct {
	raft.AppendPipeline
	gate *transportGate
	to   raft.ServerID
}

// pipelineTimeout is how long an append may wait for room in its pipeline.
const pipelineTimeout = 3 * time.Second

// AppendEntries closes the pipeline if it is stuck. The raft library stops reading responses once a
// follower rejects an entry or the leader steps down. The sender may be waiting for room in the
// pipeline at that point, and only reading a response frees room. That deadlock would stop
// replication to the follower and prevent raft from shutting down.
func (p gatedPipeline) AppendEntries(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if err := p.gate.checkAppend(p.to, req); err != nil {
		return nil, err
	}
	stuck := time.AfterFunc(pipelineTimeout, func() { _ = p.Close() }) // the blocked call returns the error
	defer stuck.Stop()
	return p.AppendPipeline.AppendEntries(req, resp)
}
