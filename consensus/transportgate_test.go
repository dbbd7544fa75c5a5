package consensus

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// fullPipeline blocks every append until it is closed.
type fullPipeline struct {
	raft.AppendPipeline
	closed chan struct{}
}

func (p fullPipeline) AppendEntries(*raft.AppendEntriesRequest, *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	<-p.closed
	return nil, raft.ErrPipelineShutdown
}

func (p fullPipeline) Close() error {
	close(p.closed)
	return nil
}

// If a follower with a full disk rejects an entry, the leader's sender would otherwise wait forever
// for room in the pipeline.
func TestStuckPipelineIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, inner := raft.NewInmemTransport("n1")
		g, err := newTransportGate(inner)
		if err != nil {
			t.Fatal(err)
		}
		p := gatedPipeline{AppendPipeline: fullPipeline{closed: make(chan struct{})}, gate: g}
		start := time.Now()
		_, err = p.AppendEntries(&raft.AppendEntriesRequest{}, &raft.AppendEntriesResponse{})
		const want = 3 * time.Second
		if !errors.Is(err, raft.ErrPipelineShutdown) || time.Since(start) != want {
			t.Errorf("AppendEntries returned after %s with %v, want %v after %s", time.Since(start), err, raft.ErrPipelineShutdown, want)
		}
	})
}

type countingPipeline struct {
	raft.AppendPipeline
	sent int
}

func (p *countingPipeline) AppendEntries(*raft.AppendEntriesRequest, *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.sent++
	return nil, nil
}

func TestIdlePipelineDoesNotRepeatTheCommitIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, transport := raft.NewInmemTransport("n1")
		g, err := newTransportGate(transport)
		if err != nil {
			t.Fatal(err)
		}
		inner := &countingPipeline{}
		p := gatedPipeline{AppendPipeline: inner, gate: g, follower: "n2"}
		expect := func(name string, want int, commit uint64, entries ...*raft.Log) {
			inner.sent = 0
			if _, err := p.AppendEntries(&raft.AppendEntriesRequest{LeaderCommitIndex: commit, Entries: entries}, nil); err != nil || inner.sent != want {
				t.Errorf("%s: sent %d requests (%v), want %d", name, inner.sent, err, want)
			}
		}
		expect("first request", 1, 7)
		expect("repeat", 0, 7)
		expect("entry", 1, 7, &raft.Log{Index: 8})
		expect("new commit index", 1, 8)
		time.Sleep(repeatInterval)
		expect("late repeat", 1, 8)
		if g.AppendEntries("n2", "n2", &raft.AppendEntriesRequest{}, nil) == nil {
			t.Fatal("a heartbeat reached a node that is not connected")
		}
		expect("repeat after a failed heartbeat", 1, 8)
	})
}
