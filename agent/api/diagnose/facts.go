package diagnose

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
)

// facts provides what a kind needs to explain an object: stored state, and live information from
// the leader and the nodes. The first read error is kept in err.
type facts struct {
	*Diagnoser
	ctx context.Context
	err error
}

var (
	_ kind.Facts            = (*facts)(nil)
	_ networking.PortProber = (*facts)(nil)
)

func (f *facts) failed(err error) bool {
	if err != nil && f.err == nil {
		f.err = err
	}
	return err != nil
}

// Explain explains an object. It returns nil if the kind does not support that.
func (f *facts) Explain(obj object.Object) *printer.Explanation {
	return printer.Explain(obj, f, f.Cfg.Now())
}

func (f *facts) Pods(obj object.Object) []*corev1.Pod {
	if svc, ok := obj.(*corev1.Service); ok {
		if len(svc.Spec.Selector) == 0 || svc.Spec.Type == corev1.ServiceTypeExternalName {
			return nil
		}
		pods, err := f.PodsOfService(svc)
		f.failed(err)
		return pods
	}
	if claim, ok := obj.(*corev1.PersistentVolumeClaim); ok {
		return f.usersOf(claim)
	}
	if node, ok := obj.(*corev1.Node); ok {
		pods, err := f.Server.Pods("", object.NodeIndex(node.Name), nil)
		f.failed(err)
		return pods
	}
	pods, err := f.PodsOwnedBy(obj.GetNamespace(), string(obj.GetUID()))
	f.failed(err)
	return pods
}

func (f *facts) Owned(owner object.Object, kind string) (out []object.Object) {
	for _, row := range f.Cfg.Consensus.Store().List(kind, owner.GetNamespace(), object.OwnerIndex(string(owner.GetUID()))) {
		if obj, err := object.SharedAny(row); !f.failed(err) {
			out = append(out, obj)
		}
	}
	return out
}

// usersOf returns the scheduled, unfinished Pods that use a claim.
func (f *facts) usersOf(claim *corev1.PersistentVolumeClaim) []*corev1.Pod {
	all, err := f.Server.Pods(claim.Namespace, "", nil)
	if f.failed(err) {
		return nil
	}
	return slices.DeleteFunc(all, func(p *corev1.Pod) bool {
		return p.Spec.NodeName == "" || core.PodFinished(p) || !slices.Contains(core.Claims(p), claim.Name)
	})
}

func (f *facts) All(kind string) (out []object.Object) {
	for _, row := range f.Cfg.Consensus.Store().List(kind, "", "") {
		if obj, err := object.SharedAny(row); !f.failed(err) {
			out = append(out, obj)
		}
	}
	return out
}

func (f *facts) Owner(child object.Object) object.Object {
	owner := object.BuiltinController(child)
	if owner == nil {
		return nil
	}
	row, ok := f.Cfg.Consensus.Store().Get(state.Key{Kind: owner.Kind, Namespace: child.GetNamespace(), Name: owner.Name})
	if !ok {
		return nil
	}
	obj, err := object.SharedAny(row)
	if f.failed(err) {
		return nil
	}
	return obj
}

func (f *facts) Scaler(obj object.Object) object.Object {
	var first *autoscalingv2.HorizontalPodAutoscaler
	for _, row := range f.Cfg.Consensus.Store().List(object.KindHorizontalPodAutoscaler, obj.GetNamespace(), object.ScalesIndex(object.KindOf(obj).Name, obj.GetName())) {
		a, err := object.Shared[autoscalingv2.HorizontalPodAutoscaler](row)
		if f.failed(err) {
			continue
		}
		if first == nil || autoscaling.Compare(a, first) < 0 {
			first = a // the leader honors only this autoscaler
		}
	}
	if first == nil {
		return nil
	}
	return first
}

func (f *facts) LastEvent(obj object.Object, reason string) string {
	var found *corev1.Event
	for _, row := range f.Store.EventsAbout(obj.GetNamespace(), string(obj.GetUID())) {
		ev, err := object.Shared[corev1.Event](row)
		if err == nil && ev.Reason == reason && (found == nil || core.CompareEvents(found, ev) < 0) {
			found = ev
		}
	}
	if found == nil {
		return ""
	}
	return found.Message
}

func (f *facts) Record(pod *corev1.Pod) (r *object.Record, missing string) {
	r, err := f.recordOf(f.ctx, pod)
	if err != nil {
		return nil, fmt.Sprintf("Could not get the Pod's history from %s: %s.", pod.Spec.NodeName, f.ErrorText(f.ctx, err))
	}
	return r, ""
}

func (f *facts) Refused(pod *corev1.Pod) (refusal *scheduling.Refusal, known bool) {
	if f.Cfg.Refusal == nil {
		return nil, false
	}
	return f.Cfg.Refusal(object.KeyOf(pod))
}

func (f *facts) Held(node string) (out []kind.Held) {
	if f.Cfg.Throttles == nil {
		return nil
	}
	for _, b := range f.Cfg.Throttles() {
		if b.Node == "" || b.Node == node {
			out = append(out, kind.Held{Why: b.Why, Since: b.Since, Until: b.Until, Open: b.Open})
		}
	}
	return out
}

func (f *facts) Leaderless(node string) *kind.Leaderless {
	if f.Cfg.Consensus.Leader() != "" {
		return nil
	}
	out := &kind.Leaderless{Since: f.Cfg.Consensus.Contact()}
	if node != f.Cfg.Name && f.Cfg.Peers.Health()[node].State != "alive" {
		out.Silent = f.Cfg.Name
	}
	return out
}

func (f *facts) PodRange() netip.Prefix { return f.Cfg.Cluster.Ranges.Pods() }
