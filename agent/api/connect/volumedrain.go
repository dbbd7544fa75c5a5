package connect

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/storage"
)

// localVolume returns a volume of p whose data is on p's node, or nil. It prefers a volume that
// cannot move.
func (s *Server) localVolume(p *corev1.Pod) (local *corev1.PersistentVolume) {
	for _, claim := range podspec.Claims(&p.Spec) {
		v := s.VolumeOf(p.Namespace, claim)
		if v == nil || storage.VolumeNode(v) != p.Spec.NodeName {
			continue
		}
		if storage.IsManual(v) {
			return v
		}
		local = cmp.Or(local, v)
	}
	return local
}

// movesWithData reports whether a Pod can leave its node together with its data.
func (s *Server) movesWithData(p *corev1.Pod) bool {
	v := s.localVolume(p)
	return v != nil && !storage.IsManual(v)
}

// movesWithMirrors reports whether a Pod leaves its node in any drain, because all volumes that move
// with it have a mirror in sync.
func (s *Server) movesWithMirrors(p *corev1.Pod) bool {
	if !s.movesWithData(p) {
		return false
	}
	group, err := object.VolumeGroup(s.Cfg.Consensus.Store(), s.localVolume(p))
	return err == nil && !slices.ContainsFunc(group, func(v *corev1.PersistentVolume) bool {
		return !storage.OwnershipOf(v).Mirrored || len(mirrorsInSync(s.VolumeState(v), s.Cfg.Now())) == 0
	})
}

// pinnedPods lists the Pods that stay on a drained node because their data is there.
type pinnedPods struct {
	movable []string // Pods that would move with --move-volumes
	static  []string // Pods whose volume was created manually and cannot move
	lines   []string // one message per Pod
}

func (a *pinnedPods) count() int { return len(a.movable) + len(a.static) }

// add records that p cannot move because its data is in v.
func (a *pinnedPods) add(p *corev1.Pod, v *corev1.PersistentVolume) {
	name := "pod/" + p.Name
	claim := "persistentvolumeclaim/" + v.Spec.ClaimRef.Name
	if storage.IsManual(v) {
		a.static = append(a.static, name)
		a.lines = append(a.lines, fmt.Sprintf("%s cannot move: the data of %s is in persistentvolume/%s, which was created manually on %s", name, claim, v.Name, p.Spec.NodeName))
		return
	}
	a.movable = append(a.movable, name)
	a.lines = append(a.lines, fmt.Sprintf("%s cannot move: the data of %s is on %s", name, claim, p.Spec.NodeName))
}

// reasons summarizes why the Pods stay.
func (a *pinnedPods) reasons(node string) (out []string) {
	if len(a.movable) > 0 {
		out = append(out, fmt.Sprintf("the data of %s is on this node and is unavailable while the node is off; move it with "+
			"\"skein node drain %s --move-volumes\"", joinFirstFew(a.movable), node))
	}
	if len(a.static) > 0 {
		out = append(out, fmt.Sprintf("the data of %s is on a manually created PersistentVolume, which cannot move and is "+
			"unavailable while the node is off", joinFirstFew(a.static)))
	}
	return out
}

// joinFirstFew joins the first few names and counts the rest.
func joinFirstFew(names []string) string {
	const limit = 5
	if more := len(names) - limit; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:limit], ", "), more)
	}
	return strings.Join(names, ", ")
}

// moveProgress describes the progress of a Pod that moves with its data, and reports whether the
// move is going ahead.
func (d *drain) moveProgress(p *corev1.Pod, v *corev1.PersistentVolume) (text string, moving bool) {
	claim := "persistentvolumeclaim/" + v.Spec.ClaimRef.Name
	move := d.VolumeState(v).Move
	switch {
	case move == nil:
		return "", true
	case move.To == "":
		return "pod/" + p.Name + " cannot move: no other node can take both the Pod and the data of " + claim + ": " + move.Problem, false
	case move.Problem != "":
		return "pod/" + p.Name + " cannot move yet: " + move.Problem, true
	case move.Stopping:
		return "pod/" + p.Name + " is stopping so that the data of " + claim + " can move to " + move.To, true
	}
	return "pod/" + p.Name + " keeps running until the data of " + claim + " is on " + move.To, true
}

// remainingVolumes names the claims whose data has yet to move.
func (d *drain) remainingVolumes() (string, error) {
	volumes, err := d.volumesOn(d.node)
	if err != nil {
		return "", err
	}
	var remaining []*corev1.PersistentVolume
	for _, v := range volumes {
		if move := d.VolumeState(v).Move; !d.request.Volumes && (move == nil || !move.Drain || !move.Stopping) {
			continue // only a mirrored volume whose Pods have stopped is left to wait for
		}
		if _, released := storage.KeptUntil(v); released && !d.movesDeleted(v) {
			continue
		}
		if storage.IsManaged(v) && !storage.OwnershipOf(v).New && !d.usedByPinnedPod(v) {
			remaining = append(remaining, v)
		}
	}
	if len(remaining) == 0 {
		return "", nil
	}
	return claimNames(remaining), nil
}

// movesDeleted reports whether the drain also moves v, the volume of a deleted claim. The volume
// stays if the node is shutting down or lost, or if no other node has room for it.
func (d *drain) movesDeleted(v *corev1.PersistentVolume) bool {
	node, ok := d.ClusterHandler.Node(d.node)
	move := d.VolumeState(v).Move
	return ok && core.NodeStatus(node) != "Lost" && d.request.Reason == object.ReasonDrain && v.DeletionTimestamp == nil && (move == nil || move.To != "")
}

// usedByPinnedPod reports whether v is used by a Pod that cannot leave the node because of another
// volume.
func (d *drain) usedByPinnedPod(v *corev1.PersistentVolume) bool {
	return slices.ContainsFunc(d.remaining, func(p *corev1.Pod) bool {
		return p.Namespace == v.Spec.ClaimRef.Namespace && slices.Contains(podspec.Claims(&p.Spec), v.Spec.ClaimRef.Name) && !d.movesWithData(p)
	})
}
