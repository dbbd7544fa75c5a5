package binding

import (
	"errors"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
)

// waitEventDelay is how old a claim must be before it gets a WaitForFirstConsumer event. Most
// claims are applied together with their Pod.
const waitEventDelay = 5 * time.Second

// syncClaims binds claims that do not wait for a Pod, and removes deleted claims that no Pod uses
// any more.
func (p *pass) syncClaims(inventory *storage.Inventory) error {
	retained := claimsWithRetainedData(inventory)

	var unbound []*corev1.PersistentVolumeClaim
	for _, row := range p.term.Store.List(object.KindPersistentVolumeClaim, "", "") {
		claim, err := object.Shared[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return err
		}

		if claim.DeletionTimestamp != nil {
			if !p.claimInUse(claim.Namespace, claim.Name) {
				p.ops = append(p.ops, object.Remove(row, p.now))
			}
			continue
		}
		if retained[row.Key] && !inventory.SkipsRetained(claim) {
			continue // it gets the retained volume; see claimOf
		}
		if storage.Unbound(claim, inventory.Volumes[claim.Spec.VolumeName]) {
			unbound = append(unbound, claim.DeepCopy())
		}
	}

	p.pruneUnboundEvents(unbound)
	return p.bindClaims(unbound, inventory)
}

// claimsWithRetainedData returns the claims whose data is in a volume that no user created.
func claimsWithRetainedData(inventory *storage.Inventory) map[state.Key]bool {
	claims := map[state.Key]bool{}
	for _, pv := range inventory.Volumes {
		if !storage.IsManual(pv) && keepsClaimData(pv) {
			claims[claimKeyOf(pv)] = true
		}
	}
	return claims
}

// bindClaims binds each claim to a matching volume, provisions a volume for it, or reports why it
// stays unbound.
func (p *pass) bindClaims(unbound []*corev1.PersistentVolumeClaim, inventory *storage.Inventory) error {
	matched := map[*corev1.PersistentVolumeClaim]bool{}
	for _, match := range inventory.Match(unbound) {
		if err := p.bind(match); err != nil {
			return err
		}
		matched[match.Claim] = true
	}

	var immediate []*corev1.PersistentVolumeClaim
	for _, claim := range unbound {
		if matched[claim] {
			continue
		}

		offer := inventory.Offer(claim)
		if offer.Immediate && offer.Found != nil && offer.WaitReason == "" {
			immediate = append(immediate, claim)
		} else {
			p.reportUnbound(claim, offer)
		}
	}
	return p.provision(immediate, inventory)
}

// bind binds a claim to a volume.
func (p *pass) bind(match storage.Match) error {
	p.events = append(p.events, boundEvent(match))

	volumeVersion := object.Version(match.Volume)
	claimVersion := object.Version(match.Claim)
	match.Bind()

	volumeErr := p.put(match.Volume, volumeVersion)
	claimErr := p.put(match.Claim, claimVersion)
	return errors.Join(volumeErr, claimErr)
}

// provision creates volumes for claims whose class binds immediately.
func (p *pass) provision(claims []*corev1.PersistentVolumeClaim, inventory *storage.Inventory) error {
	if len(claims) == 0 {
		return nil
	}

	choices := p.chooseNodes(claims)
	for i, claim := range claims {
		if refused := choices[i].Refused; refused != nil {
			p.reportUnbound(claim, storage.Offer{
				WaitReason: "cannot provision a volume",
				Remedy:     "no node is suitable: " + refused.String(),
			})
			continue
		}

		claimVersion := object.Version(claim)
		kind := chooseKind(p.term.Cache, inventory, claim, choices[i].Node)
		pv, events := newVolume(p.term, inventory, claim, choices[i].Node, kind, p.now)
		p.events = append(p.events, events...)

		volumeErr := p.put(pv, 0)
		claimErr := p.put(claim, claimVersion)
		if err := errors.Join(volumeErr, claimErr); err != nil {
			return err
		}
	}
	return nil
}

// chooseNodes returns the node for each claim's new volume. It chooses the nodes together, so that
// the same free space is not used twice.
func (p *pass) chooseNodes(claims []*corev1.PersistentVolumeClaim) []scheduling.Choice {
	keys := make([]string, len(claims))
	for i, claim := range claims {
		keys[i] = claim.Namespace + "/" + claim.Name
		if core.IsEphemeralClaim(claim) {
			keys[i] += scheduling.OwnClaim
		}
	}

	p.term.Cache.Lock()
	defer p.term.Cache.Unlock()

	p.term.UpdateLoads()
	return scheduling.ChooseVolumes(p.term.Cache.View, keys)
}

// reportUnbound records an event that explains why a claim is unbound, whenever the reason changes.
func (p *pass) reportUnbound(claim *corev1.PersistentVolumeClaim, offer storage.Offer) {
	var event controller.Event
	switch {
	case offer.WaitReason != "":
		event = claimEvent(claim, corev1.EventTypeWarning, "FailedBinding",
			offer.WaitReason+"; "+offer.Remedy)
	case p.now.Sub(claim.CreationTimestamp.Time) >= waitEventDelay:
		event = claimEvent(claim, corev1.EventTypeNormal, "WaitForFirstConsumer",
			"waiting for the first Pod that uses the claim before binding")
	default:
		return
	}

	if p.unboundEvents[claim.UID] != event {
		p.unboundEvents[claim.UID] = event
		p.events = append(p.events, event)
	}
}

// pruneUnboundEvents forgets the last events of all claims except those that are still unbound.
func (p *pass) pruneUnboundEvents(unbound []*corev1.PersistentVolumeClaim) {
	stillUnbound := map[types.UID]bool{}
	for _, claim := range unbound {
		stillUnbound[claim.UID] = true
	}
	maps.DeleteFunc(p.unboundEvents, func(uid types.UID, _ controller.Event) bool {
		return !stillUnbound[uid]
	})
}
