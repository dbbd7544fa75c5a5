// Package dockerprojects serves the journal of the moves between Docker and the cluster, and the check after
// a move. The command that moves a project runs on the host, because only there can it reach Docker's data.
package dockerprojects

import (
	"context"
	"net/http"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/inspection"
	"github.com/skein-dev/skein/agent/leader/releases"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	// nodeTimeout limits a call to a node.
	nodeTimeout = 30 * time.Second
	maxResponse = 4 << 20
)

// A Guard enforces the records on this node.
type Guard interface {
	// EngineID returns the ID of the node's Docker engine.
	EngineID(ctx context.Context) (string, error)
	// Await returns once the node enforces a version of the records of some namespaces.
	Await(ctx context.Context, version uint64, namespaces []string) error
	// Containers returns the running services of a namespace's project in Docker.
	Containers(ctx context.Context, namespace string) ([]*skeinv1.DockerContainer, error)
}

// Server serves DockerProjectService and DockerPeerService.
type Server struct {
	*backend.Server

	// These fields must be set before the first request.
	Guard     Guard
	JudgeMove func(context.Context, releases.MoveRequest) (releases.MoveResult, error)

	inspection *inspection.Server

	mu    sync.Mutex
	holds map[string]*hold // by namespace
}

// New returns a Server.
func New(b *backend.Server, i *inspection.Server) *Server {
	return &Server{Server: b, inspection: i, holds: map[string]*hold{}}
}

// Register registers the service for clients.
func (s *Server) Register(server *connect.Server) {
	skeinv1connect.RegisterDockerProjectServiceHandler(server, &handler{Server: s})
}

// RegisterPeer registers the service for other nodes.
func (s *Server) RegisterPeer(server *connect.Server) {
	skeinv1connect.RegisterDockerPeerServiceHandler(server, &peerHandler{server: s})
}

type handler struct {
	*Server
	skeinv1connect.UnimplementedDockerProjectServiceHandler
}

// A node is the part of DockerPeerService that the leader calls.
type node interface {
	DescribeDockerEngine(context.Context, *skeinv1.DescribeDockerEngineRequest) (*skeinv1.DescribeDockerEngineResponse, error)
	AwaitDockerProjects(context.Context, *skeinv1.AwaitDockerProjectsRequest) (*skeinv1.AwaitDockerProjectsResponse, error)
	ListDockerContainers(context.Context, *skeinv1.ListDockerContainersRequest) (*skeinv1.ListDockerContainersResponse, error)
}

func (s *Server) node(name string) node {
	if name == s.Cfg.Name {
		return localNode{s.Guard}
	}
	return s.remote(name)
}

func (s *Server) remote(name string) skeinv1connect.DockerPeerServiceClient {
	client := &http.Client{Transport: s.Cfg.Peers.Transport()}
	transport := connecthttp.NewTransport(client, "http://"+name, connecthttp.WithReadMaxBytes(maxResponse))
	return skeinv1connect.NewDockerPeerServiceClient(connect.NewClient(transport))
}

func refusal(hint, format string, args ...any) error {
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, hint, format, args...)
}

// requireLeader returns an error unless this node leads a cluster that supports moves.
func (s *Server) requireLeader() error {
	if !s.Cfg.Consensus.IsLeader() {
		return backend.ErrNotLeader
	}
	return nil
}

// LocateDockerEngine compares the engine too, because the nodes of a lab share their boot ID, and
// DOCKER_HOST may name an engine that the node's guard does not watch.
func (h *handler) LocateDockerEngine(ctx context.Context, req *skeinv1.LocateDockerEngineRequest) (*skeinv1.LocateDockerEngineResponse, error) {
	if err := h.requireLeader(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()

	failure := refusal(`run the command on a node that has Docker; "skein cluster up localhost" makes this host a cluster`,
		"this host is not a node of the cluster")
	for _, row := range h.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		n, err := object.Decode[corev1.Node](row)
		if err != nil {
			return nil, err
		}
		if req.GetBootId() == "" || n.Status.NodeInfo.BootID != req.GetBootId() {
			continue
		}

		engine, err := h.node(n.Name).DescribeDockerEngine(ctx, &skeinv1.DescribeDockerEngineRequest{})
		switch {
		case err != nil:
			failure = h.Unreachable(n.Name, err)
		case engine.GetProblem() != "":
			failure = refusal("", "node %s cannot guard a moved project: %s", n.Name, engine.GetProblem())
		case engine.GetEngineId() != req.GetEngineId():
			failure = refusal("unset DOCKER_HOST", "node %s watches another Docker engine than the one that this command uses", n.Name)
		default:
			return &skeinv1.LocateDockerEngineResponse{Node: n.Name}, nil
		}
	}
	return nil, failure
}
