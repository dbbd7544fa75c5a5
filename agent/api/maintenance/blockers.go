package maintenance

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
)

// drainBlockers describes a Pod or an address that is still leaving a node, and a budget that does not
// allow the loss of the Pods that are on it. Either may be "".
func (s *Server) drainBlockers(node string) (moving, budget string, err error) {
	pods, err := s.Pods("", object.NodeIndex(node), nil)
	if err != nil {
		return "", "", err
	}
	unscheduled, err := s.Pods("", object.NodeIndex(""), nil)
	if err != nil {
		return "", "", err
	}
	pods = slices.DeleteFunc(pods, core.PodFinished)
	// An owner moves its Pods in turn, and records an obstacle only on the first.
	noRoom := map[types.UID]bool{}
	for _, p := range slices.Concat(pods, unscheduled) {
		_, block, _ := core.EvictionOf(p)
		if block.Reason == core.BlockedByRoom || core.PodCondition(p, corev1.PodScheduled).Status == corev1.ConditionFalse {
			noRoom[ownerOf(p)] = true
		}
	}
	for _, p := range pods {
		moving = s.leaving(p, noRoom)
		if moving != "" {
			break
		}
	}
	budget, err = s.budgetBlocker(node, pods)
	return cmp.Or(moving, routernet.RouteLeaving(s.Cfg.Consensus.Store(), node)), budget, err
}

// ownerOf returns the UID of a Pod's controller, or its own if it has none.
func ownerOf(p *corev1.Pod) types.UID {
	if owner := metav1.GetControllerOfNoCopy(p); owner != nil {
		return owner.UID
	}
	return p.UID
}

// leaving describes how a Pod is leaving its node. It returns "" for a Pod that stays. noRoom has the
// owners whose Pods fit on no other node.
func (s *Server) leaving(p *corev1.Pod, noRoom map[types.UID]bool) string {
	subject := "pod " + p.Namespace + "/" + p.Name
	if p.DeletionTimestamp != nil {
		return subject + " is stopping"
	}
	for _, claim := range core.Claims(p) {
		if v := s.VolumeOf(p.Namespace, claim); v != nil {
			if move := s.VolumeState(v).Move; move != nil && move.Problem == "" {
				return subject + " is moving with its volumes"
			}
		}
	}
	switch _, block, evicted := core.EvictionOf(p); {
	case !evicted, noRoom[ownerOf(p)]:
		return ""
	case block.Message != "":
		return subject + " cannot move: " + block.Message
	}
	return subject + " is moving to another node"
}

func (s *Server) budgetBlocker(node string, pods []*corev1.Pod) (string, error) {
	for _, row := range s.Cfg.Consensus.Store().List(object.KindPodDisruptionBudget, "", "") {
		budget, err := object.Decode[policyv1.PodDisruptionBudget](row)
		if err != nil {
			return "", err
		}
		selector, err := metav1.LabelSelectorAsSelector(budget.Spec.Selector)
		if err != nil {
			return "", err
		}
		lost := 0
		for _, p := range pods {
			if p.Namespace == budget.Namespace && core.PodReady(p) && selector.Matches(labels.Set(p.Labels)) {
				lost++
			}
		}
		if lost > int(budget.Status.DisruptionsAllowed) {
			return "the disruption budget " + budget.Namespace + "/" + budget.Name + " does not allow stopping " + backend.Plural(lost, "Pod") + " on node " + node, nil
		}
	}
	return "", nil
}

// volumeBlocker describes a mirror or a replica that is not in sync, or returns "". A copy that no
// node can hold does not count, because waiting would not help.
func (s *Server) volumeBlocker(otherNodes int) (string, error) {
	store := s.Cfg.Consensus.Store()
	for _, row := range store.List(object.KindPersistentVolumeClaim, "", "") {
		v := s.VolumeOf(row.Key.Namespace, row.Key.Name)
		if v == nil || storage.OwnershipOf(v).New {
			continue
		}
		subject := "persistentvolumeclaim " + row.Key.Namespace + "/" + row.Key.Name
		if m := s.MirrorOf(v); m != nil {
			if blocker := staleMirror(subject, m); blocker != "" {
				return blocker, nil
			}
			continue
		}
		claim, claimErr := object.Decode[corev1.PersistentVolumeClaim](row)
		assignment, assignmentErr := object.VolumeAssignmentOf(store, storage.VolumeNode(v))
		if err := cmp.Or(claimErr, assignmentErr); err != nil {
			return "", err
		}
		status := storage.ReplicaStatusOf(claim, v, s.VolumeState(v))
		if status == nil || status.Desired == 0 || len(status.Replicas) == 0 {
			continue
		}
		if assigned, ok := assignment.Volumes[v.Spec.CSI.VolumeHandle]; ok {
			status.Interval = assigned.Interval // that of its consistency group
		}
		if status.Replicas[0].At.IsZero() || status.Problem(otherNodes, s.Cfg.Now()) != "" {
			return subject + " has no recent replica", nil
		}
	}
	return "", nil
}

// staleMirror describes a copy of a mirrored volume that is not in sync, or returns "".
func staleMirror(subject string, m *backend.Mirror) string {
	for _, c := range m.GetCopies() {
		if c.GetState() != backend.CopyPrimary && c.GetState() != backend.CopyInSync {
			return "the mirror of " + subject + " on node " + c.GetNode() + " is not in sync"
		}
	}
	return ""
}
