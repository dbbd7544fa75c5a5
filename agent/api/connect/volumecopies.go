package connect

import (
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/diagnose"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// A holding is what a node has of the data of volumes.
type holding struct {
	last   []*corev1.PersistentVolume    // nobody else has it
	copied []*corev1.PersistentVolume    // it owns them, and another node has a copy
	newest map[string]storage.VolumeCopy // of each of copied, by name
}

// holdingOf sorts the volumes of which a node has the data, or a copy.
func (s *Server) holdingOf(name string) (h holding, err error) {
	h.newest = map[string]storage.VolumeCopy{}
	there := func(node string) bool {
		n, is := s.Node(node)
		return is && node != name && core.NodeStatus(n) != "Lost"
	}
	for _, row := range s.Cfg.Consensus.Store().List(object.KindPersistentVolume, "", "") {
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return h, err
		}
		recorded, err := object.VolumeStateOf(s.Cfg.Consensus.Store(), v)
		if err != nil {
			return h, err
		}
		copies := recorded.Copies
		if v.Spec.ClaimRef == nil || v.DeletionTimestamp != nil {
			continue
		}
		owner, own := storage.VolumeNode(v), storage.CopyOn(copies, name)
		others := slices.ContainsFunc(copies, func(c storage.VolumeCopy) bool { return !c.At.IsZero() && there(c.Node) })
		switch {
		case owner == name && others:
			h.copied, h.newest[v.Name] = append(h.copied, v), backend.NewestCopy(copies, nil)
		case owner == name, own != nil && !own.At.IsZero() && (!there(owner) || recorded.Missing()) && !others:
			h.last = append(h.last, v)
		}
	}
	return h, nil
}

// keep refuses to give up a node for the sake of its data. One that is lost is no loss where
// another has a copy, nor for the sake of data that was deleted.
func (h holding) keep(node *corev1.Node) error {
	last := slices.Clone(h.last)
	hint := "copy the data elsewhere first, or give it up with --volumes"
	switch {
	case core.NodeStatus(node) == "Lost":
		last = slices.DeleteFunc(last, deleted)
		hint = "start the node again if that is possible; --volumes gives the data up for good"
	case waitsForAnother(last, node.Name) != nil:
		v := waitsForAnother(last, node.Name)
		hint = fmt.Sprintf("if node %s is off for good, \"skein volume failover %s -n %s --node-is-off\" has the work go on from this copy, and then it can be moved; --volumes gives the data up",
			storage.VolumeNode(v), v.Spec.ClaimRef.Name, v.Spec.ClaimRef.Namespace)
	case !slices.ContainsFunc(last, func(v *corev1.PersistentVolume) bool { return !deleted(v) }):
		hint = "\"skein volume undelete\" brings back what you need; --volumes gives the data up for good"
	}
	if len(last) > 0 {
		return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitUnsafe, hint,
			"node %s has the only copy of the data of %s; nothing was changed", node.Name, claimNames(last))
	}
	if len(h.copied) > 0 && core.NodeStatus(node) != "Lost" {
		return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitUnsafe, "\"skein node drain "+node.Name+" --move-volumes\" takes it along; --volumes goes on from the copies",
			"node %s has newer data of %s than there is in copies; nothing was changed", node.Name, claimNames(h.copied))
	}
	return nil
}

// waitsForAnother finds a volume of which a node has the copy alone, while the node that has the data
// is lost: such a copy cannot be taken elsewhere.
func waitsForAnother(volumes []*corev1.PersistentVolume, node string) *corev1.PersistentVolume {
	for _, v := range volumes {
		if !deleted(v) && storage.VolumeNode(v) != node {
			return v
		}
	}
	return nil
}

// deleted tells whether the data of a volume is kept for a while only, as its claim was deleted.
func deleted(v *corev1.PersistentVolume) bool {
	_, released := storage.KeptUntil(v)
	return released && v.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimRetain
}

// owned are the volumes that are lost with a node.
func (h holding) owned(node string) []*corev1.PersistentVolume {
	return slices.DeleteFunc(slices.Clone(h.last), func(v *corev1.PersistentVolume) bool { return storage.VolumeNode(v) != node })
}

// nextSteps says how the volumes of a removed node fail over, with one line for the claims that
// Pods use together.
func (s *Server) nextSteps(h holding, node *corev1.Node) (string, error) {
	var out strings.Builder
	listed := map[state.Key]bool{}
	for _, v := range h.copied {
		claim := backend.ClaimOf(v)
		if _, released := storage.KeptUntil(v); released || listed[claim] {
			continue
		}
		// Not only the node's Pods: those of a lost node may have been replaced by Pending ones.
		pods, err := s.Pods(claim.Namespace, "", nil)
		if err != nil {
			return "", err
		}
		names := claim.Namespace + "/" + claim.Name
		listed[claim] = true
		for _, other := range h.copied {
			if _, released := storage.KeptUntil(other); !released && !listed[backend.ClaimOf(other)] && backend.UsedTogether(pods, claim, backend.ClaimOf(other)) {
				listed[backend.ClaimOf(other)] = true
				names += ", " + claim.Namespace + "/" + backend.ClaimOf(other).Name
			}
		}
		if problem := s.VolumeState(v).FailoverProblem; problem != "" {
			fmt.Fprintf(&out, "\n%s cannot fail over yet: %s; \"skein volume failover %s -n %s\" shows the options", names, problem, claim.Name, claim.Namespace)
			continue
		}
		fmt.Fprintf(&out, "\nthe data of %s goes on from its copy by \"skein volume failover %s -n %s --node-is-off\": %s",
			names, claim.Name, claim.Namespace, diagnose.DescribeCopy(h.newest[v.Name], node))
	}
	return out.String(), nil
}
