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

// stockOf reads what claims can get.
func stockOf(store *state.Store) (*storage.Stock, error) {
	s := &storage.Stock{Classes: map[string]*storagev1.StorageClass{}, Volumes: map[string]*corev1.PersistentVolume{}}
	for _, row := range store.List(object.KindStorageClass, "", "") {
		c, err := object.Decode[storagev1.StorageClass](row)
		if err != nil {
			return nil, err
		}
		s.Classes[c.Name] = c
	}
	for _, row := range store.List(object.KindPersistentVolume, "", "") {
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		s.Volumes[v.Name] = v
	}
	return s, nil
}

// podVolume is what a Pod is told of a volume that it has.
func podVolume(v *corev1.PersistentVolume) core.PodVolume {
	if m := storage.Manual(v); m != nil {
		return core.PodVolume{ID: v.Name, Manual: m}
	}
	return core.PodVolume{ID: v.Spec.CSI.VolumeHandle, New: v.Annotations[storage.AnnotationVolumeNew] != "", Generation: storage.VolumeGeneration(v), Aside: v.Annotations[storage.AnnotationVolumeFrom]}
}

// newVolume makes a volume for a claim, and binds that to it.
func newVolume(t *controller.Term, stock *storage.Stock, c *corev1.PersistentVolumeClaim, node string, now time.Time) (*corev1.PersistentVolume, controller.Event) {
	v := storage.ProvisionedVolume{Claim: c, Node: node, UID: t.UID(), Now: controller.Stamp(now)}.Object()
	if class := stock.Classes[stock.ClassOf(c)]; class != nil {
		v.Spec.StorageClassName, v.Spec.PersistentVolumeReclaimPolicy = class.Name, *class.ReclaimPolicy
		c.Spec.StorageClassName = &class.Name
	}
	storage.BindClaim(c, v)
	if storage.Shared(c) {
		return v, controller.NewEvent(controller.AboutObject(c), corev1.EventTypeWarning, "ProvisionedLocally",
			"created volume "+v.Name+" on "+node+": "+storage.LocalSharedWarning(c))
	}
	return v, controller.NewEvent(controller.AboutObject(c), corev1.EventTypeNormal, "ProvisioningSucceeded", "made volume "+v.Name+" on "+node)
}

// pick finds the volume that a claim without one gets with its first Pod, among those that people
// made and that its node reaches. Without one a new volume is to be made. It answers false if
// others have just been given all that it could get.
func (b *Transaction) pick(key state.Key, node string, picked map[state.Key]*corev1.PersistentVolume) (ready bool, err error) {
	claim, _, err := b.claim(key)
	if err != nil {
		return false, err
	}
	if kept, err := keptVolume(b.Term, key); err != nil || kept != nil {
		return false, cmp.Or(err, error(&state.ConflictError{Key: key})) // it is about to get that
	}
	if b.stock == nil {
		if b.stock, err = stockOf(b.Store); err != nil {
			return false, err
		}
	}
	offer := b.stock.Offer(claim)
	if offer.Waits != "" && b.gave {
		return false, nil // what it could get went to another Pod of this transaction
	}
	if offer.Waits != "" || offer.Early && (offer.Found != nil || len(offer.Volumes) > 0) {
		return false, &state.ConflictError{Key: key} // it does not wait for a Pod, of which the view has yet to hear
	}
	for _, v := range offer.Volumes {
		if b.reaches(node, v) && !slices.Contains(slices.Collect(maps.Values(picked)), v) {
			picked[key] = v
			return true, nil
		}
	}
	return len(offer.Volumes) == 0, nil
}

// give binds a claim to a volume that was picked for it.
func (b *Transaction) give(key state.Key, v *corev1.PersistentVolume, node string) (*corev1.PersistentVolume, error) {
	claim, version, err := b.claim(key)
	if err != nil {
		return nil, err
	}
	m := storage.Match{Claim: claim, Volume: v}
	b.NewEvents = append(b.NewEvents, boundEvent(m))
	m.Bind()
	storage.Pin(v, node)
	b.volumes[key], b.gave = v, true
	return v, errors.Join(b.put(v, object.Version(v)), b.put(claim, version))
}

// pin has a folder of a machine stay on the node of its first Pod.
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

// manual brings volumes that people made in line with their claims, gives claims volumes that wait
// for no Pod, and ends claims that were deleted and that no Pod uses any more.
func (s *settling) manual(p *Lifecycle) error {
	stock, err := stockOf(s.Store)
	if err != nil {
		return err
	}
	kept := map[state.Key]bool{} // claims that are given their data back, see claimOf
	for _, v := range stock.Volumes {
		switch {
		case storage.ByHand(v):
			if err := s.manualVolume(v); err != nil {
				return err
			}
		case v.Spec.ClaimRef != nil && v.DeletionTimestamp == nil && !storage.Discarded(v):
			kept[claimKeyOf(v)] = true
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
				s.ops = append(s.ops, object.Delete(row.Key, row.Version))
			}
		case (!kept[row.Key] || stock.SkipsRetained(c)) && storage.Unbound(c, stock.Volumes[c.Spec.VolumeName]):
			unbound = append(unbound, c)
		}
	}
	maps.DeleteFunc(p.waits, func(uid types.UID, _ controller.Event) bool {
		return !slices.ContainsFunc(unbound, func(c *corev1.PersistentVolumeClaim) bool { return c.UID == uid })
	})
	bound := map[*corev1.PersistentVolumeClaim]bool{}
	for _, m := range stock.Match(unbound) {
		if err := s.give(m); err != nil {
			return err
		}
		bound[m.Claim] = true
	}
	for _, c := range unbound {
		if bound[c] {
			continue
		}
		offer := stock.Offer(c)
		if offer.Early && offer.Found != nil && offer.Waits == "" {
			if offer.Waits, offer.Remedy, err = s.provision(c, stock); err != nil {
				return err
			}
			if offer.Waits == "" {
				continue
			}
		}
		p.tellWaiting(s, c, offer)
	}
	return nil
}

// give binds a claim to a volume.
func (s *settling) give(m storage.Match) error {
	s.events = append(s.events, boundEvent(m))
	was, at := object.Version(m.Volume), object.Version(m.Claim)
	m.Bind()
	return errors.Join(s.put(m.Volume, was), s.put(m.Claim, at))
}

// provision makes a volume for a claim whose class does not let it wait for a Pod, on the node that
// has most room. It says why there is none.
func (s *settling) provision(c *corev1.PersistentVolumeClaim, stock *storage.Stock) (waits, remedy string, err error) {
	s.Cache.Lock()
	choice := scheduling.Choose(s.Cache.View, []scheduling.Pod{{Key: "volume of " + c.Namespace + "/" + c.Name, Shape: &scheduling.Shape{}}})[0]
	s.Cache.Unlock()
	if choice.Refused != nil {
		return "gets no volume", "no node can have it: " + choice.Refused.String(), nil
	}
	at := object.Version(c)
	v, made := newVolume(s.Term, stock, c, choice.Node, s.now)
	s.events = append(s.events, made)
	return "", "", errors.Join(s.put(v, 0), s.put(c, at))
}

func boundEvent(m storage.Match) controller.Event {
	text := "bound to persistentvolume " + m.Volume.Name
	if storage.Returns(m.Volume, m.Claim) {
		text += ", with the data that the last claim of this name left"
	}
	return controller.NewEvent(controller.AboutObject(m.Claim), corev1.EventTypeNormal, "Bound", text)
}

// manualVolume sees to a volume that people made.
func (s *settling) manualVolume(v *corev1.PersistentVolume) error {
	version := object.Version(v)
	if v.Spec.ClaimRef == nil {
		if v.DeletionTimestamp != nil {
			s.ops = append(s.ops, object.Delete(object.KeyOf(v), version))
			return nil
		}
		if v.Status.Phase == corev1.VolumeAvailable {
			return nil
		}
		storage.Free(v)
		return s.put(v, version)
	}
	row, there := s.Store.Get(claimKeyOf(v))
	if there {
		c, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return err
		}
		if c.Spec.VolumeName == v.Name {
			return s.manualBound(v, c)
		}
	}
	until, ends := storage.KeptUntil(v)
	switch {
	case v.DeletionTimestamp != nil, ends && s.now.After(until):
		s.ops = append(s.ops, object.Delete(object.KeyOf(v), version)) // its files stay
		return nil
	case v.Spec.ClaimRef.UID == "" || v.Status.Phase == corev1.VolumeReleased:
		return nil // it is reserved, or has been told
	}
	storage.Release(v, s.now)
	return s.put(v, version)
}

func (s *settling) manualBound(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) error {
	if v.Status.Phase != corev1.VolumeBound || v.Spec.ClaimRef.UID != c.UID {
		storage.ReclaimVolume(v, c)
		if err := s.put(v, object.Version(v)); err != nil {
			return err
		}
	}
	size, has := c.Status.Capacity[corev1.ResourceStorage], v.Spec.Capacity[corev1.ResourceStorage]
	if c.Status.Phase == corev1.ClaimBound && size.Cmp(has) == 0 {
		return nil
	}
	storage.BindClaim(c, v)
	return s.put(c, object.Version(c))
}

// waitsLong is how old a claim is that is told to wait for its first Pod: most are applied with
// theirs.
const waitsLong = 5 * time.Second

// tellWaiting says once why a claim has no volume, and again when that has changed.
func (p *Lifecycle) tellWaiting(s *settling, c *corev1.PersistentVolumeClaim, offer storage.Offer) {
	e := controller.NewEvent(controller.AboutObject(c), corev1.EventTypeWarning, "FailedBinding", offer.Waits+"; "+offer.Remedy)
	if offer.Waits == "" {
		if s.now.Sub(c.CreationTimestamp.Time) < waitsLong {
			return
		}
		e = controller.NewEvent(controller.AboutObject(c), corev1.EventTypeNormal, "WaitForFirstConsumer", "gets its volume with the first Pod that uses it")
	}
	if p.waits[c.UID] != e {
		p.waits[c.UID] = e
		s.events = append(s.events, e)
	}
}
