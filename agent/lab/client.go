package lab

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// callTimeout limits one call to an agent, including the time that the agent takes to find the
// leader.
const callTimeout = 5 * time.Second

// call calls the agent of n over its Unix socket.
func call[T any](ctx context.Context, l *Lab, n *node, do func(context.Context, skeinv1connect.ClusterServiceClient) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	client, closeClient := l.client(n)
	defer closeClient()
	return do(ctx, client)
}

// client returns a client for the Unix socket of n's agent, and a function that closes the client.
func (l *Lab) client(n *node) (client skeinv1connect.ClusterServiceClient, closeClient func()) {
	rpc, closeClient := l.rpcClient(n)
	return skeinv1connect.NewClusterServiceClient(rpc), closeClient
}

func (l *Lab) rpcClient(n *node) (rpc *connect.Client, closeClient func()) {
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "unix", l.socket(n))
		},
	}
	return connect.NewClient(connecthttp.NewTransport(&http.Client{Transport: transport}, "http://"+n.Name)), transport.CloseIdleConnections
}

// responds reports whether the agent of n responds. The agent does not need a leader for that.
func (l *Lab) responds(ctx context.Context, n *node) bool {
	_, err := call(ctx, l, n, func(ctx context.Context, c skeinv1connect.ClusterServiceClient) (*skeinv1.VersionResponse, error) {
		return c.Version(ctx, &skeinv1.VersionRequest{})
	})
	return err == nil
}

// createToken creates a token, retrying until there is a leader. It tries each member in turn,
// because root is an administrator only on voters. watch holds the agents that are creating the
// cluster. They get as much time as joining agents, and createToken gives up if one of them exits.
func (l *Lab) createToken(ctx context.Context, role string, watch ...*launch) (*skeinv1.CreateTokenResponse, error) {
	req := &skeinv1.CreateTokenRequest{Role: role, Description: "lab " + l.Name}
	var res *skeinv1.CreateTokenResponse
	var lastErr error
	timeout := startTimeout
	if len(watch) > 0 {
		timeout = joinTimeout
	}
	done := poll(ctx, timeout, func() bool {
		for _, w := range watch {
			if w.exited() {
				lastErr = l.startError(ctx, w)
				return true
			}
		}
		for _, n := range l.Nodes {
			starting := slices.ContainsFunc(watch, func(w *launch) bool { return w.node == n })
			if !n.Joined && !starting || l.removed(n) {
				continue
			}
			res, lastErr = call(ctx, l, n, func(ctx context.Context, c skeinv1connect.ClusterServiceClient) (*skeinv1.CreateTokenResponse, error) {
				return c.CreateToken(ctx, req)
			})
			if lastErr == nil {
				return true
			}
		}
		return false
	})
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case done && lastErr == nil && res != nil:
		return res, nil
	case len(watch) > 0 && !l.responds(ctx, watch[0].node):
		return nil, l.startError(ctx, watch[0])
	case lastErr == nil:
		lastErr = errors.New("no node has joined the cluster")
	}
	var labErr *Error
	if errors.As(lastErr, &labErr) {
		return nil, labErr
	}
	return nil, hintError("check the logs in "+l.dir+"/*/agent.log", "cannot create a token in lab %q: %s", l.Name, errorMessage(lastErr))
}

// errorMessage returns the agent's error message without the client's prefix.
func errorMessage(err error) string {
	var e *connect.Error
	if errors.As(err, &e) && e.Message() != "" {
		return e.Message()
	}
	return err.Error()
}

// readyNodes returns a map with an entry for each ready node. The value is true if the node is a
// voter.
func (l *Lab) readyNodes(ctx context.Context) (voters map[string]bool, err error) {
	req := &skeinv1.GetRequest{Kind: "nodes", Format: skeinv1.Format_FORMAT_JSON}
	var errs []error
	for _, n := range l.Nodes {
		if n.Killed || l.removed(n) {
			continue
		}
		res, err := call(ctx, l, n, func(ctx context.Context, c skeinv1connect.ClusterServiceClient) (*skeinv1.GetResponse, error) {
			return c.Get(ctx, req)
		})
		if err == nil {
			return parseReady(res.GetDocument())
		}
		errs = append(errs, fmt.Errorf("node %s: %s", n.Name, errorMessage(err)))
	}
	return nil, errors.Join(errs...)
}

// voterLabel marks the nodes that are voters.
const voterLabel = "skein.dev/voter"

func parseReady(doc []byte) (map[string]bool, error) {
	var list struct {
		Items []struct {
			Metadata struct {
				Name   string
				Labels map[string]string
			}
			Status struct {
				Conditions []struct{ Type, Status string }
			}
		}
	}
	if err := json.Unmarshal(doc, &list); err != nil {
		return nil, fmt.Errorf("decode node list: %w", err)
	}
	out := map[string]bool{}
	for _, item := range list.Items {
		for _, c := range item.Status.Conditions {
			if c.Type == "Ready" && c.Status == "True" {
				out[item.Metadata.Name] = item.Metadata.Labels[voterLabel] == "true"
			}
		}
	}
	return out, nil
}

// Parameters of the final wait in "lab up".
const (
	wantVoters    = 3 // the fewest voters that can survive the loss of one
	votersTimeout = 15 * time.Second
	// largeLabPoll is the polling interval for a large lab, where listing the nodes is costly for
	// the leader.
	largeLabPoll = 200 * time.Millisecond
)

// settle waits until every node is ready. It then waits a limited time for the cluster to have
// three voters.
func (l *Lab) settle(ctx context.Context) error {
	if err := l.awaitReady(ctx); err != nil {
		return err
	}
	return l.awaitVoters(ctx, func() (voters int) {
		ready, _ := l.readyNodes(ctx) // after an error, the count is 0 and the caller retries
		for _, votes := range ready {
			if votes {
				voters++
			}
		}
		return voters
	})
}

// smallLab is the number of nodes up to which listing them costs too little to matter.
const smallLab = 5

// awaitReady waits until the cluster reports all nodes as ready. It ignores nodes that were
// removed.
func (l *Lab) awaitReady(ctx context.Context) error {
	var missing []string
	var lastErr error
	done := poll(ctx, readyTimeout, func() bool {
		var ready map[string]bool
		ready, lastErr = l.readyNodes(ctx)
		missing = nil
		for _, n := range l.Nodes {
			if _, ok := ready[n.Name]; !ok && !l.removed(n) {
				missing = append(missing, n.Name)
			}
		}
		if len(missing) > 0 && len(l.Nodes) > smallLab {
			sleep(ctx, largeLabPoll)
		}
		return len(missing) == 0
	})
	switch {
	case done:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case lastErr != nil:
		return fmt.Errorf("list the nodes of lab %s: %w", l.Name, lastErr)
	}
	return hintError("check the logs in "+l.dir+"/*/agent.log", "nodes not ready after %v: %s", readyTimeout, strings.Join(missing, ", "))
}

// awaitVoters waits until count reaches wantVoters, if the lab has that many nodes. On timeout it
// only warns, because the user may have excluded nodes from voting.
func (l *Lab) awaitVoters(ctx context.Context, count func() int) error {
	remaining := 0
	for _, n := range l.Nodes {
		if !l.removed(n) {
			remaining++
		}
	}
	if remaining < wantVoters {
		return nil
	}
	voters := 0
	poll(ctx, votersTimeout, func() bool {
		voters = count()
		return voters >= wantVoters
	})
	if voters < wantVoters && ctx.Err() == nil {
		l.printf("the cluster cannot survive the loss of a voter yet: it has %d of %d voters", voters, wantVoters)
	}
	return ctx.Err()
}
