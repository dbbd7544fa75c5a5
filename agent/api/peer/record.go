package peer

import (
	"context"
	"encoding/json"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Limits on the events in one report.
const (
	maxReportEvents = 256
	maxEventText    = 1024 // bytes per message
)

// acceptedEvents returns a node's events about itself and its own Pods.
func (s *Server) acceptedEvents(node string, events [][]byte) (accepted []*corev1.Event) {
	for _, body := range events[:min(len(events), maxReportEvents)] {
		var ev corev1.Event
		if err := json.Unmarshal(body, &ev); err != nil {
			s.Log.Warn("failed to decode event from node", "node", node, "err", err)
			continue
		}
		if !s.mayReportOn(node, &ev.InvolvedObject) {
			continue
		}
		if ev.Type != corev1.EventTypeWarning {
			ev.Type = corev1.EventTypeNormal
		}
		ev.Message = ev.Message[:min(len(ev.Message), maxEventText)]
		ev.Reason = ev.Reason[:min(len(ev.Reason), 64)]
		accepted = append(accepted, &ev)
	}
	return accepted
}

// mayReportOn reports whether an object exists and belongs to node. If the object is the Node
// itself, mayReportOn fills in its UID, which the node does not know.
func (s *Server) mayReportOn(node string, o *corev1.ObjectReference) bool {
	if o.Kind == object.KindNode {
		row, ok := s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindNode, Name: node})
		if !ok || o.Name != node {
			return false
		}
		o.Namespace = ""
		o.UID = types.UID(row.UID)
		return true
	}
	row, ok := s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindPod, Namespace: o.Namespace, Name: o.Name})
	return o.Kind == object.KindPod && ok && row.UID == string(o.UID) && slices.Contains(row.Index, object.NodeIndex(node))
}

// PodRecord returns the record of a Pod on this node.
func (p *ExplainPeerHandler) PodRecord(ctx context.Context, req *skeinv1.PodRecordRequest) (*skeinv1.PodRecordResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	if p.Cfg.Records == nil {
		return &skeinv1.PodRecordResponse{}, nil
	}
	body, err := p.Cfg.Records.PodRecord(req.GetUid())
	if err != nil {
		return nil, err
	}
	return &skeinv1.PodRecordResponse{Record: body}, nil
}
