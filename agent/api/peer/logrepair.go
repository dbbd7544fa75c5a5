package peer

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// maxDamageText limits each text that a node reports about its log, in bytes.
const maxDamageText = 256

func damageText(text string) string { return kind.ClipTo(kind.OneLine(text), maxDamageText) }

// LeaveRaft removes the caller from Raft. The leader's voter plan adds it again, as a non-voter.
func (p *peerHandler) LeaveRaft(ctx context.Context, req *skeinv1.LeaveRaftRequest) (*skeinv1.LeaveRaftResponse, error) {
	if !p.Cfg.Consensus.IsLeader() {
		return nil, consensus.ErrNotLeader
	}
	name := identity.PeerName(ctx)
	wasVoter := p.NodeIsVoter(name)
	index, err := p.Cfg.Expel(ctx, name)
	if err != nil {
		return nil, err
	}

	if wasVoter {
		damage := damageText(req.GetDamage())
		p.Log.Warn("removed a voter whose Raft log is damaged", "node", name, "damage", damage)
		p.warnAboutNode(name, "RaftLogDamaged", "removed from the voters, because its Raft log is damaged: "+damage)
	}
	return &skeinv1.LeaveRaftResponse{Index: index}, nil
}

// ReportLogRepair records a repair of the caller's Raft log.
func (p *peerHandler) ReportLogRepair(ctx context.Context, req *skeinv1.ReportLogRepairRequest) (*skeinv1.ReportLogRepairResponse, error) {
	if !p.Cfg.Consensus.IsLeader() {
		return nil, consensus.ErrNotLeader
	}
	return &skeinv1.ReportLogRepairResponse{}, p.RecordLogRepair(ctx, identity.PeerName(ctx), req)
}

// RecordLogRepair records a repair on a Node and as an Event. The leader calls it directly for its
// own node.
func (s *Server) RecordLogRepair(ctx context.Context, name string, req *skeinv1.ReportLogRepairRequest) error {
	repair := kind.LogRepair{
		At: s.Cfg.Now().UTC().Truncate(time.Second), Damage: damageText(req.GetDamage()), Kept: damageText(req.GetKept()), Local: req.GetLocal(),
	}

	var err error
	for range backend.ConflictRetries {
		err = s.annotateRepair(ctx, name, repair)
		if _, isConflict := errors.AsType[*state.ConflictError](err); !isConflict {
			break
		}
	}
	if err == nil {
		s.warnAboutNode(name, "RaftLogRepaired", repair.String())
	}
	return err
}

func (s *Server) annotateRepair(ctx context.Context, name string, repair kind.LogRepair) error {
	row, ok := s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindNode, Name: name})
	if !ok {
		return backend.BadRequest("node %s is not in the cluster", name)
	}
	node, err := object.Decode[corev1.Node](row)
	if err != nil {
		return err
	}

	kind.SetJSONAnnotation(node, kind.AnnotationLogRepair, repair)
	op, err := object.Put(node, row.Version)
	if err != nil {
		return err
	}
	_, err = s.Cfg.Consensus.Commit(ctx, &logv1.Txn{Ops: []*logv1.Op{op}})
	return err
}

func (s *Server) warnAboutNode(name, reason, message string) {
	if node, ok := s.Node(name); ok {
		s.Cfg.Duties.RecordEvent(&corev1.Event{
			InvolvedObject: corev1.ObjectReference{Kind: object.KindNode, APIVersion: "v1", Name: name, UID: node.UID},
			Type:           corev1.EventTypeWarning, Reason: reason, Message: message,
		})
	}
}
