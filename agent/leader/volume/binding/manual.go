package binding

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
)

// loadInventory reads the StorageClasses and volumes available to claims.
func loadInventory(t *controller.Term) (*storage.Inventory, error) {
	s := &storage.Inventory{Classes: map[string]*storagev1.StorageClass{}, Volumes: map[string]*corev1.PersistentVolume{}}
	s.NoMirrors = t.Format() < storage.FormatMirrored
	for _, row := range t.Store.List(object.KindStorageClass, "", "") {
		c, err := object.Decode[storagev1.StorageClass](row)
		if err != nil {
			return nil, err
		}
		s.Classes[c.Name] = c
	}
	for _, row := range t.Store.List(object.KindPersistentVolume, "", "") {
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		s.Volumes[v.Name] = v
	}
	return s, nil
}

// podVolume returns the description of a volume that is stored in a Pod.
func podVolume(v *corev1.PersistentVolume) core.PodVolume {
	if m := storage.Manual(v); m != nil {
		return core.PodVolume{ID: v.Name, Manual: m}
	}
	own := storage.OwnershipOf(v)
	return core.PodVolume{ID: v.Spec.CSI.VolumeHandle, New: own.New, Generation: own.Generation, Quarantined: own.Quarantined, Mirrored: own.Mirrored}
}

// newVolume returns a new volume for a claim and binds the claim to it.
func newVolume(t *controller.Term, inventory *storage.Inventory, c *corev1.PersistentVolumeClaim, node string, now time.Time) (*corev1.PersistentVolume, controller.Event) {
	v := storage.ProvisionedVolume{Claim: c, Node: node, UID: t.UID(), Now: controller.Stamp(now)}.Object()
	if class := inventory.Classes[inventory.ClassOf(c)]; class != nil {
		v.Spec.StorageClassName = class.Name
		v.Spec.PersistentVolumeReclaimPolicy = *class.ReclaimPolicy
		c.Spec.StorageClassName = &class.Name
	}
	storage.SetOwnership(v, storage.Ownership{Generation: 1, New: true, Mirrored: inventory.Mirrors(c)})
	storage.BindClaim(c, v)
	if storage.Shared(c) && !inventory.Mirrors(c) {
		return v, controller.NewEvent(controller.AboutObject(c), corev1.EventTypeWarning, "ProvisionedLocally",
			"created volume "+v.Name+" on "+node+": "+storage.LocalSharedWarning(c))
	}
	return v, controller.NewEvent(controller.AboutObject(c), corev1.EventTypeNormal, "ProvisioningSucceeded", "created volume "+v.Name+" on "+node)
}

// pick chooses a user-created volume for an unbound claim, among the volumes that node can reach.
// If no volume matches the claim, pick chooses nothing and a new volume is provisioned. It returns
// false if all matching volumes have just been bound to other claims.
func (b *Transaction) pick(key state.Key, node string, picked map[state.Key]*corev1.PersistentVolume) (ready bool, err error) {
	claim, _, err := b.claim(key)
	if err != nil {
		return false, err
	}
	if retained, err := retainedVolume(b.Term, key); err != nil || retained != nil {
		return false, cmp.Or(err, error(&state.ConflictError{Key: key})) // the claim is about to be rebound to the retained volume
	}
	if b.inventory == nil {
		if b.inventory, err = loadInventory(b.Term); err != nil {
			return false, err
		}
	}
	offer := b.inventory.Offer(claim)
	if offer.WaitReason != "" && b.inventoryUsed {
		return false, nil // another Pod in this transaction took the volume
	}
	if offer.WaitReason != "" || offer.Immediate && (offer.Found != nil || len(offer.Volumes) > 0) {
		return false, &state.ConflictError{Key: key} // the claim's binding does not depend on a Pod; the view is stale
	}
	for _, v := range offer.Volumes {
		if b.reaches(node, v) && !slices.Contains(slices.Collect(maps.Values(picked)), v) {
			picked[key] = v
			return true, nil
		}
	}
	return len(offer.Volumes) == 0, nil
}

// bindPicked binds a claim to the volume that pick chose.
func (b *Transaction) bindPicked(key state.Key, v *corev1.PersistentVolume, node string) (*corev1.PersistentVolume, error) {
	claim, version, err := b.claim(key)
	if err != nil {
		return nil, err
	}
	m := storage.Match{Claim: claim, Volume: v}
	b.NewEvents = append(b.NewEvents, boundEvent(m))
	m.Bind()
	storage.Pin(v, node)
	b.volumes[key] = v
	b.inventoryUsed = true
	return v, errors.Join(b.put(v, object.Version(v)), b.put(claim, version))
}

// pin ties a host directory volume to the node of its first Pod.
func (b *Transaction) pin(v *corev1.PersistentVolume, node string) error {
	if !storage.Pin(v, node) {
		return nil
	}
	return b.put(v, object.Version(v))
}

func (b *Transaction) reaches(node string, v *corev1.PersistentVolume) bool {
	b.Cache.Lock()
	defer b.Cache.Unlock()
	n := b.Cache.Nodes[node]
	return n != nil && storage.Reaches(v, node, n.Place.Labels)
}

// syncManual reconciles user-created volumes with their claims, binds claims that do not wait for a
// Pod, and removes deleted claims that no Pod uses any more.
func (s *syncPass) syncManual(p *Lifecycle) error {
	inventory, err := loadInventory(s.Term)
	if err != nil {
		return err
	}
	retained := map[state.Key]bool{} // claims that get a retained volume; see claimOf
	for _, v := range inventory.Volumes {
		switch {
		case storage.IsManual(v):
			if err := s.manualVolume(v); err != nil {
				return err
			}
		case v.Spec.ClaimRef != nil && v.DeletionTimestamp == nil && !storage.Discarded(v):
			retained[claimKeyOf(v)] = true
		}
	}
	var unbound []*corev1.PersistentVolumeClaim
	for _, row := range s.Store.List(object.KindPersistentVolumeClaim, "", "") {
		c, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return err
		}
		switch {
		case c.DeletionTimestamp != nil:
			if s.inUse == nil {
				s.inUse = s.claimsInUse()
			}
			if !s.inUse[c.Namespace+"/"+c.Name] {
				s.ops = append(s.ops, object.Remove(row, s.now))
			}
		case (!retained[row.Key] || inventory.SkipsRetained(c)) && storage.Unbound(c, inventory.Volumes[c.Spec.VolumeName]):
			unbound = append(unbound, c)
		}
	}
	maps.DeleteFunc(p.waits, func(uid types.UID, _ controller.Event) bool {
		return !slices.ContainsFunc(unbound, func(c *corev1.PersistentVolumeClaim) bool { return c.UID == uid })
	})
	bound := map[*corev1.PersistentVolumeClaim]bool{}
	for _, m := range inventory.Match(unbound) {
		if err := s.bind(m); err != nil {
			return err
		}
		bound[m.Claim] = true
	}
	var immediate []*corev1.PersistentVolumeClaim
	for _, c := range unbound {
		if bound[c] {
			continue
		}
		offer := inventory.Offer(c)
		if offer.Immediate && offer.Found != nil && offer.WaitReason == "" {
			immediate = append(immediate, c)
			continue
		}
		p.reportUnbound(s, c, offer)
	}
	return s.provision(p, immediate, inventory)
}

// bind binds a claim to a volume.
func (s *syncPass) bind(m storage.Match) error {
	s.events = append(s.events, boundEvent(m))
	volumeVersion, claimVersion := object.Version(m.Volume), object.Version(m.Claim)
	m.Bind()
	return errors.Join(s.put(m.Volume, volumeVersion), s.put(m.Claim, claimVersion))
}

// provision creates volumes for claims whose class binds immediately. It chooses their nodes
// together, so that the same free space is not used twice.
func (s *syncPass) provision(p *Lifecycle, claims []*corev1.PersistentVolumeClaim, inventory *storage.Inventory) error {
	if len(claims) == 0 {
		return nil
	}
	keys := make([]string, len(claims))
	for i, c := range claims {
		keys[i] = c.Namespace + "/" + c.Name
		if core.IsEphemeralClaim(c) {
			keys[i] += scheduling.OwnClaim
		}
	}
	s.Cache.Lock()
	s.UpdateLoads()
	choices := scheduling.ChooseVolumes(s.Cache.View, keys)
	s.Cache.Unlock()
	for i, c := range claims {
		if refused := choices[i].Refused; refused != nil {
			p.reportUnbound(s, c, storage.Offer{WaitReason: "cannot provision a volume", Remedy: "no node is suitable: " + refused.String()})
			continue
		}
		claimVersion := object.Version(c)
		v, event := newVolume(s.Term, inventory, c, choices[i].Node, s.now)
		s.events = append(s.events, event)
		if err := errors.Join(s.put(v, 0), s.put(c, claimVersion)); err != nil {
			return err
		}
	}
	return nil
}

func boundEvent(m storage.Match) controller.Event {
	text := "bound to persistentvolume " + m.Volume.Name
	if storage.HoldsEarlierData(m.Volume, m.Claim) {
		text += ", which has the data of the previous claim with this name"
	}
	return controller.NewEvent(controller.AboutObject(m.Claim), corev1.EventTypeNormal, "Bound", text)
}

// manualVolume reconciles a user-created volume.
func (s *syncPass) manualVolume(v *corev1.PersistentVolume) error {
	version := object.Version(v)
	if v.Spec.ClaimRef == nil {
		if v.DeletionTimestamp != nil {
			s.ops = append(s.ops, object.RemoveAt(s.Store, object.KeyOf(v), version, s.now))
			return nil
		}
		if v.Status.Phase == corev1.VolumeAvailable {
			return nil
		}
		storage.Free(v)
		return s.put(v, version)
	}
	row, ok := s.Store.Get(claimKeyOf(v))
	if ok {
		c, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return err
		}
		if c.Spec.VolumeName == v.Name {
			return s.manualBound(v, c)
		}
	}
	until, expires := storage.KeptUntil(v)
	switch {
	case v.DeletionTimestamp != nil, expires && s.now.After(until):
		s.ops = append(s.ops, object.RemoveAt(s.Store, object.KeyOf(v), version, s.now)) // the volume's files are kept
		return nil
	case v.Spec.ClaimRef.UID == "" || v.Status.Phase == corev1.VolumeReleased:
		return nil // reserved, or already released
	}
	storage.Release(v, s.now)
	return s.put(v, version)
}

func (s *syncPass) manualBound(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) error {
	if v.Status.Phase != corev1.VolumeBound || v.Spec.ClaimRef.UID != c.UID {
		storage.ReclaimVolume(v, c)
		if err := s.put(v, object.Version(v)); err != nil {
			return err
		}
	}
	size := c.Status.Capacity[corev1.ResourceStorage]
	capacity := v.Spec.Capacity[corev1.ResourceStorage]
	if c.Status.Phase == corev1.ClaimBound && size.Cmp(capacity) == 0 {
		return nil
	}
	storage.BindClaim(c, v)
	return s.put(c, object.Version(c))
}

// waitEventDelay is how old a claim must be before it gets a WaitForFirstConsumer event. Most
// claims are applied together with their Pod.
const waitEventDelay = 5 * time.Second

// reportUnbound records an event that explains why a claim is unbound, whenever the reason changes.
func (p *Lifecycle) reportUnbound(s *syncPass, c *corev1.PersistentVolumeClaim, offer storage.Offer) {
	e := controller.NewEvent(controller.AboutObject(c), corev1.EventTypeWarning, "FailedBinding", offer.WaitReason+"; "+offer.Remedy)
	if offer.WaitReason == "" {
		if s.now.Sub(c.CreationTimestamp.Time) < waitEventDelay {
			return
		}
		e = controller.NewEvent(controller.AboutObject(c), corev1.EventTypeNormal, "WaitForFirstConsumer", "waiting for the first Pod that uses the claim before binding")
	}
	if p.waits[c.UID] != e {
		p.waits[c.UID] = e
		s.events = append(s.events, e)
	}
}
