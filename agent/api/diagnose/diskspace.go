package diagnose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/headroom"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// Thin copies reserve nothing, so any file on their disk can make their writes wait.

const (
	// The disk usages, in percent, from which status has a warning and a problem.
	spaceWarningPercent = 80
	spaceProblemPercent = 85

	maxDiskUsers = 3 // how many are named
)

func diskSpaceID(node string) string { return nodeProblem(node, "space", "").ID }

// addDiskSpace reports the nodes on which thin copies have no room, or will soon have none. deleted
// describes the volumes of deleted claims, which still take space.
func (dg *Diagnoser) addDiskSpace(o *Overview, all []*mirroredVolume, deleted []*backend.Mirror) {
	mirrors := slices.Clone(deleted)
	previews := map[*backend.Mirror]bool{} // they are full long before their disks
	full := map[string]bool{}
	for _, v := range all {
		mirrors = append(mirrors, v.mirror)
		previews[v.mirror] = v.preview
		if v.exhausted && !v.preview {
			full[v.mirror.GetCopies()[0].GetNode()] = true
		}
	}

	hasThin := map[string]bool{}
	for _, m := range mirrors {
		for _, c := range m.GetCopies() {
			node := c.GetNode()
			hasThin[node] = hasThin[node] || m.GetThin() && c.GetNodeStatus() == ""
			if c.GetFull() && !previews[m] {
				full[node] = true
			}
		}
	}

	for _, n := range o.Nodes {
		if hasThin[n.Name] {
			dg.addNodeSpace(o, n.Name, full[n.Name], all)
		}
	}
}

// addNodeSpace reports the disk of one node. hasFullCopy is true if a copy has found no room there.
func (dg *Diagnoser) addNodeSpace(o *Overview, node string, hasFullCopy bool, all []*mirroredVolume) {
	var disk storage.DiskUsage
	if dg.Cfg.DiskUsage != nil {
		disk, _ = dg.Cfg.DiskUsage(node) // the zero value shows no usage
	}
	percent := 100 * (disk.Size - disk.Free) / max(1, disk.Size)
	limit := 100 - headroom.ForWrites(100)
	full := hasFullCopy || percent >= limit
	if !full && percent < spaceWarningPercent {
		return
	}

	text := fmt.Sprintf("the disk of node %s is %d%% full, and its thin volumes stop growing at about %d%%", node, percent, limit-headroom.Slack(100))
	if full {
		text = fmt.Sprintf("the disk of node %s is full: its thin volumes cannot grow, because the last %d%% are kept for the node itself",
			node, 100-limit)
	}

	everyUser := dg.diskUsers(node, disk)
	users := everyUser[:min(len(everyUser), maxDiskUsers)]
	var names []string
	for _, user := range users {
		names = append(names, user.name+" ("+bytesize.BinaryWithUnit(user.bytes)+")")
	}
	if len(names) > 0 {
		text += "; the largest users are " + strings.Join(names, ", ")
	}

	commands := freeingCommands(everyUser)
	deletesData := len(commands) > 0
	commands = append(commands, "skein image prune")
	text += `; free up space with "` + strings.Join(commands, `" or "`) + `", enlarge the disk, or add a node`
	if deletesData {
		text += "; deleting a volume or a snapshot is permanent, and it may be the only copy of its data"
	}
	for _, v := range all {
		primary := v.mirror.GetCopies()[0]
		if primary.GetFull() && primary.GetNode() == node && len(users) > 0 && users[0].volume == v.Name {
			text += "; " + dg.deleteFilesAdvice(v)
		}
	}

	if !full && percent < spaceProblemPercent {
		o.Warnings = append(o.Warnings, text)
		return
	}
	o.add(nodeProblem(node, "space", text).withRemedy("skein volume ls -A"))
}

// deleteFilesAdvice explains how to delete files in a volume whose primary is full. A deletion would
// wait behind the other writes.
func (dg *Diagnoser) deleteFilesAdvice(v *mirroredVolume) string {
	stop := "scale its workload to zero"
	start := "scale it up again"
	if name, replicas := dg.scalableWorkload(v.pods); replicas > 0 {
		flag := backend.ExplicitNamespaceFlag(v.Spec.ClaimRef.Namespace)
		stop = fmt.Sprintf(`run "skein scale %s --replicas 0%s"`, name, flag)
		start = fmt.Sprintf(`run "skein scale %s --replicas %d%s"`, name, replicas, flag)
	}
	return "to make room in " + v.subject() + " itself, " + stop + ", which discards the waiting writes, then " + start +
		" and delete files; write no new data until this problem has cleared"
}

// scalableWorkload returns the Deployment or StatefulSet that has all the Pods, as KIND/NAME.
// replicas is 0 if there is none.
func (dg *Diagnoser) scalableWorkload(pods []*corev1.Pod) (name string, replicas int32) {
	var key state.Key
	for i, pod := range pods {
		owner := state.Key{Namespace: pod.Namespace}
		owner.Kind, owner.Name = object.WorkloadOf(pod)
		if i > 0 && owner != key {
			return "", 0
		}
		key = owner
	}

	row, exists := dg.Cfg.Consensus.Store().Get(key)
	if !exists {
		return "", 0
	}
	workload, _ := object.SharedAny(row) // the advice then has no commands

	var desired *int32
	switch w := workload.(type) {
	case *appsv1.Deployment:
		desired = w.Spec.Replicas
	case *appsv1.StatefulSet:
		desired = w.Spec.Replicas
	}
	if desired == nil {
		return "", 0
	}
	return strings.ToLower(key.Kind) + "/" + key.Name, *desired
}

// A diskUser is something that takes space on a node's disk.
type diskUser struct {
	name    string
	bytes   int64
	command string // frees the space without I/O on a volume, or is empty
	volume  string // the PersistentVolume's name, if this is the data of an existing claim
	preview bool
}

// freeingCommands returns the commands of the largest users. While previews take space, it returns only
// theirs, because production comes first.
func freeingCommands(users []diskUser) (commands []string) {
	isProduction := func(user diskUser) bool { return !user.preview }
	if previews := slices.DeleteFunc(slices.Clone(users), isProduction); len(previews) > 0 {
		users = previews
	}

	for _, user := range users[:min(len(users), maxDiskUsers)] {
		if user.command != "" && !slices.Contains(commands, user.command) {
			commands = append(commands, user.command)
		}
	}
	return commands
}

// diskUsers returns the users of a node's disk, the largest first.
func (dg *Diagnoser) diskUsers(node string, disk storage.DiskUsage) []diskUser {
	var users []diskUser
	other := disk.Size - disk.Free
	for id, bytes := range disk.Volumes {
		for _, user := range dg.usersForVolume(node, id, bytes) {
			users = append(users, user)
			other -= user.bytes
		}
	}
	users = append(users, diskUser{name: "container images and other files", bytes: other})

	users = slices.DeleteFunc(users, func(user diskUser) bool { return user.bytes <= 0 })
	slices.SortFunc(users, func(a, b diskUser) int {
		return cmp.Or(cmp.Compare(b.bytes, a.bytes), strings.Compare(a.name, b.name))
	})
	return users
}

// usersForVolume describes the data and the snapshots of a volume on a node. It returns nothing for
// a volume that the cluster does not know.
func (dg *Diagnoser) usersForVolume(node, id string, bytes int64) []diskUser {
	row, exists := dg.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolume, Name: id})
	if !exists {
		return nil
	}
	pv, err := object.Shared[corev1.PersistentVolume](row)
	if err != nil || pv.Spec.ClaimRef == nil {
		return nil // addMirrors reports an error
	}

	var snapshots int64
	if dg.Cfg.MirrorReports != nil && storage.OwnershipOf(pv).Mirrored {
		report, _ := dg.Cfg.MirrorReports(node, id) // a missing report lists nothing
		snapshots = report.Snapshots.Bytes()
	}

	claim := pv.Spec.ClaimRef
	name := "persistentvolumeclaim " + claim.Namespace + "/" + claim.Name
	if _, released := storage.KeptUntil(pv); released {
		// The command names the volume, because a new claim may have the old one's name.
		user := diskUser{name: "the deleted " + name, bytes: bytes + snapshots, command: "skein delete pv " + pv.Name + " --force"}
		if storage.Replaced(pv) {
			user.name = "the replaced data of " + name
		}
		return []diskUser{user}
	}
	if _, preview := dg.Cfg.Consensus.Store().Get(object.ProjectCopyKey(claim.Namespace)); preview {
		command := "skein down --volumes -p " + claim.Namespace
		return []diskUser{{name: "the preview's " + name, bytes: bytes + snapshots, command: command, volume: pv.Name, preview: true}}
	}

	deleteSnapshot := "skein volume snapshot " + claim.Name + " --delete NAME" + backend.ExplicitNamespaceFlag(claim.Namespace)
	return []diskUser{
		{name: name, bytes: bytes, volume: pv.Name},
		{name: "the snapshots of " + name, bytes: snapshots, command: deleteSnapshot},
	}
}

// readRoom sets the fields of v that lacksRoom needs.
func (dg *Diagnoser) readRoom(v *mirroredVolume) {
	_, v.preview = dg.Cfg.Consensus.Store().Get(object.ProjectCopyKey(v.Spec.ClaimRef.Namespace))

	primary := v.mirror.GetCopies()[0]
	if dg.Cfg.MirrorReports != nil && primary.GetNodeStatus() == "" {
		report, _ := dg.Cfg.MirrorReports(primary.GetNode(), v.Name) // a missing report shows no problem
		v.exhausted = report.Exhausted
	}
}

// lacksRoom describes a volume that cannot grow because of its disks, or returns "".
func (v *mirroredVolume) lacksRoom() string {
	primary := v.mirror.GetCopies()[0]
	switch {
	case !primary.GetFull() && !v.exhausted:
		return ""
	case v.preview:
		return fmt.Sprintf("has no room: a preview stops growing when the disk of node %s is %d%% full; delete files in it, or the preview",
			primary.GetNode(), 100-headroom.ForPreviews(100)-headroom.Slack(100))
	case !primary.GetFull():
		return `has no room: new data fails with "No space left on device", because the disk of node ` + primary.GetNode() +
			" is full; delete files or snapshots, or free up other space there"
	}
	return "has no room: its writes wait, because the disk of node " + primary.GetNode() + " is full; " +
		"they continue when that node has room, or after a failover to one that has"
}
