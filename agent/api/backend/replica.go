package backend

import (
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/object"
)

// replicaKinds lists the kinds that a Replica holds.
var replicaKinds = []string{object.KindNode, object.KindImage, object.KindPod}

// CheckReplicaKind returns an error if s reads from a Replica that does not hold kind.
func (s *Server) CheckReplicaKind(kind object.Kind) error {
	if !s.FromReplica || slices.Contains(replicaKinds, kind.Name) {
		return nil
	}
	return Errorf(connect.CodeUnavailable, ExitNoLeader, hintNoLeader,
		"no voter is reachable, and node %s does not cache %s; it only has Nodes, Images and its own Pods", s.Cfg.Name, kind.Plural)
}

// PartialNote returns a warning that a response from a Replica is incomplete, or "" if s does not
// read from one.
func (s *Server) PartialNote() string {
	if !s.FromReplica {
		return ""
	}
	return "no voter is reachable; showing cached data from node " + s.Cfg.Name + ", which includes only its own Pods"
}
