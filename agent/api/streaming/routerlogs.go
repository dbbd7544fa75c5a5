package streaming

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"sync"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// maxRouterLogBytes limits a batch of lines from another node.
const maxRouterLogBytes = 2 << 20

// routerLogHandler implements RouterLogService and RouterLogPeerService.
type routerLogHandler struct{ *Server }

// RouterLogs streams the router logs of one node or all nodes. It fails only if none of the logs
// can be read.
func (h routerLogHandler) RouterLogs(ctx context.Context, req *skeinv1.RouterLogsRequest, stream skeinv1connect.RouterLogServiceRouterLogsServerStream) error {
	if node := req.GetNode(); node != "" {
		if _, _, err := h.Row(&skeinv1.ObjectRef{Kind: object.KindNode, Name: node}); err != nil {
			return err
		}
		return h.readRouterLog(ctx, node, req, stream.Send)
	}
	var nodes []string
	for _, row := range h.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		nodes = append(nodes, row.Key.Name)
	}
	slices.Sort(nodes)

	var mu sync.Mutex
	send := func(msg *skeinv1.RouterLogsResponse) error {
		mu.Lock()
		defer mu.Unlock()
		return stream.Send(msg)
	}
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		wg.Go(func() {
			errs[i] = h.readRouterLog(ctx, node, req, send)
			if errs[i] != nil {
				notice := "cannot read the router's log on node " + node + ": " + h.ErrorText(ctx, errs[i])
				_ = send(&skeinv1.RouterLogsResponse{Node: node, Notice: notice}) // the client may be gone
			}
		})
		if !req.GetFollow() {
			wg.Wait()
		}
	}
	wg.Wait()
	if ctx.Err() != nil || slices.Contains(errs, nil) {
		return ctx.Err()
	}
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, `check the nodes with "skein node ls"`, "none of the router logs could be read")
}

// NodeRouterLogs streams the log of this node's router to a voter that has authorized the client.
func (h routerLogHandler) NodeRouterLogs(ctx context.Context, req *skeinv1.RouterLogsRequest, stream skeinv1connect.RouterLogPeerServiceNodeRouterLogsServerStream) error {
	if err := h.RequireVoter(ctx); err != nil {
		return err
	}
	return h.readRouterLog(ctx, h.Cfg.Name, req, stream.Send)
}

func (h routerLogHandler) readRouterLog(ctx context.Context, node string, req *skeinv1.RouterLogsRequest, send func(*skeinv1.RouterLogsResponse) error) error {
	sendLines := func(lines []byte) error { return send(&skeinv1.RouterLogsResponse{Node: node, Lines: lines}) }
	if node == h.Cfg.Name {
		return h.Cfg.RouterLogs(ctx, req, sendLines)
	}
	client := skeinv1connect.NewRouterLogPeerServiceClient(connect.NewClient(connecthttp.NewTransport(
		&http.Client{Transport: h.Cfg.Peers.Transport()}, "http://"+node, connecthttp.WithReadMaxBytes(maxRouterLogBytes))))
	remote, err := client.NodeRouterLogs(ctx, req)
	if err != nil {
		return h.Unreachable(node, err)
	}
	defer func() { _ = remote.Close() }()
	for {
		msg, err := remote.Receive()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return h.Unreachable(node, err)
		}
		if err := sendLines(msg.GetLines()); err != nil {
			return err
		}
	}
}
