package cache

import (
	"cmp"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
)

// An inventory holds the unbound claims, and the StorageClasses and volumes available to them.
type inventory struct {
	storage.Inventory
	unbound map[state.Key]*corev1.PersistentVolumeClaim
}

func newInventory() inventory {
	return inventory{
		Inventory: storage.Inventory{Classes: map[string]*storagev1.StorageClass{}, Volumes: map[string]*corev1.PersistentVolume{}},
		unbound:   map[state.Key]*corev1.PersistentVolumeClaim{},
	}
}

func (c *Cache) putClass(row *state.Row) error {
	class, err := object.Decode[storagev1.StorageClass](row)
	if err != nil {
		return err
	}
	c.inventory.Classes[class.Name] = class
	c.syncUnbound()
	return nil
}

func (c *Cache) removeClass(name string) {
	delete(c.inventory.Classes, name)
	c.syncUnbound()
}

// EndingClaims reports whether any claim will be deleted once no Pod uses it. The caller holds the
// cache's lock.
func (c *Cache) EndingClaims() bool {
	for _, claim := range c.Claims {
		if claim.Ending {
			return true
		}
	}
	return false
}

// syncUnbound updates the view for all unbound claims.
func (c *Cache) syncUnbound() {
	for key := range c.inventory.unbound {
		c.syncClaim(key)
	}
}

// unboundClaimView returns the scheduler's view of an unbound claim.
func (c *Cache) unboundClaimView(claim *corev1.PersistentVolumeClaim) scheduling.Claim {
	offer := c.inventory.Offer(claim)
	provisioned := c.newVolumeView(claim)
	switch {
	case offer.WaitReason != "":
		return scheduling.Claim{Waits: offer.WaitReason}
	case len(offer.Volumes) > 0 && (offer.Immediate || claim.Spec.VolumeName != ""):
		return scheduling.Claim{Waits: "is about to be bound to persistentvolume " + offer.Volumes[0].Name}
	case len(offer.Volumes) == 0 && offer.Immediate && offer.Found != nil:
		provisioned.Waits = "is waiting for a node with room for its volume"
		return provisioned
	case len(offer.Volumes) == 0:
		return provisioned
	}
	return scheduling.Claim{Reach: reachOf(offer.Volumes...)}
}

// newVolumeView returns the scheduler's view of a claim that gets a new volume.
func (c *Cache) newVolumeView(claim *corev1.PersistentVolumeClaim) scheduling.Claim {
	reserved := storage.ReservedBytes(claim)
	directory := scheduling.Claim{Size: reserved, Unsized: reserved == 0}
	switch {
	case !c.inventory.Mirrors(claim):
		return directory
	case c.inventory.Automatic(claim):
		// The kind of the volume is decided once its node is chosen.
		if c.Support().AutomaticObstacle() == "" {
			directory.ThinSize = storage.ThinOverhead
			directory.Size = cmp.Or(reserved, storage.ThinOverhead) // for its file system
		}
		return directory
	}

	size := claim.Spec.Resources.Requests.Storage().Value()
	if storage.RequestsThin(claim) {
		size = min(size, storage.ThinOverhead)
	}
	return scheduling.Claim{Size: size, Image: true, Mirror: storage.DesiredReplicas(claim) > 0}
}

// reachOf returns the set of nodes that can access at least one of the volumes, or nil if every
// node can.
func reachOf(volumes ...*corev1.PersistentVolume) *scheduling.Reach {
	var texts []string
	for _, v := range volumes {
		where := storage.AffinityText(v)
		if where == "" {
			return nil
		}
		texts = append(texts, where)
	}
	if len(texts) == 0 {
		return nil
	}
	return &scheduling.Reach{Text: strings.Join(texts, ", or "), From: func(node string, labels map[string]string) bool {
		for _, v := range volumes {
			if storage.Reaches(v, node, labels) {
				return true
			}
		}
		return false
	}}
}
