package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	// readyTimeout limits how long a reload waits for the node to be ready. Without this limit, a
	// reload would wait forever in a cluster that has no quorum.
	readyTimeout = 30 * time.Second
	// readyStableTime is how long the node must stay ready before a reload returns. The leader may
	// mark the node as not ready shortly after the new agent has started, because the agent was
	// briefly down.
	readyStableTime   = time.Second
	readyPollInterval = 200 * time.Millisecond
)

// waitNodeReady waits until the cluster reports the node as ready, so that the next node can be
// upgraded. On a timeout it only prints a warning, because a timeout does not mean that the new
// build has failed.
func waitNodeReady(ctx context.Context, client skeinv1connect.ClusterServiceClient, node string, out io.Writer) {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	since := time.Time{}
	reason := "its agent is not responding"
	for {
		n, err := currentNode(ctx, client, node)
		switch {
		case err != nil:
			since = time.Time{}
			if ctx.Err() == nil {
				reason = err.Error()
			}
		case core.NodeStatus(n) != "Ready":
			since = time.Time{}
			reason = "its status is " + core.NodeStatus(n)
		case since.IsZero():
			since = time.Now()
		case time.Since(since) >= readyStableTime:
			return
		}
		select {
		case <-ctx.Done():
			_, _ = fmt.Fprintf(out, "the new agent is running, but node %s is not ready after %s: %s; wait until \"skein get "+
				"nodes\" shows it as Ready before you upgrade another node\n", node, readyTimeout, reason)
			return
		case <-time.After(readyPollInterval):
		}
	}
}

// currentNode returns a Node as the leader has it.
func currentNode(ctx context.Context, client skeinv1connect.ClusterServiceClient, node string) (*corev1.Node, error) {
	resp, err := client.Get(ctx, &skeinv1.GetRequest{Kind: "nodes", Name: node, Format: skeinv1.Format_FORMAT_JSON})
	if err != nil {
		return nil, err
	}
	if resp.GetAgeMs() > 0 {
		return nil, errors.New("there is no leader")
	}
	var n corev1.Node
	if err := json.Unmarshal(resp.GetDocument(), &n); err != nil {
		return nil, err
	}
	return &n, nil
}

// socketFromArgs returns the value of --socket in a "skeind run" command line, or "".
func socketFromArgs(args []string) string {
	for i, arg := range args {
		name, value, inline := strings.Cut(arg, "=")
		switch {
		case name != "--socket" && name != "-socket":
		case inline:
			return value
		case i+1 < len(args):
			return args[i+1]
		}
	}
	return ""
}
