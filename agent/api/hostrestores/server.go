// Package hostrestores serves the calls that write the host paths of a cluster backup.
// agent/volume/hostrestore changes the files, and agent/api/clusterbackups stops their Pods.
package hostrestores

import (
	"context"
	"errors"
	"io"
	"net/http"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/volume/hostrestore"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// maxResponse limits a node's response, which lists its paths and Pods.
const maxResponse = 16 << 20

// Server serves HostRestoreService and HostRestorePeerService.
type Server struct {
	*backend.Server

	// These fields must be set before the first request.
	Local    func() *state.Store // returns the node's own copy of the cluster's state
	Restorer *hostrestore.Restorer
	// Expect keeps containers from starting on a host path while that has no files. If isStandIn is set,
	// the present contents of the path do not count.
	Expect func(path string, isStandIn bool)
	// Include keeps paths in backups as they grow. It takes their mount points by path, and may be nil.
	Include func(disks map[string]string) error
}

// New returns a Server.
func New(b *backend.Server) *Server { return &Server{Server: b} }

// Register registers the service for clients.
func (s *Server) Register(server *connect.Server) {
	skeinv1connect.RegisterHostRestoreServiceHandler(server, &handler{Server: s})
}

// RegisterPeer registers the service for other agents.
func (s *Server) RegisterPeer(server *connect.Server) {
	skeinv1connect.RegisterHostRestorePeerServiceHandler(server, &peerHandler{Server: s})
}

// A stream is the server's side of either call.
type stream interface {
	Receive() (*skeinv1.RestorePathsRequest, error)
	Send(*skeinv1.RestorePathsResponse) error
}

type handler struct {
	*Server
	skeinv1connect.UnimplementedHostRestoreServiceHandler
}

// RestorePaths implements HostRestoreService.
func (h *handler) RestorePaths(ctx context.Context, client skeinv1connect.HostRestoreServiceRestorePathsServerStream) error {
	first, err := client.Receive()
	if err != nil || first.GetStart().GetBackupId() == "" {
		return backend.BadRequest("the first message must name the backup")
	}

	node := first.GetStart().GetNode()
	if node == h.Cfg.Name {
		return h.restore(ctx, first.GetStart(), client)
	}
	if _, exists := h.Node(node); !exists {
		return backend.NoSuchObject(&skeinv1.ObjectRef{Kind: object.KindNode, Name: node})
	}
	return h.relay(ctx, node, first, client)
}

// relay passes a call to another node.
func (s *Server) relay(ctx context.Context, node string, first *skeinv1.RestorePathsRequest, client stream) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	transport := connecthttp.NewTransport(&http.Client{Transport: s.Cfg.Peers.Transport()}, "http://"+node, connecthttp.WithReadMaxBytes(maxResponse))
	peer, err := skeinv1connect.NewHostRestorePeerServiceClient(connect.NewClient(transport)).RestoreLocalPaths(ctx)
	if err != nil {
		return s.Unreachable(node, err)
	}

	go func() {
		defer func() { _ = peer.CloseSend() }() // Receive reports any failure

		for req := first; peer.Send(req) == nil; {
			var err error
			req, err = client.Receive()
			if err != nil {
				return
			}
		}
	}()

	for {
		res, err := peer.Receive()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return s.Unreachable(node, err)
		}
		if err := client.Send(res); err != nil {
			return err
		}
	}
}

type peerHandler struct {
	*Server
	skeinv1connect.UnimplementedHostRestorePeerServiceHandler
}

// RestoreLocalPaths implements HostRestorePeerService.
func (p *peerHandler) RestoreLocalPaths(ctx context.Context, voter skeinv1connect.HostRestorePeerServiceRestoreLocalPathsServerStream) error {
	if err := p.RequireVoter(ctx); err != nil {
		return err
	}
	first, err := voter.Receive()
	if err != nil {
		return err
	}
	return p.restore(ctx, first.GetStart(), voter)
}
