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
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/printer"
	"github.com/skein-dev/skein/consensus/state"
)

// lostData says of a volume whose node is lost, or was removed, how old its copy is, and how the work
// goes on from that. It is empty of a volume whose node is there, or whose claim is gone.
func (dg *Diagnoser) lostData(v *corev1.PersistentVolume) string {
	name := storage.VolumeNode(v)
	if _, released := storage.KeptUntil(v); name == "" || released || !storage.IsOwnVolume(v) || v.Spec.ClaimRef == nil || v.DeletionTimestamp != nil {
		return ""
	}
	node, there := dg.Node(name)
	recorded := dg.VolumeState(v)
	text := fmt.Sprintf("persistentvolumeclaim/%s waits for node %s, which was removed from the cluster with its data: ", v.Spec.ClaimRef.Name, name)
	var startable []string // nodes that have the data and could be started again
	switch {
	case recorded.Missing():
		text = fmt.Sprintf("persistentvolumeclaim/%s has no data on node %s, which was reinstalled or has lost it: ", v.Spec.ClaimRef.Name, name)
	case there && core.NodeStatus(node) != "Lost":
		return ""
	case there:
		text = fmt.Sprintf("persistentvolumeclaim/%s waits for node %s, which is lost and has its data: ", v.Spec.ClaimRef.Name, name)
		startable = []string{name}
	}
	newest, away := backend.NewestCopy(recorded.Copies, nil), dg.copiesAway(recorded.Copies)
	if newest.At.IsZero() {
		if recorded.Missing() {
			return text + "there is no whole copy of it; " + storage.BringBack(v, nil) + remains(v, recorded)
		}
		return text + "there is no whole copy of it" + remains(v, recorded)
	}
	reachable := backend.NewestCopy(recorded.Copies, away)
	if reachable.At.IsZero() {
		return text + DescribeCopy(newest, node) + ", and no node with a copy is there either: " + storage.BringBack(v, append(startable, away...)) + remains(v, recorded)
	}
	text += DescribeCopy(reachable, node)
	if recorded.FailoverProblem != "" {
		return fmt.Sprintf("%s, but %s; \"skein volume failover %s -n %s\" shows the options", text, recorded.FailoverProblem, v.Spec.ClaimRef.Name, v.Spec.ClaimRef.Namespace)
	}
	if after, automatic := dg.automaticFailover(v); there && automatic {
		return text + "; the work goes on from it by itself " + FormatDuration(after) + " after the loss"
	}
	return text + failoverOf(v)
}

// failoverOf says how the work on a volume goes on from its copy.
func failoverOf(v *corev1.PersistentVolume) string {
	return fmt.Sprintf("; if the node is off for good, \"skein volume failover %s -n %s --node-is-off\" goes on from it", v.Spec.ClaimRef.Name, v.Spec.ClaimRef.Namespace)
}

// usedWith names the first of some claims that a Pod uses together with another one, empty if none is.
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

// missingData says of a claim whose volume is not in this cluster how it gets data. It is empty of any
// other, and of one whose volume a person can make again.
func (dg *Diagnoser) missingData(claim state.Key) string {
	row, there := dg.Cfg.Consensus.Store().Get(claim)
	if !there {
		return ""
	}
	c, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil || c.DeletionTimestamp != nil || !storage.Provisioned(c.Spec.VolumeName) {
		return ""
	}
	if _, there := dg.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolume, Name: c.Spec.VolumeName}); there {
		return ""
	}
	return fmt.Sprintf("persistentvolumeclaim/%s has no data in this cluster, as its volume %s is missing: %s", c.Name, c.Spec.VolumeName, storage.RestoreCommand(c.Namespace, c.Name))
}

// remains tells what an earlier owner of a volume has left, and what can be done with it.
func remains(v *corev1.PersistentVolume, recorded *storage.VolumeState) string {
	last := storage.AsideOn(recorded.Asides, "")
	if last == nil {
		return ""
	}
	return "; " + last.Text() + ": " + storage.RemainsCommands(v, last)
}

// remainsNotes tells what earlier owners have left of volumes that go on elsewhere: it may have data that
// the copy did not. Where the present owner is lost, too, that is told with its loss.
func (dg *Diagnoser) remainsNotes() (out []string, err error) {
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindPersistentVolume, "", "") {
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		asides := dg.VolumeState(v).Asides
		if _, released := storage.KeptUntil(v); len(asides) == 0 || released || v.Spec.ClaimRef == nil || v.DeletionTimestamp != nil || dg.lostData(v) != "" {
			continue
		}
		claim := backend.ClaimOf(v)
		for i := range asides {
			left := &asides[i]
			if storage.AsideOn(asides, left.Node) != left {
				continue // once the later one is removed it can be reached
			}
			out = append(out, fmt.Sprintf("persistentvolumeclaim %s/%s went on from a copy, and %s: \"skein volume backup %s FILE -n %s --remains %s\" saves that, \"skein volume rm %s -n %s --remains %s\" removes it",
				claim.Namespace, claim.Name, left.Text(), claim.Name, claim.Namespace, left.Node, claim.Name, claim.Namespace, left.Node))
		}
	}
	return out, nil
}

// copiesAway returns the nodes that have a complete replica and are down.
func (dg *Diagnoser) copiesAway(copies []storage.VolumeCopy) (out []string) {
	for _, c := range copies {
		n, there := dg.Node(c.Node)
		if !there || c.At.IsZero() {
			continue
		}
		if ready := core.NodeCondition(n, corev1.NodeReady).Status; ready == corev1.ConditionFalse || ready == corev1.ConditionUnknown {
			out = append(out, c.Node)
		}
	}
	return out
}

// DescribeCopy says of which moment a copy is, and how long before the loss of the data's node that was;
// nil: nobody knows when that was.
func DescribeCopy(c storage.VolumeCopy, node *corev1.Node) string {
	text := "the copy on " + c.Node + " is of " + c.At.UTC().Format("2006-01-02 15:04:05") + " UTC"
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

// copyAfter tells how long after the loss of its node the work on a volume goes on from its copy.
func (dg *Diagnoser) copyAfter(v *corev1.PersistentVolume) (after time.Duration, itself bool) {
	row, there := dg.Cfg.Consensus.Store().Get(backend.ClaimOf(v))
	if !there {
		return 0, false
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil {
		return 0, false
	}
	return storage.CopyAfter(claim)
}

// lostVolumes says so of all volumes whose nodes are lost, and of claims whose volumes are missing.
func (dg *Diagnoser) lostVolumes() ([]string, error) {
	var out []string
	var lost []state.Key // claims for which a failover is named
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindPersistentVolume, "", "") {
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		text := dg.lostData(v)
		if text == "" {
			continue
		}
		if before, named := strings.CutSuffix(text, failoverOf(v)); named {
			with, err := dg.usedWith(backend.ClaimOf(v), lost)
			if err != nil {
				return nil, err
			}
			if lost = append(lost, backend.ClaimOf(v)); with != "" {
				text = before + "; it goes on together with persistentvolumeclaim/" + with
			}
		}
		out = append(out, text)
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
		out = append(out, first)
	case n > 1: // of a whole cluster, after its snapshot was restored elsewhere
		const most = 5
		named := strings.Join(missing[:min(n, most)], ", ")
		if n > most {
			named += fmt.Sprintf(" and %d more", n-most)
		}
		out = append(out, fmt.Sprintf("persistentvolumeclaims %s have no data in this cluster, as their volumes are missing: \"skein volume restore CLAIM FILE -n NAMESPACE\" gives each the data of a backup", named))
	}
	return out, nil
}

// explainLostData adds to the story of a claim or a Pod, and of what makes Pods, that their data is on
// a lost node, or missing.
func (dg *Diagnoser) explainLostData(story *printer.Explanation, obj object.Object) {
	var lines []string
	switch o := obj.(type) {
	case *corev1.PersistentVolume:
		lines = append(lines, dg.lostData(o))
	case *corev1.PersistentVolumeClaim:
		if v := dg.VolumeOf(o.Namespace, o.Name); v != nil { // else the story tells why it has none
			lines = append(lines, dg.lostData(v))
		}
	case *corev1.Pod:
		lines = dg.awaitedData(o)
	default:
		pods, err := dg.PodsOwnedBy(obj.GetNamespace(), string(obj.GetUID()))
		if err != nil {
			return // the story tells of Pods that cannot be read
		}
		lines = dg.awaitedData(pods...)
	}
	lines = slices.DeleteFunc(lines, func(line string) bool { return line == "" })
	if len(lines) > 0 {
		story.Add("data", story.Now, "Where its data is", lines...)
	}
}

// awaitedData tells of the data that Pods lack which are not ready, of each claim once.
func (dg *Diagnoser) awaitedData(pods ...*corev1.Pod) (lines []string) {
	for _, pod := range pods {
		if core.PodReady(pod) || core.PodFinished(pod) {
			continue
		}
		for _, claim := range core.Claims(pod) {
			text := dg.missingData(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: pod.Namespace, Name: claim})
			if v := dg.VolumeOf(pod.Namespace, claim); v != nil {
				text = cmp.Or(dg.lostData(v), dg.heldData(pod, v))
			}
			if !slices.Contains(lines, text) {
				lines = append(lines, text)
			}
		}
	}
	return lines
}

// heldData says of a Pod that waits for a node that the one with its data takes no Pods now, and how the
// data gets to another. It is empty of any other.
func (dg *Diagnoser) heldData(pod *corev1.Pod, v *corev1.PersistentVolume) string {
	node, there := dg.Node(storage.VolumeNode(v))
	if pod.Spec.NodeName != "" || !there || !storage.IsOwnVolume(v) || v.Spec.ClaimRef == nil {
		return ""
	}
	if disk := core.StuckDisk(node); disk != "" {
		return fmt.Sprintf("persistentvolumeclaim/%s is on node %s, whose disk %s: %s", v.Spec.ClaimRef.Name, node.Name, disk, storage.PastStuckDisk(v, dg.VolumeState(v), disk))
	}
	for _, c := range node.Status.Conditions {
		if c.Status == corev1.ConditionTrue && core.Short(c.Type) {
			return fmt.Sprintf("persistentvolumeclaim/%s is on node %s, which takes no Pods now: %s; \"skein volume move %s -n %s\" takes it to another node",
				v.Spec.ClaimRef.Name, node.Name, core.FaultText(c.Type), v.Spec.ClaimRef.Name, v.Spec.ClaimRef.Namespace)
		}
	}
	return ""
}

// heldByLostNode says of a Pod that is being stopped that its node is lost, and what ends that; empty:
// the node is there.
func (dg *Diagnoser) heldByLostNode(p *corev1.Pod) string {
	if p.DeletionTimestamp == nil || p.Spec.NodeName == "" {
		return ""
	}
	if node, there := dg.Node(p.Spec.NodeName); !there || !core.NodeLost(node) {
		return ""
	}
	return core.StoppingOnLostNode(p)
}
