package backend

import (
	"context"

	"github.com/skein-dev/skein/agent/leader/volume/names"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// VolumeNames is this agent's part in the names that volumes have on disk.
type VolumeNames interface {
	// Registry returns the nodes' reports, or nil unless this agent is the leader.
	Registry() *names.Registry
	// ReportNames and RecordRuns handle the requests of a node to the leader.
	ReportNames(ctx context.Context, node string, req *skeinv1.ReportNamesRequest) (*skeinv1.ReportNamesResponse, error)
	RecordRuns(ctx context.Context, node string, req *skeinv1.RecordRunsRequest) (*skeinv1.RecordRunsResponse, error)
	// StoreRuns stores the images of a project on this node.
	StoreRuns(ctx context.Context, req *skeinv1.StoreRunsRequest) (*skeinv1.StoreRunsResponse, error)
}

// NameRegistry returns the nodes' reports on their disks, or nil unless this agent is the leader.
func (s *Server) NameRegistry() *names.Registry {
	if s.Cfg.Names == nil {
		return nil
	}
	return s.Cfg.Names.Registry()
}

// UnknownVolumes lists the volumes on the nodes' disks that have no PersistentVolume. Only the leader
// has any.
func (s *Server) UnknownVolumes() []*skeinv1.UnknownVolume {
	if registry := s.NameRegistry(); registry != nil {
		return registry.Unknown()
	}
	return nil
}
