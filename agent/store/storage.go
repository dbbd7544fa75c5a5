package store

import (
	"fmt"
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/manifest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/bytesize"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// deleteManual ends a PersistentVolume that people made, and none of its files. One that a claim
// has goes with that.
func (s *Store) deleteManual(v *corev1.PersistentVolume, row *state.Row) (*logv1.Op, error) {
	if v.Status.Phase != corev1.VolumeBound {
		return object.Delete(row.Key, row.Version), nil
	}
	v.DeletionTimestamp = &metav1.Time{Time: s.cfg.Now().UTC().Truncate(1e9)}
	return object.Put(v, row.Version)
}

// deleteClaim ends a claim: at once, or with the last Pod that uses it.
func (s *Store) deleteClaim(row *state.Row) (*logv1.Op, error) {
	user, err := s.userOf(row.Key)
	if err != nil {
		return nil, err
	}
	if user == "" || s.cfg.Format != nil && s.cfg.Format() < storage.FormatManual { // builds of earlier formats would keep it for ever
		return object.Delete(row.Key, row.Version), nil
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil || claim.DeletionTimestamp != nil {
		return nil, err
	}
	claim.DeletionTimestamp = &metav1.Time{Time: s.cfg.Now().UTC().Truncate(1e9)}
	return object.Put(claim, row.Version)
}

// userOf names a Pod that has a node and uses a claim, empty if there is none.
func (s *Store) userOf(claim state.Key) (string, error) {
	for _, row := range s.state().List(object.KindPod, claim.Namespace, "") {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return "", err
		}
		if pod.Spec.NodeName != "" && !core.PodFinished(pod) && slices.Contains(core.Claims(pod), claim.Name) {
			return pod.Name, nil
		}
	}
	return "", nil
}

// stock is what claims can get once the objects of a request are there.
func (s *Store) stock(set []object.Object) (*storage.Stock, error) {
	out := &storage.Stock{Classes: map[string]*storagev1.StorageClass{}, Volumes: map[string]*corev1.PersistentVolume{}}
	all := slices.Clone(set)
	for _, name := range []string{object.KindPersistentVolume, object.KindStorageClass} {
		for _, row := range s.state().List(name, "", "") {
			obj, err := object.DecodeAny(row)
			if err != nil {
				return nil, err
			}
			all = append(all, obj)
		}
	}
	slices.Reverse(all) // what the request says comes last
	for _, obj := range all {
		switch o := obj.(type) {
		case *corev1.PersistentVolume:
			out.Volumes[o.Name] = o
		case *storagev1.StorageClass:
			out.Classes[o.Name] = o
		}
	}
	return out, nil
}

// tellStorage warns about a new claim, volume or class that may not work as the user expects.
func (s *Store) tellStorage(all *applySet, i int) ([]string, error) {
	obj, set := all.out.Objects[i], all.out.Objects
	if all.out.Results[i].Action != manifest.Created {
		return nil, nil
	}
	switch o := obj.(type) {
	case *corev1.PersistentVolumeClaim:
		if kept, err := s.volumeFor(object.KeyOf(o)); err != nil || kept != nil && !storage.Shared(o) {
			return nil, err // tellOldData warns that it gets the old data
		}
		stock, err := s.stock(set)
		if err != nil {
			return nil, err
		}
		return s.claimWarnings(o, stock, "persistentvolumeclaim/"+o.Name)
	case *appsv1.StatefulSet:
		if len(o.Spec.VolumeClaimTemplates) == 0 {
			return nil, nil
		}
		stock, err := s.stock(set)
		if err != nil {
			return nil, err
		}
		var out []string
		for i := range o.Spec.VolumeClaimTemplates {
			c := o.Spec.VolumeClaimTemplates[i].DeepCopy()
			told, err := s.claimWarnings(c, stock, "statefulset/"+o.Name+": claims "+c.Name)
			if err != nil {
				return nil, err
			}
			out = append(out, told...)
		}
		return out, nil
	case *corev1.PersistentVolume:
		return s.tellVolume(o)
	case *storagev1.StorageClass:
		return tellClass(o), nil
	}
	return nil, nil
}

// claimWarnings explains what a new claim gets if that is not a matching volume. who names it.
func (s *Store) claimWarnings(c *corev1.PersistentVolumeClaim, stock *storage.Stock, who string) ([]string, error) {
	offer := stock.Offer(c)
	switch {
	case len(offer.Volumes) > 0:
		return nil, nil
	case offer.Waits != "":
		return []string{who + " " + offer.Waits + "; " + offer.Remedy}, nil
	}
	var out []string
	if storage.Shared(c) {
		if s.cfg.Format != nil && s.cfg.Format() < storage.FormatLocalShared {
			return nil, in("spec.accessModes", errorf(Refused, "upgrade every node, write ReadWriteOnce, or apply an nfs PersistentVolume with the claim",
				"%s: a local volume for ReadWriteMany or ReadOnlyMany needs format %d, and the cluster has %d; nothing was changed",
				who, storage.FormatLocalShared, s.cfg.Format()))
		}
		out = append(out, who+": "+storage.LocalSharedWarning(c))
		for _, name := range slices.Sorted(maps.Keys(stock.Volumes)) {
			if v := stock.Volumes[name]; v.Spec.NFS != nil && v.Spec.ClaimRef == nil {
				return append(out, fmt.Sprintf("%s does not match persistentvolume %s, which %s", who, name, storage.Misfit(v, c, offer.Class))), nil
			}
		}
	}
	if offer.Class != "" && offer.Found == nil {
		out = append(out, fmt.Sprintf("%s: there is no StorageClass %q: it gets a volume of the cluster's own, on the node of its first Pod", who, offer.Class))
	}
	if v := passedBy(c, stock); v != nil && storage.Alike(v, c) {
		out = append(out, fmt.Sprintf("%s gets a new volume, and not persistentvolume %s: to take that, write storageClassName: %q", who, v.Name, v.Spec.StorageClassName))
	}
	return out, nil
}

// passedBy finds a volume that people made and that would suit a claim, were it of its class.
func passedBy(c *corev1.PersistentVolumeClaim, stock *storage.Stock) (first *corev1.PersistentVolume) {
	for _, v := range stock.Volumes {
		if storage.ByHand(v) && storage.Misfit(v, c, v.Spec.StorageClassName) == "" && (first == nil || v.Name < first.Name) {
			first = v
		}
	}
	return first
}

func (s *Store) tellVolume(v *corev1.PersistentVolume) ([]string, error) {
	nodes, reached := 0, false
	for _, row := range s.state().List(object.KindNode, "", "") {
		n, err := object.Decode[corev1.Node](row)
		if err != nil {
			return nil, err
		}
		nodes++
		reached = reached || storage.Reaches(v, n.Name, n.Labels)
	}
	var out []string
	who := "persistentvolume/" + v.Name
	if source := storage.Remote(&v.Spec); source != "" {
		return []string{fmt.Sprintf("%s: no node has a driver for %s: Pods whose claims get it will wait; leave it out, and volumeName of its claim, to begin with an empty volume", who, source)}, nil
	}
	if where := storage.Where(v); where != "" && !reached && nodes > 0 {
		out = append(out, fmt.Sprintf("%s is for nodes with %s, and no node is one: \"skein get nodes\" lists them", who, where))
	}
	if v.Spec.HostPath != nil && v.Spec.NodeAffinity == nil && nodes > 1 {
		out = append(out, fmt.Sprintf("%s names no node: it is %s of the node where its first Pod runs, and stays there; nodeAffinity names another", who, v.Spec.HostPath.Path))
	}
	return out, nil
}

func tellClass(c *storagev1.StorageClass) (out []string) {
	who := "storageclass/" + c.Name
	if c.Provisioner != storage.Provisioner && c.Provisioner != storage.NoProvisioner {
		out = append(out, fmt.Sprintf("%s: its claims get volumes of the cluster's own, on the nodes' disks, and none of %s", who, c.Provisioner))
	}
	if len(c.Parameters) > 0 || len(c.MountOptions) > 0 {
		out = append(out, who+": its parameters and mountOptions have no effect")
	}
	return out
}

// checkGrowth refuses a claim that asks for more than it can get: its class may forbid that, and a
// volume that people made is as large as it is.
func (s *Store) checkGrowth(obj object.Object, before *state.Row) error {
	c, is := obj.(*corev1.PersistentVolumeClaim)
	if !is || before == nil {
		return nil
	}
	old, err := object.Decode[corev1.PersistentVolumeClaim](before)
	if err != nil {
		return err
	}
	size, had := c.Spec.Resources.Requests[corev1.ResourceStorage], old.Spec.Resources.Requests[corev1.ResourceStorage]
	if size.Cmp(had) <= 0 {
		return nil
	}
	stock, err := s.stock(nil)
	if err != nil {
		return err
	}
	const at = "spec.resources.requests.storage"
	if class := stock.Classes[stock.ClassOf(c)]; !storage.Grows(class) {
		return in(at, errorf(Refused, "an administrator allows it by allowVolumeExpansion: true on the StorageClass",
			"persistentvolumeclaim %q cannot grow from %s to %s: StorageClass %s forbids it; nothing was changed", c.Name, had.String(), size.String(), class.Name))
	}
	v := stock.Volumes[old.Spec.VolumeName]
	if v != nil && !storage.ByHand(v) {
		return in(at, s.checkDisk(c, storage.VolumeNode(v)))
	}
	if v == nil || v.Spec.Capacity.Storage().Cmp(size) >= 0 {
		return nil
	}
	return in(at, errorf(Refused, "once its disk is larger, an administrator raises spec.capacity.storage of the PersistentVolume",
		"persistentvolumeclaim %q cannot grow to %s: persistentvolume %s holds %s; nothing was changed", c.Name, size.String(), v.Name, v.Spec.Capacity.Storage()))
}

// checkDisk refuses a claim that is larger than the disk of the node that has its data.
func (s *Store) checkDisk(c *corev1.PersistentVolumeClaim, name string) error {
	row, there := s.state().Get(state.Key{Kind: object.KindNode, Name: name})
	if !there {
		return nil
	}
	n, err := object.Decode[corev1.Node](row)
	if err != nil {
		return err
	}
	size, disk := c.Spec.Resources.Requests[corev1.ResourceStorage], n.Status.Capacity[corev1.ResourceEphemeralStorage]
	if disk.IsZero() || size.Cmp(disk) <= 0 {
		return nil
	}
	return errorf(Refused, "ask for less", "persistentvolumeclaim %q cannot grow to %s: its data is on %s, whose disk has %s; nothing was changed", c.Name, size.String(), name, bytesize.Binary(disk.Value()))
}
