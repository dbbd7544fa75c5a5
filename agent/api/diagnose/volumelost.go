package diagnose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// lostData describes a volume whose node is lost or removed. The text gives the age of the replica
// and explains how to fail over. lostData returns "" if the node is available or the claim is
// deleted. It also describes a mirrored volume that waits for another node after a recovery.
func (dg *Diagnoser) lostData(v *corev1.PersistentVolume) string {
	name := storage.VolumeNode(v)
	if _, released := storage.KeptUntil(v); name == "" || released || !storage.IsManaged(v) || v.Spec.ClaimRef == nil || v.DeletionTimestamp != nil {
		return ""
	}
	node, exists := dg.SharedNode(name)
	recorded := dg.VolumeState(v)
	if recorded.Unconfirmed != nil {
		return dg.describeUnconfirmed(v, recorded.Unconfirmed)
	}
	claim := v.Spec.ClaimRef.Namespace + "/" + v.Spec.ClaimRef.Name
	text := fmt.Sprintf("persistentvolumeclaim %s is waiting for node %s, which was removed from the cluster with its data: ", claim, name)
	var startable []string // nodes that have the data and could be started again
	switch {
	case recorded.Missing():
		text = fmt.Sprintf("persistentvolumeclaim %s has no data on node %s, which was reinstalled or lost the data: ", claim, name)
	case exists && core.NodeStatus(node) != "Lost":
		return ""
	case exists:
		text = fmt.Sprintf("persistentvolumeclaim %s is waiting for node %s, which has the claim's data but is lost: ", claim, name)
		startable = []string{name}
	}
	if storage.OwnershipOf(v).Mirrored {
		return text + dg.lostMirrorAdvice(v, startable)
	}
	newest := backend.NewestCopy(recorded.Replicas, nil)
	down := dg.downReplicaNodes(recorded.Replicas)
	if newest.At.IsZero() {
		if recorded.Missing() {
			return text + "there is no complete replica; " + storage.RecoveryAdvice(v, nil) + describeQuarantined(v, recorded)
		}
		return text + "there is no complete replica" + describeQuarantined(v, recorded)
	}
	reachable := backend.NewestCopy(recorded.Replicas, down)
	if reachable.At.IsZero() {
		return text + DescribeReplica(newest, node) + ", but all nodes with a replica are down too: " + storage.RecoveryAdvice(v, append(startable, down...)) + describeQuarantined(v, recorded)
	}
	text += DescribeReplica(reachable, node)
	if recorded.FailoverProblem != "" {
		return text + ", but " + recorded.FailoverProblem + "; " + storage.BlockedFailoverAdvice(v, recorded.FailoverProblem)
	}
	if after, automatic := dg.automaticFailover(v); exists && automatic {
		return text + "; the volume fails over automatically " + FormatDuration(after) + " after the node is lost"
	}
	return text + failoverHint(v)
}

// failoverHint explains how to fail a volume over to its replica.
func failoverHint(v *corev1.PersistentVolume) string {
	return `; start the node, or make sure that it is powered off and fail over with "` + failoverCommand(v) + ` --node-is-off"`
}

// failoverCommand returns the command that shows what a failover would lose, and how to confirm it.
func failoverCommand(v *corev1.PersistentVolume) string {
	return "skein volume failover " + v.Spec.ClaimRef.Name + " -n " + v.Spec.ClaimRef.Namespace
}

// usedWith returns the first of others that a Pod uses together with claim, or "".
func (dg *Diagnoser) usedWith(claim state.Key, others []state.Key) (string, error) {
	if len(others) == 0 {
		return "", nil
	}
	pods, err := dg.Pods(claim.Namespace, "", nil)
	if err != nil {
		return "", err
	}
	for _, other := range others {
		if backend.UsedTogether(pods, claim, other) {
			return other.Name, nil
		}
	}
	return "", nil
}

// missingData explains how to restore a claim whose volume is missing from this cluster. It returns
// "" for all other claims, and for a claim whose volume the user can recreate manually.
func (dg *Diagnoser) missingData(claim state.Key) string {
	row, exists := dg.Cfg.Consensus.Store().Get(claim)
	if !exists {
		return ""
	}
	c, err := object.Shared[corev1.PersistentVolumeClaim](row)
	if err != nil || c.DeletionTimestamp != nil || !storage.Provisioned(c.Spec.VolumeName) {
		return ""
	}
	if _, exists := dg.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolume, Name: c.Spec.VolumeName}); exists {
		return ""
	}
	return fmt.Sprintf("persistentvolumeclaim %s/%s has no data in this cluster because its volume %s is missing: %s; "+
		"if the restore of a cluster backup was interrupted, repeat that instead", c.Namespace, c.Name, c.Spec.VolumeName, storage.RestoreCommand(c.Namespace, c.Name))
}

// describeQuarantined describes the data left on a node that previously owned a volume, and the
// commands for using that data.
func describeQuarantined(v *corev1.PersistentVolume, recorded *storage.VolumeState) string {
	last := storage.QuarantinedOn(recorded.Quarantined, "")
	if last == nil {
		return ""
	}
	return "; " + last.Text() + ": " + storage.QuarantineAdvice(v, last)
}

// quarantineNotes describes the data left on the previous owners of volumes that failed over. That
// data may contain writes that never reached the replica. If the current owner is lost too,
// lostData reports the data instead.
func (dg *Diagnoser) quarantineNotes() (out []string, err error) {
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindPersistentVolume, "", "") {
		v, err := object.Shared[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		quarantined := dg.VolumeState(v).Quarantined
		if _, released := storage.KeptUntil(v); len(quarantined) == 0 || released || v.Spec.ClaimRef == nil || v.DeletionTimestamp != nil || dg.lostData(v) != "" {
			continue
		}
		claim := backend.ClaimOf(v)
		for i := range quarantined {
			entry := &quarantined[i]
			if storage.QuarantinedOn(quarantined, entry.Node) != entry || entry.Converted() {
				continue // only the newest entry on each node is accessible, and a conversion loses nothing
			}
			if backend.FailsOverTo(v, entry.Node, entry.Name) {
				continue
			}
			out = append(out, fmt.Sprintf("persistentvolumeclaim %s/%s failed over to a replica, and %s: save that data with \"skein "+
				"volume backup %s FILE -n %s --remains %s\" or permanently delete it with \"skein volume rm %s -n %s --remains %s\"",
				claim.Namespace, claim.Name, entry.Text(), claim.Name, claim.Namespace, entry.Node, claim.Name, claim.Namespace, entry.Node))
		}
	}
	return out, nil
}

// downReplicaNodes returns the nodes that have a complete replica and are down.
func (dg *Diagnoser) downReplicaNodes(copies []storage.VolumeReplica) (out []string) {
	for _, c := range copies {
		n, exists := dg.SharedNode(c.Node)
		if !exists || c.At.IsZero() {
			continue
		}
		if ready := core.NodeCondition(n, corev1.NodeReady).Status; ready == corev1.ConditionFalse || ready == corev1.ConditionUnknown {
			out = append(out, c.Node)
		}
	}
	return out
}

// DescribeReplica describes when a replica was taken, and how long before the loss of node that
// was. node is the volume's owner, and may be nil.
func DescribeReplica(c storage.VolumeReplica, node *corev1.Node) string {
	text := "the replica on " + c.Node + " is from " + c.At.UTC().Format("2006-01-02 15:04:05") + " UTC"
	if c.Empty() {
		text += ", when the volume was empty"
	}
	if node == nil || core.NodeStatus(node) != "Lost" {
		return text
	}
	if lost := core.NodeCondition(node, corev1.NodeReady).LastTransitionTime.Time; lost.After(c.At) {
		text += ", " + lost.Sub(c.At).Round(time.Second).String() + " before the node was lost"
	}
	return text
}

// copyAfter reports whether a volume's claim enables automatic failover, and how long after the
// loss of the volume's node.
func (dg *Diagnoser) copyAfter(v *corev1.PersistentVolume) (after time.Duration, enabled bool) {
	row, exists := dg.Cfg.Consensus.Store().Get(backend.ClaimOf(v))
	if !exists {
		return 0, false
	}
	claim, err := object.Shared[corev1.PersistentVolumeClaim](row)
	if err != nil {
		return 0, false
	}
	return storage.FailoverAfter(claim)
}

// lostVolumes describes all volumes whose nodes are lost and all claims whose volumes are missing.
func (dg *Diagnoser) lostVolumes() ([]Problem, error) {
	var out []Problem
	var lost []state.Key // claims for which a failover command was printed
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindPersistentVolume, "", "") {
		v, err := object.Shared[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		text := dg.lostData(v)
		if text == "" {
			continue
		}
		if wait := dg.VolumeState(v).Unconfirmed; wait != nil {
			out = append(out, dg.unconfirmedProblem(v, wait))
			continue
		}
		problem := objectProblem(backend.ClaimOf(v), "data", text).causedBy(nodeDownID(storage.VolumeNode(v)))
		if before, named := strings.CutSuffix(text, failoverHint(v)); named {
			problem.Remedy = failoverCommand(v)
			problem.waitsForUser = true
			partner, err := dg.usedWith(backend.ClaimOf(v), lost)
			if err != nil {
				return nil, err
			}

			lost = append(lost, backend.ClaimOf(v))
			if partner != "" {
				problem.Summary = before + "; it fails over together with persistentvolumeclaim/" + partner
			}
		}
		out = append(out, problem)
	}
	var missing []string
	first := ""
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindPersistentVolumeClaim, "", "") {
		if text := dg.missingData(row.Key); text != "" {
			missing = append(missing, row.Key.Namespace+"/"+row.Key.Name)
			first = cmp.Or(first, text)
		}
	}
	switch n := len(missing); {
	case n == 1:
		out = append(out, clusterProblem("volumes", "skein get pvc -A", first))
	case n > 1: // typically after a snapshot was restored on a new cluster
		const limit = 5
		named := strings.Join(missing[:min(n, limit)], ", ")
		if n > limit {
			named += fmt.Sprintf(" and %d more", n-limit)
		}
		out = append(out, clusterProblem("volumes", "skein get pvc -A", fmt.Sprintf("persistentvolumeclaims %s have no data in this cluster because their volumes are missing: "+
			"restore a cluster backup with \"skein backup restore\", or each from a file with \"skein volume restore CLAIM FILE -n NAMESPACE\"", named)))
	}
	return out, nil
}

// explainLostData notes that the data of a volume, claim, Pod or workload is missing or on a lost
// node.
func (dg *Diagnoser) explainLostData(explanation *printer.Explanation, obj object.Object) {
	var lines []string
	switch o := obj.(type) {
	case *corev1.PersistentVolume:
		lines = append(lines, dg.lostData(o))
	case *corev1.PersistentVolumeClaim:
		if v := dg.SharedVolumeOf(o.Namespace, o.Name); v != nil { // for an unbound claim, the explanation already gives the reason
			lines = append(lines, dg.lostData(v))
		}
	case *corev1.Pod:
		lines = dg.awaitedData(o)
	default:
		pods, err := dg.PodsOwnedBy(obj.GetNamespace(), string(obj.GetUID()))
		if err != nil {
			return // the rest of the explanation reports the error
		}
		lines = dg.awaitedData(pods...)
	}
	lines = slices.DeleteFunc(lines, func(line string) bool { return line == "" })
	if len(lines) > 0 {
		explanation.Add("data", explanation.Now, "Volume data is unavailable", lines...)
	}
}

// awaitedData describes the unavailable data that unready Pods need, once per claim.
func (dg *Diagnoser) awaitedData(pods ...*corev1.Pod) (lines []string) {
	for _, pod := range pods {
		if core.PodReady(pod) || core.PodFinished(pod) {
			continue
		}
		for _, claim := range core.Claims(pod) {
			text := dg.missingData(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: pod.Namespace, Name: claim})
			if v := dg.SharedVolumeOf(pod.Namespace, claim); v != nil {
				text = cmp.Or(dg.lostData(v), dg.heldData(pod, v))
			}
			if !slices.Contains(lines, text) {
				lines = append(lines, text)
			}
		}
	}
	return lines
}

// heldData explains that an unscheduled Pod's data is on a node that accepts no Pods, and how to
// move the data. It returns "" if that is not the case.
func (dg *Diagnoser) heldData(pod *corev1.Pod, v *corev1.PersistentVolume) string {
	node, exists := dg.SharedNode(storage.VolumeNode(v))
	if pod.Spec.NodeName != "" || !exists || !storage.IsManaged(v) || v.Spec.ClaimRef == nil {
		return ""
	}
	if disk := core.StuckDisk(node); disk != "" {
		return fmt.Sprintf("persistentvolumeclaim/%s is on node %s, whose disk %s: %s", v.Spec.ClaimRef.Name, node.Name, disk, storage.StuckDiskAdvice(v, dg.VolumeState(v), disk))
	}
	for _, c := range node.Status.Conditions {
		// A full node still accepts the Pods whose data it holds.
		if c.Status == corev1.ConditionTrue && core.BlocksNewPods(c.Type) && c.Type != corev1.NodeDiskPressure {
			return fmt.Sprintf("persistentvolumeclaim/%s is on node %s, which is not accepting Pods: %s; move the volume "+
				"to another node with \"skein volume move %s -n %s\"",
				v.Spec.ClaimRef.Name, node.Name, core.ConditionText(c.Type), v.Spec.ClaimRef.Name, v.Spec.ClaimRef.Namespace)
		}
	}
	return ""
}

// heldByNode explains that a Pod cannot finish terminating because its node is lost or cannot remove
// it. It returns "" if that is not the case.
func (dg *Diagnoser) heldByNode(p *corev1.Pod) string {
	if p.DeletionTimestamp == nil || p.Spec.NodeName == "" {
		return ""
	}
	if node, exists := dg.SharedNode(p.Spec.NodeName); !exists || !core.NodeLost(node) {
		return core.CleanupFailure(p)
	}
	return core.StoppingOnLostNode(p)
}
