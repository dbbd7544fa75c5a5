// Package inspection examines the Pods of a project through their nodes, for the trial of a release.
package inspection

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const maxResponse = 1 << 20

// A Node examines its own Pods. See InspectionPeerService.
type Node interface {
	PrepareImages(context.Context, *skeinv1.PrepareImagesRequest) (*skeinv1.PrepareImagesResponse, error)
	OpenPorts(context.Context, *skeinv1.OpenPortsRequest) (*skeinv1.OpenPortsResponse, error)
	RequestPage(context.Context, *skeinv1.RequestPageRequest) (*skeinv1.RequestPageResponse, error)
}

// Logs reads the logs of a Pod on any node.
type Logs interface {
	RelayLogs(ctx context.Context, pod *corev1.Pod, req *skeinv1.PodLogsRequest, send func(*skeinv1.LogsResponse) error) error
}

// Server serves the leader's calls. On the leader, it implements releases.Inspector.
type Server struct {
	*backend.Server

	// These fields must be set before the first request.
	Local         Node
	LocalActivity ActivityNode
	LocalOverlays OverlayNode
	// NodesFor returns the sorted ready nodes whose labels and taints suit a Pod.
	NodesFor func(*corev1.PodSpec) []string

	logs         Logs
	dial         func(name string) Node
	dialActivity func(name string) ActivityNode
}

// New returns a Server.
func New(b *backend.Server, logs Logs) *Server {
	s := &Server{Server: b, logs: logs}
	s.dial = s.remote
	s.dialActivity = s.remoteActivity
	return s
}

// RegisterPeer registers the service for other nodes.
func (s *Server) RegisterPeer(server *connect.Server) {
	skeinv1connect.RegisterInspectionPeerServiceHandler(server, &peerHandler{Server: s})
	skeinv1connect.RegisterProjectActivityPeerServiceHandler(server, &activityHandler{Server: s})
	skeinv1connect.RegisterOverlayPeerServiceHandler(server, &overlayHandler{server: s})
}

func (s *Server) node(name string) Node {
	if name == s.Cfg.Name {
		return s.Local
	}
	return s.dial(name)
}

func (s *Server) remote(name string) Node {
	client := &http.Client{Transport: s.Cfg.Peers.Transport()}
	transport := connecthttp.NewTransport(client, "http://"+name, connecthttp.WithReadMaxBytes(maxResponse))
	return skeinv1connect.NewInspectionPeerServiceClient(connect.NewClient(transport))
}

// isUnreachable reports whether a call to a node has failed without a response.
func (s *Server) isUnreachable(node string, err error) bool {
	return err != nil && node != s.Cfg.Name && backend.IsUnreachable(err)
}

// nodeError describes a failed call to a node for the user.
func (s *Server) nodeError(node string, err error) error {
	if s.isUnreachable(node, err) {
		return fmt.Errorf("node %s is not responding", node)
	}
	return fmt.Errorf("node %s: %w", node, err)
}

// projectPods returns the scheduled Pods of a project's workloads.
func (s *Server) projectPods(namespace string) ([]*corev1.Pod, error) {
	pods, err := s.Pods(namespace, object.LabelIndex(release.LabelProject, namespace), nil)
	return slices.DeleteFunc(pods, func(pod *corev1.Pod) bool {
		return pod.Spec.NodeName == "" || object.BuiltinController(pod) == nil
	}), err
}

// runningPods returns the running Pods of a project's long-running services.
func (s *Server) runningPods(namespace string) ([]*corev1.Pod, error) {
	pods, err := s.projectPods(namespace)
	return slices.DeleteFunc(pods, func(pod *corev1.Pod) bool {
		owner := object.KindsByName[object.BuiltinController(pod).Kind]
		isTask := owner != nil && owner.Ended != nil
		return isTask || pod.Status.Phase != corev1.PodRunning || pod.DeletionTimestamp != nil
	}), err
}

func serviceOf(obj object.Object) string { return obj.GetLabels()[release.LabelService] }

type peerHandler struct {
	*Server
	skeinv1connect.UnimplementedInspectionPeerServiceHandler
}

func (p *peerHandler) PrepareImages(ctx context.Context, req *skeinv1.PrepareImagesRequest) (*skeinv1.PrepareImagesResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	return p.Local.PrepareImages(ctx, req)
}

func (p *peerHandler) OpenPorts(ctx context.Context, req *skeinv1.OpenPortsRequest) (*skeinv1.OpenPortsResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	return p.Local.OpenPorts(ctx, req)
}

func (p *peerHandler) RequestPage(ctx context.Context, req *skeinv1.RequestPageRequest) (*skeinv1.RequestPageResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	return p.Local.RequestPage(ctx, req)
}
