package connect

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/skein-dev/skein/agent/printer"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	recordTimeout = 2 * time.Second // that a node may take to tell what it has written down
	MaxRecord     = 1 << 20         // bytes: ten runs of twenty containers with all their words
)

type explainHandler struct {
	*Server
	skeinv1connect.UnimplementedExplainServiceHandler
}

// Explain tells why an object is as it is.
func (x *explainHandler) Explain(ctx context.Context, req *skeinv1.ExplainRequest) (*skeinv1.TextResponse, error) {
	if err := backend.Need(ctx, backend.RoleView); err != nil {
		return nil, err
	}
	age, err := x.Freshness(ctx)
	if err != nil {
		return nil, err
	}
	out := &skeinv1.TextResponse{AgeMs: age.Milliseconds(), Note: x.PartialNote()}
	story, err := x.explanation(ctx, req.GetObject())
	if err != nil {
		return nil, err
	}
	if !req.GetJson() {
		out.Text = story.String()
		return out, nil
	}
	out.Json, err = json.MarshalIndent(story, "", "  ")
	return out, err
}

func (x *explainHandler) explanation(ctx context.Context, ref *skeinv1.ObjectRef) (*printer.Explanation, error) {
	row, kind, err := x.Row(ref)
	var obj object.Object
	if kind.Name == object.KindPod && backend.HasCode(err, connect.CodeNotFound) {
		if next := x.replacementOf(ref); next != nil {
			obj, err = next, nil
		}
	}
	if err != nil {
		return nil, err
	}
	if obj == nil {
		if obj, err = object.DecodeAny(row); err != nil {
			return nil, err
		}
	}
	from := &facts{Server: x.Server, ctx: ctx}
	if story := from.Explain(obj); story != nil {
		x.explainLostData(story, obj)
		from.explainDeletedClaims(story, obj)
		from.explainThrottling(story, obj)
		x.explainControllerFailure(story, obj)
		return story, from.err
	}
	return nil, backend.Errorf(connect.CodeInvalidArgument, backend.ExitUsage, "see it with \"skein describe "+kind.Singular+"/"+row.Key.Name+"\"",
		"a %s is not explained", kind.Singular)
}

// replacementOf finds the Pod that runs instead of one that is gone.
func (x *explainHandler) replacementOf(ref *skeinv1.ObjectRef) *corev1.Pod {
	for _, row := range x.Cfg.Consensus.Store().List(object.KindPod, backend.NamespaceOr(ref.GetNamespace()), "") {
		if !object.MayHave(row, object.ReplacesHint(ref.GetName())) {
			continue
		}
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			continue // it shows where Pods are listed
		}
		if i := object.Replaces(pod); i != nil && i.Pod == ref.GetName() {
			return pod
		}
	}
	return nil
}

// recordOf asks a Pod's node what it has written down of it; nil: nothing.
func (s *Server) recordOf(ctx context.Context, pod *corev1.Pod) (*object.Record, error) {
	body, err := s.askRecord(ctx, pod.Spec.NodeName, string(pod.UID))
	var missing backend.NotFound
	if errors.As(err, &missing) || connect.CodeOf(err) == connect.CodeNotFound || len(body) == 0 && err == nil {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if len(body) > MaxRecord {
		return nil, backend.Errorf(connect.CodeResourceExhausted, backend.ExitFailed, "", "it is more than %d MB", MaxRecord>>20)
	}
	out := &object.Record{}
	return out, json.Unmarshal(body, out)
}

func (s *Server) askRecord(ctx context.Context, node, uid string) ([]byte, error) {
	if node == s.Cfg.Name {
		if s.Cfg.Records == nil {
			return nil, nil
		}
		return s.Cfg.Records.PodRecord(uid)
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	answer, err := s.Cfg.Peers.Records(node).PodRecord(ctx, &skeinv1.PodRecordRequest{Uid: uid})
	if err != nil {
		return nil, s.Unreachable(node, err)
	}
	return answer.GetRecord(), nil
}
