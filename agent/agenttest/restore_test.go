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

func saveSnapshot(ctx context.Context, p *apiClient) ([]byte, error) {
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

func restoreSnapshot(ctx context.Context, p *apiClient, file []byte) error {
	stream, err := p.RestoreSnapshot(ctx)
	if err != nil {
		return err
	}
	if err := stream.Send(&skeinv1.RestoreSnapshotRequest{Chunk: file}); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	return errOf(stream.CloseAndReceive())
}

// All nodes are lost, and a new cluster is restored from a snapshot.
func TestRestoreSnapshotIntoNewCluster(t *testing.T) {
	t.Parallel()
	var file []byte
	inCluster(t, 3, func(c *Cluster) {
		c.apply(string(deployment("web", 4, 1)), webService, exclusive())
		c.awaitWebEndpoints(time.Minute, "the Service has four endpoints", 4, c.machines)
		c.callAPI(func(ctx context.Context, p *apiClient) (err error) {
			file, err = saveSnapshot(ctx, p)
			return err
		})
	})
	if len(file) == 0 {
		t.Fatal("the snapshot is empty")
	}
	inCluster(t, 3, func(c *Cluster) { // the new leader has not allocated any Service IP yet
		c.callAPI(func(ctx context.Context, p *apiClient) error { return restoreSnapshot(ctx, p, file) })
		c.awaitWebEndpoints(time.Minute, "the Service has four endpoints", 4, c.machines)
		c.eventually(time.Minute, "the exclusive Pod is running", func() string {
			if c.activeOn(exclusiveName) == nil {
				return "the Pod is not running where it should"
			}
			return ""
		})
		c.eventually(time.Minute, "the cluster is healthy", c.settled)
		if got, want := fmt.Sprint(endpoints(c.machines[0], "10.96.7.7:80")), fmt.Sprint(endpoints(c.leader(), "10.96.7.7:80")); got != want {
			c.fail("the Service routes to %s on the first node, but to %s on the leader", got, want)
		}
	})
}
