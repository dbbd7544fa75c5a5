// Package dockervolumes serves the steps that pass volumes between Docker and the cluster. The node moves
// the directories (package dockervolume), and the leader then binds or deletes their claims.
package dockervolumes

import (
	"context"
	"errors"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/agent/store/volumeops"
	"github.com/skein-dev/skein/agent/volume/dockervolume"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Local is this node's part. See dockervolume.Service, which implements it.
type Local interface {
	Directories() (volumes, shared string)
	Do(ctx context.Context, namespace string, step dockerproject.Step, progress dockervolume.Progress) error
}

// Server serves DockerVolumeService and DockerVolumePeerService.
type Server struct {
	*backend.Server
	Local Local // must be set before the first request
}

// New returns a Server.
func New(b *backend.Server) *Server { return &Server{Server: b} }

// Register registers the service for clients.
func (s *Server) Register(server *connect.Server) {
	skeinv1connect.RegisterDockerVolumeServiceHandler(server, &handler{Server: s})
}

// RegisterPeer registers the service for other nodes.
func (s *Server) RegisterPeer(server *connect.Server) {
	skeinv1connect.RegisterDockerVolumePeerServiceHandler(server, &peerHandler{server: s})
}

type handler struct {
	*Server
	skeinv1connect.UnimplementedDockerVolumeServiceHandler
}

// DescribeVolumeDirectories returns no directories while a node would misread the records of local volumes.
func (h *handler) DescribeVolumeDirectories(ctx context.Context, req *skeinv1.DescribeVolumeDirectoriesRequest) (*skeinv1.DescribeVolumeDirectoriesResponse, error) {
	if !h.Cfg.Consensus.IsLeader() {
		return nil, backend.ErrNotLeader
	}
	out := &skeinv1.DescribeVolumeDirectoriesResponse{}
	if h.Cfg.Format != nil && h.Cfg.Format() < projectnetwork.Format {
		return out, nil
	}

	var err error
	out.Volumes, out.Shared, err = h.directories(ctx, req.GetNode())
	if err != nil {
		return nil, err
	}
	out.MirrorsByDefault, err = h.Store.Volumes().MirrorsByDefault()
	return out, err
}

// TransferDockerVolumes performs a step on the node of a project.
func (h *handler) TransferDockerVolumes(ctx context.Context, req *skeinv1.TransferDockerVolumesRequest, stream skeinv1connect.DockerVolumeServiceTransferDockerVolumesServerStream) error {
	if !h.Cfg.Consensus.IsLeader() {
		return backend.ErrNotLeader
	}
	p, err := object.DockerProjectOf(h.Cfg.Consensus.Store(), req.GetNamespace())
	if err != nil {
		return err
	}
	if p == nil {
		return backend.BadRequest("project %.63q is not linked with a Docker engine", req.GetNamespace())
	}

	step := dockerproject.Step(req.GetStep())
	err = h.transfer(ctx, p, step, func(msg *skeinv1.TransferLocalVolumesResponse) error {
		if msg.GetProblem() != "" {
			return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "", "%s", msg.GetProblem())
		}
		return stream.Send(&skeinv1.TransferDockerVolumesResponse{CopiedBytes: msg.GetCopiedBytes(), Notice: msg.GetNotice()})
	})
	switch {
	case err != nil:
		return err
	case step == dockerproject.Take && p.Phase == dockerproject.InImporting:
		return h.bindClaims(ctx, p)
	case step == dockerproject.Release:
		return h.deleteClaims(ctx, p)
	}
	return nil
}

// bindClaims gives the claims the volumes that the node has taken.
func (s *Server) bindClaims(ctx context.Context, p *dockerproject.Project) error {
	var restores []volumeops.Restore
	for _, v := range p.Volumes {
		_, isBound := s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolume, Name: v.ID})
		if v.ID == "" || isBound {
			continue
		}
		restores = append(restores, volumeops.Restore{
			Namespace: p.Namespace, Node: p.Node, Cluster: s.Cfg.Cluster.ID, Replace: true,
			Volumes: []volumeops.RestoredVolume{{Claim: v.Claim, ID: v.ID, Directory: true}},
		})
	}
	if len(restores) == 0 {
		return nil
	}

	_, err := s.Store.Volumes().BindAllRestored(ctx, restores)
	return err
}

// deleteClaims deletes the claims whose data the node has given to Docker.
func (s *Server) deleteClaims(ctx context.Context, p *dockerproject.Project) error {
	var errs []error
	for _, v := range p.Volumes {
		if v.ID != "" {
			errs = append(errs, s.Store.Volumes().RemoveEmptied(ctx, s.Writer(ctx), p.Namespace, v.Claim, v.ID))
		}
	}
	return errors.Join(errs...)
}
