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

// Bounds of what a node may tell in one report.
const (
	maxReportEvents = 256
	maxEventText    = 1024 // bytes of a message
)

// record takes the events that a node tells of itself and its own Pods.
func (s *Server) record(node string, events [][]byte) {
	for _, body := range events[:min(len(events), maxReportEvents)] {
		var ev corev1.Event
		if err := json.Unmarshal(body, &ev); err != nil {
			s.Log.Warn("a node tells an event that cannot be read", "node", node, "err", err)
			continue
		}
		if !s.speaksOf(node, &ev.InvolvedObject) {
			continue
		}
		if ev.Type != corev1.EventTypeWarning {
			ev.Type = corev1.EventTypeNormal
		}
		ev.Message = ev.Message[:min(len(ev.Message), maxEventText)]
		ev.Reason = ev.Reason[:min(len(ev.Reason), 64)]
		s.Cfg.Duties.RecordEvent(&ev)
	}
}

// speaksOf tells whether an object is there and a node's to speak of. A node does not know its own uid.
func (s *Server) speaksOf(node string, o *corev1.ObjectReference) bool {
	if o.Kind == object.KindNode {
		row, ok := s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindNode, Name: node})
		if !ok || o.Name != node {
			return false
		}
		o.Namespace, o.UID = "", types.UID(row.UID)
		return true
	}
	row, ok := s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindPod, Namespace: o.Namespace, Name: o.Name})
	return o.Kind == object.KindPod && ok && row.UID == string(o.UID) && slices.Contains(row.Index, object.NodeIndex(node))
}

// PodRecord tells what is written down of a Pod of this machine.
func (p *ExplainPeerHandler) PodRecord(ctx context.Context, req *skeinv1.PodRecordRequest) (*skeinv1.PodRecordResponse, error) {
	if err := p.FromVoter(ctx); err != nil {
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
