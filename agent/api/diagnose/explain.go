package diagnose

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/printer"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	recordTimeout = 2 * time.Second // time allowed for a node to return a Pod record
	MaxRecord     = 1 << 20         // in bytes; enough for twenty containers with ten runs each
)

// ExplainObject explains why an object is in its current state. For a Pod that no longer exists, it
// explains the replacement.
func (dg *Diagnoser) ExplainObject(ctx context.Context, ref *skeinv1.ObjectRef) (*printer.Explanation, error) {
	row, kind, err := dg.Row(ref)
	var obj object.Object
	if kind.Name == object.KindPod && backend.HasCode(err, connect.CodeNotFound) {
		if next := dg.replacementOf(ref); next != nil {
			obj = next
			err = nil
		}
	}
	if err != nil {
		return nil, err
	}
	if obj == nil {
		if obj, err = object.SharedAny(row); err != nil {
			return nil, err
		}
	}
	f := &facts{Diagnoser: dg, ctx: ctx}
	if custom, ok := obj.(*object.Custom); ok {
		if report := dg.gatewayReport(row.Key); report != nil {
			return dg.explainHolds(f.explainGateway(report), obj), f.err
		}
		return dg.explainHolds(f.explainCustom(custom, row), obj), f.err
	}
	if explanation := f.Explain(obj); explanation != nil {
		dg.explainLostData(explanation, obj)
		dg.explainMirror(explanation, obj)
		dg.explainFailovers(explanation, obj)
		dg.explainSharedWrites(explanation, obj)
		f.explainDeletedClaims(explanation, obj)
		f.explainRelease(explanation, obj)
		f.explainUpdates(explanation, obj)
		f.explainThrottling(explanation, obj)
		f.explainClosedPorts(explanation, obj)
		f.explainNotListening(explanation, obj)
		dg.explainControllerFailure(explanation, obj)
		dg.explainDocker(explanation, obj)
		dg.explainRefusals(explanation, obj)
		return dg.explainHolds(explanation, obj), f.err
	}
	if explanation := dg.explainHolds(nil, obj); explanation != nil {
		return explanation, nil
	}
	return nil, backend.Errorf(connect.CodeInvalidArgument, backend.ExitUsage, `use "skein describe `+kind.Singular+"/"+row.Key.Name+"\"",
		"explain does not support kind %s", kind.Singular)
}

// replacementOf returns the Pod that replaced a deleted one, or nil.
func (dg *Diagnoser) replacementOf(ref *skeinv1.ObjectRef) *corev1.Pod {
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindPod, backend.NamespaceOrDefault(ref.GetNamespace()), "") {
		if !object.MayHave(row, object.ReplacesHint(ref.GetName())) {
			continue
		}
		pod, err := object.Shared[corev1.Pod](row)
		if err != nil {
			continue // "skein get pods" reports the decoding error
		}
		if i := object.Replaces(pod); i != nil && i.Pod == ref.GetName() {
			return pod
		}
	}
	return nil
}

// recordOf fetches a Pod's record from its node. It returns nil if there is none.
func (dg *Diagnoser) recordOf(ctx context.Context, pod *corev1.Pod) (*object.Record, error) {
	body, err := dg.fetchRecord(ctx, pod.Spec.NodeName, string(pod.UID))
	var missing backend.NotFound
	if errors.As(err, &missing) || connect.CodeOf(err) == connect.CodeNotFound || len(body) == 0 && err == nil {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if len(body) > MaxRecord {
		return nil, backend.Errorf(connect.CodeResourceExhausted, backend.ExitFailed, "", "the record is larger than %d MiB", MaxRecord>>20)
	}
	out := &object.Record{}
	return out, json.Unmarshal(body, out)
}

func (dg *Diagnoser) fetchRecord(ctx context.Context, node, uid string) ([]byte, error) {
	if node == dg.Cfg.Name {
		if dg.Cfg.Records == nil {
			return nil, nil
		}
		return dg.Cfg.Records.PodRecord(uid)
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	resp, err := dg.Cfg.Peers.Records(node).PodRecord(ctx, &skeinv1.PodRecordRequest{Uid: uid})
	if err != nil {
		return nil, dg.Unreachable(node, err)
	}
	return resp.GetRecord(), nil
}
