package storage

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/storage/backup"
)

// inventoryFrom builds an Inventory from facts.
func inventoryFrom(facts kind.Facts) *Inventory {
	s := &Inventory{Classes: map[string]*storagev1.StorageClass{}, Volumes: map[string]*corev1.PersistentVolume{}}
	for _, obj := range facts.All("PersistentVolume") {
		s.Volumes[obj.GetName()], _ = obj.(*corev1.PersistentVolume)
	}
	for _, obj := range facts.All("StorageClass") {
		s.Classes[obj.GetName()], _ = obj.(*storagev1.StorageClass)
	}
	return s
}

// explainClaim explains a claim's volume, or why it has none, and lists the Pods that use it.
func explainClaim(e *kind.Explanation, c *corev1.PersistentVolumeClaim, facts kind.Facts) {
	inventory := inventoryFrom(facts)
	users := facts.Pods(c)
	v := inventory.Volumes[c.Spec.VolumeName]
	switch {
	case c.DeletionTimestamp != nil:
		e.State = e.Object + " will be deleted once no Pod uses it"
		e.Add("stopping", e.Now, "The claim still exists: its data is in use by "+kind.Count(len(users), "Pod"), podLines(users)...)
		return
	case v != nil && !Unbound(c, v):
		capacity := v.Spec.Capacity.Storage()
		if slices.ContainsFunc(c.Status.Conditions, IsResizeCondition) {
			capacity = c.Status.Capacity.Storage()
		}
		e.State = fmt.Sprintf("%s is bound to persistentvolume %s (%s)", e.Object, v.Name, capacity)
		if node := VolumeNode(v); node != "" {
			e.State += " on " + node
		}
	default:
		e.State = fmt.Sprintf("%s has been waiting for a volume since %s", e.Object, e.When(c.CreationTimestamp.Time))
		explainWaiting(e, c, inventory.Offer(c), len(users))
	}
	if v != nil {
		explainNotMirrored(e, c, v)
		explainReplicas(e, c, v, facts)
	}
	explainConditions(e, c)
	if len(users) > 0 {
		e.Add("users", e.Now, "Used by "+kind.Count(len(users), "Pod"), podLines(users)...)
	} else if v != nil {
		e.Add("users", e.Now, "No Pod uses the claim.")
	}
}

func explainNotMirrored(e *kind.Explanation, c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) {
	why := v.Annotations[AnnotationVolumeNotMirrored]
	if why == "" {
		return
	}

	lines := []string{"When it was created: " + kind.OneLine(why)}
	if !core.IsEphemeralClaim(c) {
		lines = append(lines, fmt.Sprintf(`To convert it, run "skein volume mirror %s -n %s".`, c.Name, c.Namespace))
	}
	e.Add("directory", v.CreationTimestamp.Time, "The volume is a directory, and is not mirrored", lines...)
}

func explainWaiting(e *kind.Explanation, c *corev1.PersistentVolumeClaim, offer Offer, users int) {
	switch {
	case c.Status.Phase == corev1.ClaimLost:
		e.Add("waiting", e.Now, "The claim is lost: the node with its data was removed", RestoreCommand(c.Namespace, c.Name)+", or delete the claim and apply it again to get an empty volume")
	case offer.WaitReason != "":
		e.Add("waiting", e.Now, "The claim is pending: it "+offer.WaitReason, offer.Remedy)
	case users == 0:
		e.Add("waiting", e.Now, "The claim is pending: no Pod uses it yet", "Its volume will be created on the node of the first Pod that uses it.")
	default:
		e.Add("waiting", e.Now, "The claim is pending: no Pod that uses it has been scheduled yet", `Run "skein explain pod/NAME" to see why.`)
	}
}

func podLines(pods []*corev1.Pod) []string {
	var rows [][]string
	for _, p := range pods {
		rows = append(rows, []string{"pod/" + p.Name, core.PodStatus(p), kind.OrNone(p.Spec.NodeName)})
	}
	return kind.Rows(rows)
}

// explainConditions reports a claim's last backup and its other conditions.
func explainConditions(e *kind.Explanation, c *corev1.PersistentVolumeClaim) {
	for _, cond := range c.Status.Conditions {
		at := cond.LastTransitionTime.Time
		switch {
		case cond.Type == backup.BackedUp && cond.Status == corev1.ConditionFalse:
			e.Add("backup", at, "Backups have a problem", "since "+e.When(at), kind.OneLine(cond.Message))
		case cond.Type == backup.BackedUp:
			e.Add("backup", cond.LastProbeTime.Time, "Last backup: "+e.When(cond.LastProbeTime.Time), kind.OneLine(cond.Message))
		case cond.Type == corev1.PersistentVolumeClaimResizing:
			e.Add("resize", at, "A resize is in progress", kind.OneLine(cond.Message))
		case cond.Status == corev1.ConditionTrue:
			e.Add("condition", at, "Problem: "+string(cond.Type), kind.OneLine(cond.Message))
		}
	}
}
