package agenttest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func snapshotOf(ctx context.Context, p *person) ([]byte, error) {
	stream, err := p.SaveSnapshot(ctx, &skeinv1.SaveSnapshotRequest{})
	if err != nil {
		return nil, err
	}
	defer func() { _ = stream.Close() }()
	var out bytes.Buffer
	for {
		msg, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			return out.Bytes(), nil
		}
		if err != nil {
			return nil, err
		}
		out.Write(msg.GetChunk())
	}
}

func restoreFrom(ctx context.Context, p *person, file []byte) error {
	stream, err := p.RestoreSnapshot(ctx)
	if err != nil {
		return err
	}
	if err := stream.Send(&skeinv1.RestoreSnapshotRequest{Chunk: file}); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	return errOf(stream.CloseAndReceive())
}

// All machines are lost, and new ones begin with what somebody kept of the old.
func TestANewClusterRunsWhatASnapshotHolds(t *testing.T) {
	t.Parallel()
	var file []byte
	inCluster(t, 3, func(c *Cluster) {
		c.apply(string(deployment("web", 4, 1)), webService, exclusive())
		c.webEverywhere(time.Minute, "all four are behind the Service", 4, c.machines)
		c.user(func(ctx context.Context, p *person) (err error) {
			file, err = snapshotOf(ctx, p)
			return err
		})
	})
	if len(file) == 0 {
		t.Fatal("there is no snapshot")
	}
	inCluster(t, 3, func(c *Cluster) { // its leader has made no Service yet
		c.user(func(ctx context.Context, p *person) error { return restoreFrom(ctx, p, file) })
		c.webEverywhere(time.Minute, "all four are behind the Service", 4, c.machines)
		c.eventually(time.Minute, "the exclusive Pod runs", func() string {
			if c.home(exclusiveName) == nil {
				return "it does not"
			}
			return ""
		})
		c.eventually(time.Minute, "all is well", c.settled)
		if got, want := fmt.Sprint(leadTo(c.machines[0], "10.96.7.7:80")), fmt.Sprint(leadTo(c.leader(), "10.96.7.7:80")); got != want {
			c.fail("the Service leads to %s here, and to %s at the leader", got, want)
		}
	})
}
