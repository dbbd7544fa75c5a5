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

// dataHere returns a volume that a Pod uses and whose data is on the Pod's own node, nil if there
// is none. One that cannot move comes before others.
func (s *Server) dataHere(p *corev1.Pod) (here *corev1.PersistentVolume) {
	for _, claim := range podspec.Claims(&p.Spec) {
		v := s.VolumeOf(p.Namespace, claim)
		if v == nil || storage.VolumeNode(v) != p.Spec.NodeName {
			continue
		}
		if storage.ByHand(v) {
			return v
		}
		here = cmp.Or(here, v)
	}
	return here
}

// leavesWithData tells whether a Pod can leave its node together with its data.
func (s *Server) leavesWithData(p *corev1.Pod) bool {
	v := s.dataHere(p)
	return v != nil && !storage.ByHand(v)
}

// anchored are the Pods that stay on a drained node for their data.
type anchored struct {
	movable []string // with --move-volumes they would leave
	byHand  []string // nothing moves what a person has put there
	lines   []string // says so of each alone
}

func (a *anchored) count() int { return len(a.movable) + len(a.byHand) }

// add notes that a Pod stays for a volume.
func (a *anchored) add(p *corev1.Pod, v *corev1.PersistentVolume) {
	name, claim := "pod/"+p.Name, "persistentvolumeclaim/"+v.Spec.ClaimRef.Name
	if storage.ByHand(v) {
		a.byHand = append(a.byHand, name)
		a.lines = append(a.lines, fmt.Sprintf("%s stays: the data of %s cannot move, as persistentvolume/%s was made by hand for %s", name, claim, v.Name, p.Spec.NodeName))
		return
	}
	a.movable = append(a.movable, name)
	a.lines = append(a.lines, fmt.Sprintf("%s stays: the data of %s is on %s", name, claim, p.Spec.NodeName))
}

// reasons says why they stay, of all at once.
func (a *anchored) reasons(node string) (out []string) {
	if len(a.movable) > 0 {
		out = append(out, fmt.Sprintf("the data of %s is there, and out of reach while the node is off; \"skein node drain %s --move-volumes\" takes it along", someOf(a.movable), node))
	}
	if len(a.byHand) > 0 {
		out = append(out, fmt.Sprintf("the data of %s is on a PersistentVolume made by hand, which cannot move, and out of reach while the node is off", someOf(a.byHand)))
	}
	return out
}

// someOf lists names, the first few of many.
func someOf(names []string) string {
	const most = 5
	if more := len(names) - most; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), more)
	}
	return strings.Join(names, ", ")
}

// dataLeaves says how far a Pod is that leaves a drained node with its data; coming tells whether it
// does.
func (d *drain) dataLeaves(p *corev1.Pod, v *corev1.PersistentVolume) (text string, coming bool) {
	claim := "persistentvolumeclaim/" + v.Spec.ClaimRef.Name
	move := d.VolumeState(v).Move
	switch {
	case move == nil:
		return "", true
	case move.To == "":
		return "pod/" + p.Name + " stays: no other node takes it and the data of " + claim + ": " + move.Problem, false
	case move.Problem != "":
		return "pod/" + p.Name + " stays for now: " + move.Problem, true
	case move.Stopping:
		return "pod/" + p.Name + " stops, as the data of " + claim + " goes on to " + move.To, true
	}
	return "pod/" + p.Name + " runs until the data of " + claim + " is on " + move.To, true
}

// volumesLeft names the claims whose data is still to leave.
func (d *drain) volumesLeft() (string, error) {
	if !d.leaving.Volumes {
		return "", nil
	}
	there, err := d.volumesOn(d.node)
	if err != nil {
		return "", err
	}
	var left []*corev1.PersistentVolume
	for _, v := range there {
		if _, released := storage.KeptUntil(v); released && !d.takesDeleted(v) {
			continue
		}
		if storage.IsOwnVolume(v) && v.Annotations[storage.AnnotationVolumeNew] == "" && !d.tied(v) {
			left = append(left, v)
		}
	}
	if len(left) == 0 {
		return "", nil
	}
	return claimNames(left), nil
}

// takesDeleted tells whether the data of a deleted claim is to leave with the others. On a machine
// that goes down it waits, as on one that is off already, and where no other node has room.
func (d *drain) takesDeleted(v *corev1.PersistentVolume) bool {
	node, there := d.ClusterHandler.Node(d.node)
	move := d.VolumeState(v).Move
	return there && core.NodeStatus(node) != "Lost" && d.leaving.Reason == object.ReasonDrain && v.DeletionTimestamp == nil && (move == nil || move.To != "")
}

// tied tells whether a Pod uses a volume that stays for the sake of another one.
func (d *drain) tied(v *corev1.PersistentVolume) bool {
	return slices.ContainsFunc(d.left, func(p *corev1.Pod) bool {
		return p.Namespace == v.Spec.ClaimRef.Namespace && slices.Contains(podspec.Claims(&p.Spec), v.Spec.ClaimRef.Name) && !d.leavesWithData(p)
	})
}
