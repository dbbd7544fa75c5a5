// Package releasefiles keeps the versions of projects' local files on two nodes, and has them written
// into claims. See DESIGN.md.
package releasefiles

import (
	"context"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/volume/fileversions"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// sweepInterval is how often a node deletes the versions of deleted namespaces.
const sweepInterval = time.Minute

// Volumes gives access to the data of a node's persistent volumes.
type Volumes interface {
	// WithData calls use with the directory that Pods mount.
	WithData(ctx context.Context, v *skeinv1.EditedVolume, use func(dir string) error) error
}

// Server serves uploads and the calls of other nodes. On the leader, it implements write.Files.
type Server struct {
	*backend.Server
	local *localNode
	dial  func(name string) node
}

// New returns a Server. Call SetStorage before it serves requests.
func New(b *backend.Server) *Server {
	s := &Server{Server: b, local: &localNode{name: b.Cfg.Name}}
	s.dial = func(name string) node { return s.remote(name) }
	return s
}

// SetStorage sets the directory for this node's versions, and its volumes.
func (s *Server) SetStorage(dir string, volumes Volumes) {
	s.local.versions = fileversions.New(dir)
	s.local.volumes = volumes
}

// Register registers the service for clients.
func (s *Server) Register(server *connect.Server) {
	skeinv1connect.RegisterReleaseFileServiceHandler(server, &clientHandler{Server: s})
}

// RegisterPeer registers the service for other nodes.
func (s *Server) RegisterPeer(server *connect.Server) {
	skeinv1connect.RegisterReleaseFilePeerServiceHandler(server, &peerHandler{Server: s})
}

func (s *Server) node(name string) node {
	if name == s.Cfg.Name {
		return s.local
	}
	return s.dial(name)
}

// Run deletes this node's versions of deleted namespaces, until ctx is done.
func (s *Server) Run(ctx context.Context) error {
	ticker := time.NewTicker(sweepInterval)
	defer ticker.Stop()

	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}

		if err := s.sweep(ctx); err != nil && ctx.Err() == nil {
			s.Log.Warn("cannot delete the file versions of deleted namespaces", "err", err)
		}
	}
}

// sweep queries the leader, because this node's own state may lack a new namespace.
func (s *Server) sweep(ctx context.Context) error {
	leader := s.Cfg.Consensus.Leader()
	uids, err := s.local.versions.Namespaces()
	if len(uids) == 0 || leader == "" {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	find := s.findDeletedNamespaces
	if leader != s.Cfg.Name {
		find = s.remote(leader).FindDeletedNamespaces
	}
	deleted, err := find(ctx, &skeinv1.FindDeletedNamespacesRequest{Uids: uids})
	if err != nil {
		return err
	}

	for _, uid := range deleted.GetUids() {
		if err := s.local.versions.DeleteNamespace(uid); err != nil {
			return err
		}
	}
	return nil
}

func (s *Server) findDeletedNamespaces(ctx context.Context, req *skeinv1.FindDeletedNamespacesRequest) (*skeinv1.FindDeletedNamespacesResponse, error) {
	if err := s.Cfg.Consensus.Confirm(ctx); err != nil {
		return nil, err
	}

	exists := map[string]bool{}
	for _, row := range s.Cfg.Consensus.Store().List(object.KindNamespace, "", "") {
		namespace, err := object.Decode[corev1.Namespace](row)
		if err != nil {
			return nil, err
		}
		exists[string(namespace.UID)] = true
	}

	deleted := slices.DeleteFunc(req.GetUids(), func(uid string) bool { return exists[uid] })
	return &skeinv1.FindDeletedNamespacesResponse{Uids: deleted}, nil
}

func (s *Server) namespaceUID(name string) (string, error) {
	row, ok := s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindNamespace, Name: name})
	if !ok {
		return "", backend.NoSuchObject(&skeinv1.ObjectRef{Kind: object.KindNamespace, Name: name})
	}
	namespace, err := object.Decode[corev1.Namespace](row)
	if err != nil {
		return "", err
	}
	return string(namespace.UID), nil
}

// failure returns an error whose message users may see.
func failure(format string, args ...any) error {
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "", format, args...)
}
