package diagnose

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A mirroredVolume is a mirrored volume that has a claim.
type mirroredVolume struct {
	*corev1.PersistentVolume
	mirror   *backend.Mirror
	recorded *storage.VolumeState
	pods     []*corev1.Pod // the unfinished Pods that use the claim

	preview   bool
	exhausted bool // see storage.MirrorCopy
}

// mirrored returns nil unless v is mirrored, has its copies assigned and has a claim.
func (dg *Diagnoser) mirrored(v *corev1.PersistentVolume) *mirroredVolume {
	if _, released := storage.KeptUntil(v); released || v.Spec.ClaimRef == nil || v.DeletionTimestamp != nil {
		return nil
	}
	m := dg.MirrorOf(v)
	if m == nil || len(m.GetCopies()) == 0 {
		return nil
	}
	out := &mirroredVolume{PersistentVolume: v, mirror: m, recorded: dg.VolumeState(v)}
	if out.recorded.Mirror == nil {
		return nil // it has just been converted
	}
	dg.readRoom(out)

	for _, row := range dg.Cfg.Consensus.Store().List(object.KindPod, v.Spec.ClaimRef.Namespace, "") {
		pod, err := object.Shared[corev1.Pod](row) // "skein get pods" reports a decoding error
		if err == nil && !core.PodFinished(pod) && slices.Contains(core.Claims(pod), v.Spec.ClaimRef.Name) {
			out.pods = append(out.pods, pod)
		}
	}
	return out
}

func (v *mirroredVolume) subject() string {
	return "persistentvolumeclaim " + v.Spec.ClaimRef.Namespace + "/" + v.Spec.ClaimRef.Name
}

// addMirrors reports the mirrored volumes that would not survive the loss of their node, and recent
// failovers. lostVolumes reports those whose primary is lost.
func (dg *Diagnoser) addMirrors(ctx context.Context, o *Overview) error {
	var all []*mirroredVolume
	var deleted []*backend.Mirror
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindPersistentVolume, "", "") {
		pv, err := object.Shared[corev1.PersistentVolume](row)
		if err != nil {
			return err
		}
		if v := dg.mirrored(pv); v != nil {
			all = append(all, v)
		}
		if _, released := storage.KeptUntil(pv); released {
			if m := dg.MirrorOf(pv); m != nil {
				deleted = append(deleted, m)
			}
		}
	}
	slices.SortFunc(all, func(a, b *mirroredVolume) int { return strings.Compare(a.subject(), b.subject()) })
	for _, v := range all {
		dg.addRevert(o, v)
		dg.addLostSnapshots(o, v)
		if dg.lostData(v.PersistentVolume) == "" {
			dg.addMirror(o, v)
			dg.addLoneSnapshots(o, v)
			dg.addScrubs(ctx, o, v)
			dg.addDamage(ctx, o, v)
		}
	}
	dg.addDiskSpace(o, all, deleted)
	dg.addMirrorFailovers(o, all)
	return nil
}

func (dg *Diagnoser) addMirror(o *Overview, v *mirroredVolume) {
	claim := backend.ClaimOf(v.PersistentVolume)
	m := v.mirror
	primary := m.GetCopies()[0]
	if text := v.lacksRoom(); text != "" {
		o.add(objectProblem(claim, "space", v.subject()+" "+text).causedBy(diskSpaceID(primary.GetNode())))
		return
	}
	if primary.GetProblem() != "" {
		// A volume stays in use if its write-back fails.
		inUse := m.Serving && slices.ContainsFunc(v.pods, core.PodReady)
		state := "is unavailable"
		if inUse {
			state = "has a problem"
		}
		o.add(objectProblem(claim, "primary", fmt.Sprintf("%s %s on node %s: %s", v.subject(), state, primary.GetNode(), primary.GetProblem())))
		if !inUse {
			return
		}
	}
	v.addSlowdown(o)
	if text := v.shortage(); text != "" {
		p := objectProblem(claim, "mirror", v.subject()+" "+text)
		p.Remedy = cmp.Or(m.ResyncRemedy(v.PersistentVolume), p.Remedy)
		for _, c := range m.GetCopies() {
			p.Transient = p.Transient || c.GetState() == backend.CopyResyncing
			if c.GetNodeStatus() != "" {
				p.causes = append(p.causes, nodeDownID(c.GetNode()))
			}
			if c.GetFull() {
				p.causes = append(p.causes, diskSpaceID(c.GetNode()))
			}
		}
		if len(m.GetCopies()) < int(m.GetDesired()) {
			p.causes = o.downNodes()
		}
		o.add(p)
	}
	if m.Current > 1 {
		obstacle := dg.failoverObstacle(v)
		blocked := v.subject() + " cannot fail over automatically: " + v.explainObstacle(obstacle)
		switch {
		case obstacle != "" && v.staysByDesign(obstacle):
			o.Notes = append(o.Notes, blocked)
		case obstacle != "":
			o.add(objectProblem(claim, "failover", blocked).causedBy(o.downNodes()...))
		case v.hostPathWarning() != "":
			o.Notes = append(o.Notes, v.subject()+" would fail over without some files: "+v.hostPathWarning())
		}
	}
}

// staysByDesign reports whether the user has not asked for a failover, and has pinned the volume's
// Pods to their node or kept them apart with anti-affinity.
func (v *mirroredVolume) staysByDesign(obstacle string) bool {
	confined := func(pod *corev1.Pod) bool {
		if pod.Spec.NodeSelector[corev1.LabelHostname] != "" {
			return true
		}

		affinity := pod.Spec.Affinity
		return affinity != nil && affinity.PodAntiAffinity != nil &&
			len(affinity.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution) > 0
	}

	automatic := storage.OwnershipOf(v.PersistentVolume).DeviceSize > 0
	return automatic && obstacle == v.recorded.FailoverProblem && slices.ContainsFunc(v.pods, confined)
}

// shortage describes a volume with fewer current copies than desired, or returns "".
func (v *mirroredVolume) shortage() string {
	switch m := v.mirror; {
	case m.GetProblem() == "":
		return ""
	case m.Current == 1:
		return "has only one current copy: " + m.GetProblem()
	default:
		return fmt.Sprintf("has %d of %d current copies: %s", m.Current, m.GetDesired(), m.GetProblem())
	}
}

// failoverObstacle explains why a volume would not fail over to a mirror that is in sync, or
// returns "".
func (dg *Diagnoser) failoverObstacle(v *mirroredVolume) string {
	for _, pod := range v.pods {
		for _, claim := range core.Claims(pod) {
			other := dg.SharedVolumeOf(pod.Namespace, claim)
			if other == nil || storage.VolumeNode(other) == "" || storage.OwnershipOf(other).Mirrored {
				continue
			}
			if !storage.IsManaged(other) {
				return fmt.Sprintf("its Pods also use persistentvolumeclaim/%s, which is a host path on node %s", claim, storage.VolumeNode(other))
			}
			_, automatic := dg.automaticFailover(other)
			if _, exists := dg.SharedNode(storage.VolumeNode(other)); !exists {
				automatic = false // a directory on a removed node waits for the user
			}
			if !automatic && slices.Contains(v.recorded.Group, other.Name) {
				return fmt.Sprintf(`its Pods also use persistentvolumeclaim/%s, which is not mirrored; run "skein volume mirror %[1]s%s"`, claim, backend.ExplicitNamespaceFlag(pod.Namespace))
			}
		}
	}
	return v.recorded.FailoverProblem
}

// explainObstacle names the path behind the node selector of a project in place. The user has not
// written that selector.
func (v *mirroredVolume) explainObstacle(obstacle string) string {
	if obstacle != storage.ProblemNoMatch {
		return obstacle
	}

	for _, pod := range v.pods {
		template, _ := object.PodTemplateOf(pod)
		mounts, _ := placement.MountsOf(template)
		for _, volume := range pod.Spec.Volumes {
			path := mounts.Paths[volume.Name]
			if path != "" && volume.HostPath != nil {
				return fmt.Sprintf(`its Pods also mount %s, which is only on node %s; see "skein doctor failover"`, path, storage.VolumeNode(v.PersistentVolume))
			}
		}
	}
	return obstacle
}

// hostPathWarning names a host path to which the volume's Pods can write, or returns "". Such a
// path does not keep a Pod on its node.
func (v *mirroredVolume) hostPathWarning() string {
	for _, pod := range v.pods {
		if path := writableHostPath(&pod.Spec); path != "" {
			return "its Pods also write to the host path " + path + ", which stays on node " + v.mirror.GetCopies()[0].GetNode()
		}
	}
	return ""
}

func writableHostPath(spec *corev1.PodSpec) string {
	special := []corev1.HostPathType{corev1.HostPathSocket, corev1.HostPathCharDev}
	for _, volume := range spec.Volumes {
		if volume.HostPath == nil || volume.HostPath.Type != nil && slices.Contains(special, *volume.HostPath.Type) {
			continue
		}
		for _, c := range slices.Concat(spec.InitContainers, spec.Containers) {
			if slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == volume.Name && !m.ReadOnly }) {
				return volume.HostPath.Path
			}
		}
	}
	return ""
}

// lostMirrorAdvice describes what happens next to a mirrored volume whose primary is lost.
// startable lists the primary's node if that node still has the data.
func (dg *Diagnoser) lostMirrorAdvice(pv *corev1.PersistentVolume, startable []string) string {
	v := dg.mirrored(pv)
	if v == nil {
		return storage.RecoveryAdvice(pv, startable)
	}
	command := fmt.Sprintf("skein volume failover %s -n %s", pv.Spec.ClaimRef.Name, pv.Spec.ClaimRef.Namespace)
	for _, c := range v.mirror.GetCopies()[1:] {
		switch {
		case c.GetState() != backend.CopyInSync, c.GetNodeStatus() == backend.NodeRemoved:
		case c.GetNodeStatus() != "":
			startable = append(startable, c.GetNode())
		default:
			text := "the mirror on " + c.GetNode() + " is in sync"
			if obstacle := dg.failoverObstacle(v); obstacle != "" {
				obstacle, _, _ = strings.Cut(obstacle, "; ") // a conversion needs the lost node
				return text + ", but " + obstacle + "; " + storage.BlockedFailoverAdvice(pv, obstacle)
			}
			return text + ", and the volume fails over automatically"
		}
	}
	const text = "no other available copy has all writes; "
	if len(v.mirror.Stale) == 0 {
		return text + storage.RecoveryAdvice(pv, startable)
	}
	newest := slices.MaxFunc(v.mirror.Stale, func(a, b *skeinv1.MirrorCopyInfo) int { return int(a.GetStaleSince() - b.GetStaleSince()) })
	loss := "an unknown number of writes"
	if newest.GetStaleSince() > 0 {
		loss = "the writes after " + formatTime(time.Unix(newest.GetStaleSince(), 0))
	}
	force := fmt.Sprintf(`run "%s --node-is-off --force" to continue with the copy on %s and lose %s`, command, newest.GetNode(), loss)
	if len(startable) == 0 {
		return text + force
	}
	return text + "bring back node " + strings.Join(startable, " or ") + " to lose nothing, or " + force
}

func formatTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05") + " UTC" }

// mirrorLines describes each copy of a mirrored volume.
func mirrorLines(m *backend.Mirror) (lines []string) {
	for _, c := range m.GetCopies() {
		line := c.GetNode() + ": " + c.GetState()
		switch {
		case c.GetState() == backend.CopyResyncing:
			line += fmt.Sprintf(", %d%% done", c.GetResyncPercent())
		case c.GetState() == backend.CopyOutOfDate && c.GetStaleSince() > 0:
			line += " since " + formatTime(time.Unix(c.GetStaleSince(), 0))
		case c.GetState() == backend.CopyPrimary && m.Flushes > 0:
			line += fmt.Sprintf("; a flush takes %.1f ms on average", float64(m.GetFlushLatencyUs())/1000)
		}
		if c.GetNodeStatus() != "" {
			line += " (node status: " + c.GetNodeStatus() + ")"
		}
		if c.GetFull() {
			line += "; its disk is full"
		} else if c.GetProblem() != "" {
			line += "; " + c.GetProblem()
		}
		lines = append(lines, line)
	}
	return lines
}

// explainMirror describes the copies of a claim's mirrored volume, and its last failover.
func (dg *Diagnoser) explainMirror(e *printer.Explanation, obj object.Object) {
	pv, _ := obj.(*corev1.PersistentVolume)
	if claim, ok := obj.(*corev1.PersistentVolumeClaim); ok {
		pv = dg.SharedVolumeOf(claim.Namespace, claim.Name)
	}
	if pv == nil {
		return
	}
	v := dg.mirrored(pv)
	if v == nil {
		return
	}
	kind := "The volume is mirrored"
	if v.mirror.SmallCluster && len(v.mirror.GetCopies()) == 1 {
		kind = "The volume has one copy, and gets a mirror when the cluster has three nodes"
	}
	e.Add("copies", e.Now, kind, mirrorLines(v.mirror)...)
	v.explainRevert(e)
	for _, loss := range v.lostSnapshots(dg.Cfg.Now()) {
		e.Add("snapshots", e.Now, "The volume "+loss.text)
	}
	if f := v.recorded.Mirror.Failover; f != nil {
		title := "Failed over from " + f.From + " to " + f.To
		if f.From == f.To {
			title = "Continued on " + f.To + " without the other copies"
		}
		e.Add("failover", f.At, title+" at "+e.When(f.At), "because "+f.Cause+"; "+describeLoss(f))
	}
	if dg.lostData(pv) != "" {
		return // explainLostData has the advice
	}
	if text := v.shortage(); text != "" {
		e.Add("mirror", e.Now, "The volume "+text)
	}
	if text := v.lacksRoom(); text != "" {
		// The disk's users may be in other namespaces.
		e.Add("space", e.Now, "The volume "+text, `"skein status" shows what uses the disk, and how to free some of it`)
	} else if text, _ := v.slowdown(); text != "" {
		e.Add("mirror", e.Now, "The volume "+text)
	}
	if obstacle := dg.failoverObstacle(v); obstacle != "" {
		e.Add("failover", e.Now, "The volume cannot fail over automatically: "+v.explainObstacle(obstacle))
	} else if text := v.hostPathWarning(); text != "" {
		e.Add("failover", e.Now, "The volume would fail over without some files: "+text)
	}
}
