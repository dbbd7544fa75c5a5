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
