package storage

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
)

// QuarantinedData is the data left on a node that used to own a volume. The node was lost, and by
// the time it returned the volume had failed over.
type QuarantinedData struct {
	ID         string    `json:"-"` // volume ID
	Node       string    `json:"node"`
	Name       string    `json:"name"`
	Generation int64     `json:"generation"`
	Since      time.Time `json:"since"`
	Written    time.Time `json:"written,omitzero"` // time of the last known write
}

// QuarantinedOn returns the newest quarantined data on a node, or nil. An empty node name matches
// any node.
func QuarantinedOn(all []QuarantinedData, node string) (last *QuarantinedData) {
	for i := range all {
		if a := &all[i]; (node == "" || a.Node == node) && (last == nil || a.Generation > last.Generation) {
			last = a
		}
	}
	return last
}

// Converted reports whether the data is the directory from before a conversion. It then has no
// writes that the volume lacks.
func (a *QuarantinedData) Converted() bool { return strings.HasPrefix(a.Name, "converted-") }

// Text describes the data for use in messages.
func (a *QuarantinedData) Text() string {
	if a.Converted() {
		return "node " + a.Node + " still has the data from before the volume was mirrored at " + a.Since.UTC().Format(timeLayout)
	}
	if a.Written.IsZero() {
		return "node " + a.Node + " still has the data that it held when it was lost, written before " + a.Since.UTC().Format(timeLayout)
	}
	return "node " + a.Node + " still has the data that it held when it was lost, last written at " + a.Written.UTC().Format(timeLayout)
}

// timeLayout is the format of times in messages.
const timeLayout = "2006-01-02 15:04:05 UTC"

// QuarantineAdvice lists the commands that can use a volume's quarantined data.
func QuarantineAdvice(v *corev1.PersistentVolume, a *QuarantinedData) string {
	claim := v.Spec.ClaimRef
	if OwnershipOf(v).Mirrored {
		return fmt.Sprintf(`run "skein volume backup %s FILE -n %s --remains %s" to save that data, and then restore the file`, claim.Name, claim.Namespace, a.Node)
	}
	return fmt.Sprintf("run \"skein volume failover %s -n %s --remains %s --node-is-off\" to switch to that data, or \"skein "+
		"volume backup %s FILE -n %s --remains %s\" to save it",
		claim.Name, claim.Namespace, a.Node, claim.Name, claim.Namespace, a.Node)
}

// StuckDiskAdvice explains how to recover a volume whose node has a faulty disk.
func StuckDiskAdvice(v *corev1.PersistentVolume, s *VolumeState, disk string) string {
	claim := v.Spec.ClaimRef.Name + " -n " + v.Spec.ClaimRef.Namespace
	node := VolumeNode(v)
	hasReplica := slices.ContainsFunc(s.Replicas, func(c VolumeReplica) bool { return !c.At.IsZero() })
	failover := fmt.Sprintf(`power off node %s and run "skein volume failover %s --node-is-off" to fail over to the replica and lose any writes that it lacks`, node, claim)
	switch {
	case s.FailoverProblem == ProblemNoRoom || s.FailoverProblem == ProblemNoMatch:
		return "the volume cannot fail over, because " + s.FailoverProblem + "; " + BlockedFailoverAdvice(v, s.FailoverProblem)
	case OwnershipOf(v).Mirrored && s.Mirror != nil && len(s.Mirror.InSync()) > 1:
		return "the volume fails over to its mirror automatically"
	case OwnershipOf(v).Mirrored:
		return fmt.Sprintf(`no other copy has all writes: repair the disk of node %s and restart the node, or restore a backup (see "skein volume backups %s")`, node, claim)
	case disk != core.DiskHangs:
		return fmt.Sprintf(`run "skein volume copy %s" to replicate what is still readable, then %s`, claim, failover)
	case hasReplica:
		return failover
	}
	return fmt.Sprintf("the volume has no complete replica: repair the disk of node %s and restart the node, or restore a "+
		"backup (see \"skein volume backups %s\")", node, claim)
}
