package storage

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/storage/backup"
)

// stockFrom is what claims can get, as facts tell it.
func stockFrom(from kind.Facts) *Stock {
	s := &Stock{Classes: map[string]*storagev1.StorageClass{}, Volumes: map[string]*corev1.PersistentVolume{}}
	for _, obj := range from.All("PersistentVolume") {
		s.Volumes[obj.GetName()], _ = obj.(*corev1.PersistentVolume)
	}
	for _, obj := range from.All("StorageClass") {
		s.Classes[obj.GetName()], _ = obj.(*storagev1.StorageClass)
	}
	return s
}

// explainClaim tells what a claim has, or why it has nothing, and who uses it.
func explainClaim(e *kind.Explanation, c *corev1.PersistentVolumeClaim, from kind.Facts) {
	stock, users := stockFrom(from), from.Pods(c)
	v := stock.Volumes[c.Spec.VolumeName]
	switch {
	case c.DeletionTimestamp != nil:
		e.State = e.Object + " is deleted once the last Pod that uses it has ended"
		e.Add("stopping", e.Now, "Why it is still there: "+kind.Count(len(users), "Pod")+" uses its data", podLines(users)...)
		return
	case v != nil && !Unbound(c, v):
		e.State = fmt.Sprintf("%s has persistentvolume %s of %s", e.Object, v.Name, v.Spec.Capacity.Storage())
		if where := VolumeNode(v); where != "" {
			e.State += " on " + where
		}
	default:
		e.State = fmt.Sprintf("%s waits for a volume, since %s", e.Object, e.When(c.CreationTimestamp.Time))
		explainWaiting(e, c, stock.Offer(c), len(users))
	}
	if v != nil {
		explainCopies(e, c, v, from)
	}
	explainConditions(e, c)
	if len(users) > 0 {
		e.Add("users", e.Now, "Used by "+kind.Count(len(users), "Pod"), podLines(users)...)
	} else if v != nil {
		e.Add("users", e.Now, "No Pod uses it.")
	}
}

func explainWaiting(e *kind.Explanation, c *corev1.PersistentVolumeClaim, offer Offer, users int) {
	switch {
	case c.Status.Phase == corev1.ClaimLost:
		e.Add("waiting", e.Now, "Why it waits: the node with its data was removed", RestoreCommand(c.Namespace, c.Name)+". To begin empty, delete it and apply it again.")
	case offer.Waits != "":
		e.Add("waiting", e.Now, "Why it waits: it "+offer.Waits, offer.Remedy)
	case users == 0:
		e.Add("waiting", e.Now, "Why it waits: no Pod uses it yet", "It gets its volume with the first one, on the node of that.")
	default:
		e.Add("waiting", e.Now, "Why it waits: no Pod that uses it has a node yet", "\"skein explain pod/NAME\" tells why.")
	}
}

func podLines(pods []*corev1.Pod) []string {
	var rows [][]string
	for _, p := range pods {
		rows = append(rows, []string{"pod/" + p.Name, core.PodStatus(p), kind.OrNone(p.Spec.NodeName)})
	}
	return kind.Rows(rows)
}

// explainConditions tells how old the last backup of a claim's data is, and what else was noted.
func explainConditions(e *kind.Explanation, c *corev1.PersistentVolumeClaim) {
	for _, one := range c.Status.Conditions {
		at := one.LastTransitionTime.Time
		switch {
		case one.Type == backup.BackedUp && one.Status == corev1.ConditionFalse:
			e.Add("backup", at, "Why it has no newer backup", "since "+e.When(at), kind.OneLine(one.Message))
		case one.Type == backup.BackedUp:
			e.Add("backup", one.LastProbeTime.Time, "Its last backup is of "+e.When(one.LastProbeTime.Time), kind.OneLine(one.Message))
		case one.Status == corev1.ConditionTrue:
			e.Add("condition", at, "What is wrong with it: "+string(one.Type), kind.OneLine(one.Message))
		}
	}
}
