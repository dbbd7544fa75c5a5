package binding

import (
	"fmt"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// A volumeKind is the kind of volume that a claim gets. The zero value is a directory.
type volumeKind struct {
	mirrored   bool
	thin       bool
	deviceSize int64
	automatic  bool // it is mirrored, but may also be a directory

	// notMirrored is why a claim gets a directory although there is an automatic class. intended is
	// true if the claim asks for that.
	notMirrored string
	intended    bool
}

// chooseKind returns the kind of a new volume on a node, regardless of the claim's Pods.
func chooseKind(c *cache.Cache, inventory *storage.Inventory, claim *corev1.PersistentVolumeClaim, node string) volumeKind {
	c.Lock()
	defer c.Unlock()

	switch {
	case inventory.Automatic(claim):
		return automaticKind(c, claim, node)
	case inventory.Mirrors(claim):
		return volumeKind{mirrored: true, thin: storage.RequestsThin(claim)}
	case inventory.MissesDefault(claim):
		why := fmt.Sprintf("it names StorageClass %q, which does not exist; the default class applies only to claims that name none",
			inventory.ClassOf(claim))
		return volumeKind{notMirrored: why}
	}
	return volumeKind{}
}

// automaticKind is chooseKind for an automatic class. The caller holds the cache's lock.
func automaticKind(c *cache.Cache, claim *corev1.PersistentVolumeClaim, node string) volumeKind {
	if why, intended := storage.DirectoryReason(claim); why != "" {
		return volumeKind{notMirrored: why, intended: intended}
	}

	support := c.Support()
	if why := support.AutomaticObstacle(); why != "" {
		return volumeKind{notMirrored: why}
	}
	if why := c.MirrorObstacle(node); why != "" {
		return volumeKind{notMirrored: why}
	}

	deviceSize := support.DeviceSize(node)
	switch {
	case deviceSize == 0 && claim.Spec.Resources.Requests.Storage().CmpInt64(mirrorstate.MinSize) < 0:
		return volumeKind{notMirrored: "node " + node + " enforces the claim's size, and a mirrored volume needs at least " +
			bytesize.BinaryWithUnit(mirrorstate.MinSize)}
	case c.Balance(node).ForData < storage.ThinOverhead:
		// A directory may use the headroom, but a thin volume would wait.
		return volumeKind{notMirrored: "the disk of node " + node + " is nearly full"}
	}
	return volumeKind{mirrored: true, thin: true, deviceSize: deviceSize, automatic: true}
}

// chooseKinds returns the kinds of the volumes that a Pod on node needs to have provisioned, by
// claim. prepareClaim has accepted all of the Pod's claims.
func (tx *Transaction) chooseKinds(pod *corev1.Pod, node string, picked picks) (map[state.Key]volumeKind, error) {
	kinds := map[state.Key]volumeKind{}
	anyAutomatic := false
	anchor := "" // a claim that does not fail over by itself

	for _, name := range core.Claims(pod) {
		key := claimKey(pod.Namespace, name)
		claim, _, err := tx.readClaim(key)
		if err != nil {
			return nil, err
		}

		var staysOnNode bool
		switch {
		case tx.volumes[key] != nil:
			staysOnNode = tiesToNode(tx.volumes[key])
		case picked[key] != nil:
			staysOnNode = tiesToNode(picked[key])
		default:
			kind := chooseKind(tx.term.Cache, tx.inventory, claim, node)
			kinds[key] = kind
			anyAutomatic = anyAutomatic || kind.automatic
			staysOnNode = !kind.mirrored
		}
		if staysOnNode && anchor == "" && !core.IsEphemeralClaim(claim) {
			anchor = name
		}
	}
	if !anyAutomatic {
		return kinds, nil
	}

	if why := tx.failoverObstacle(pod, node, anchor); why != "" {
		for key, kind := range kinds {
			if kind.automatic {
				kinds[key] = volumeKind{notMirrored: why}
			}
		}
	}
	return kinds, nil
}

// tiesToNode reports whether the Pods of a volume wait for its node when that is lost.
func tiesToNode(pv *corev1.PersistentVolume) bool {
	pinnedByFirstPod := pv.Spec.HostPath != nil && pv.Spec.NodeAffinity == nil
	return pinnedByFirstPod || storage.VolumeNode(pv) != "" && !storage.OwnershipOf(pv).Mirrored
}

// failoverObstacle returns why a Pod on node could not continue on a mirror with all its data, or "".
// A mirror would then only slow the writes. Beside a directory it would do harm, because the two
// would fail over with data from different times.
func (tx *Transaction) failoverObstacle(pod *corev1.Pod, node, anchor string) string {
	if anchor != "" {
		return "its Pod also uses persistentvolumeclaim/" + anchor + ", which is not mirrored"
	}
	if hostPath := hostDataPath(&pod.Spec); hostPath != "" {
		return "its Pod also writes to the host path " + hostPath + ", which a failover would leave behind"
	}
	if !tx.mayRunElsewhere(pod, node) {
		return "its Pod cannot run on any other node that supports mirrored volumes"
	}
	return ""
}

// mayRunElsewhere reports whether another node could ever run a Pod from a mirror. In a small
// cluster, that node may join later.
func (tx *Transaction) mayRunElsewhere(pod *corev1.Pod, node string) bool {
	c := tx.term.Cache
	c.Lock()
	defer c.Unlock()

	cached := c.Pods[object.KeyOf(pod)]
	if cached == nil || len(c.Nodes) < storage.MinMirrorNodes {
		return true
	}
	for name, other := range c.Nodes {
		if name == node || c.MirrorObstacle(name) != "" {
			continue
		}
		// A node that is joining does not have its labels yet.
		if !other.Known || c.View.Belongs(name, cached.Shape) {
			return true
		}
	}
	return false
}

// systemPaths are the host paths that describe a node, rather than hold an application's data. Many
// manifests do not mark them as read-only.
var systemPaths = []string{
	"/dev", "/etc/localtime", "/etc/timezone", "/lib/modules", "/proc", "/run", "/sys", "/tmp", "/usr/share/zoneinfo", "/var/log", "/var/run",
}

// hostDataPath returns a host path in which a Pod can store data, or "".
func hostDataPath(spec *corev1.PodSpec) string {
	containers := slices.Concat(spec.InitContainers, spec.Containers)
	for i := range spec.Volumes {
		volume := &spec.Volumes[i]
		if volume.HostPath == nil || !holdsData(volume.HostPath) {
			continue
		}

		writes := func(m corev1.VolumeMount) bool { return m.Name == volume.Name && !m.ReadOnly }
		for j := range containers {
			if slices.ContainsFunc(containers[j].VolumeMounts, writes) {
				return volume.HostPath.Path
			}
		}
	}
	return ""
}

func holdsData(source *corev1.HostPathVolumeSource) bool {
	if source.Type != nil && (*source.Type == corev1.HostPathSocket || *source.Type == corev1.HostPathCharDev) {
		return false
	}

	dir := path.Clean(source.Path) + "/"
	return !slices.ContainsFunc(systemPaths, func(system string) bool { return strings.HasPrefix(dir, system+"/") })
}
