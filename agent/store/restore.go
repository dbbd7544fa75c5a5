package store

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionpolicy"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podsecurity"
	"github.com/skein-dev/skein/agent/object/rbac"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// IsPrerequisite reports whether the admission of other objects depends on this one.
func IsPrerequisite(saved *manifest.Saved) bool {
	return slices.Contains([]string{
		object.KindNamespace, object.KindAddressPool, object.KindIngress, object.KindIngressClass, object.KindRouter,
		object.KindCustomResourceDefinition, builtin.Gateways, object.KindProjectPlacement,
	}, saved.Kind.Name)
}

// Restore writes objects from a snapshot or backup in one transaction. prerequisites holds all
// objects of the whole restore for which IsPrerequisite is true. They are treated as if they
// existed, because they may be written in the same transaction, or not at all in a dry run. The
// writer's Source determines which rules apply.
func (s *Store) Restore(ctx context.Context, by Writer, saved []*manifest.Saved, prerequisites []manifest.Manifest, dryRun bool) ([]Result, error) {
	changes := make([]Change, len(saved))
	for i, item := range saved {
		changes[i] = Change{Key: item.Key(), draft: func(_ context.Context, w *write) error { return s.draftRestored(w, item) }}
	}
	set := newChangeSet(by, Options{DryRun: dryRun}, changes...)
	set.given = prerequisites
	set.restore = &restoreSet{saved: saved}
	set.finish = func(ops []*logv1.Op) ([]*logv1.Op, error) {
		versions, err := s.restoreVersions(saved, set.results(), prerequisites)
		if err != nil || dryRun {
			return nil, err
		}
		return s.linkRestored(append(ops, versions...), saved)
	}
	if err := s.run(ctx, set); err != nil {
		return nil, err
	}
	return set.results(), nil
}

// ReviewRestore is a dry run of Restore for an object that can only be written after a deletion. It
// calls the webhooks and admission policies, but skips the rules that depend on other objects. If
// recreate is true, the object's predecessor counts as deleted.
func (s *Store) ReviewRestore(ctx context.Context, by Writer, saved *manifest.Saved, recreate bool) (action string, _ error) {
	c := Change{Key: saved.Key(), draft: func(_ context.Context, w *write) error {
		if recreate {
			w.before = nil
			w.unsealed = nil
			w.old = nil
		}
		return s.draftRestored(w, saved)
	}}
	w := s.prepare(ctx, newChangeSet(by, Options{DryRun: true}, c), c)

	var rejected rejections
	if !rejected.add(c.Key, w.err) {
		return "", w.err
	}
	return w.result.Action, rejected.err()
}

// A restoreSet is the part of a changeSet that only a restore needs.
type restoreSet struct {
	saved  []*manifest.Saved
	claims *claimRestorer // belongs to one attempt
}

// draftRestored makes the saved object the desired one.
func (s *Store) draftRestored(w *write, saved *manifest.Saved) error {
	if err := s.checkNamespace(w.Key.Namespace, w.batch.given); err != nil {
		return err
	}
	w.saved = saved
	w.tracked = saved.IsExtension()
	if w.before != nil {
		next, action, err := saved.Update(w.unsealed)
		if err != nil {
			return err
		}
		w.setNext(next, action)
		if text := saved.OtherVolume(next); text != "" {
			w.result.Action += ": " + text
		}
		return s.restoreCopy(w, saved)
	}
	next, err := saved.Create(s.cfg.UID(), s.cfg.Now())
	if err != nil {
		return err
	}
	w.setNext(next, manifest.Created)
	if err := s.restoreCopy(w, saved); err != nil {
		return err
	}
	if saved.Start != nil {
		w.result.Action += saved.Start.Text()
	}
	if claim, ok := next.(*corev1.PersistentVolumeClaim); ok && storage.Provisioned(claim.Spec.VolumeName) && !s.hasVolume(claim) {
		w.result.Action += " without its data: " + storage.RestoreCommand(claim.Namespace, claim.Name)
	}
	if mutatesPods(next) {
		w.result.Warnings = []string{describeKey(w.Key) + " is restored last, so it may miss the Pods of restored workloads; restart the workloads that depend on it"}
	}
	return nil
}

// reclaim gives a restored object what the cluster had granted it, as far as that is still
// available: addresses, ports, hosts and its activation.
func (s *Store) reclaim(w *write) error {
	if svc, ok := w.next.(*corev1.Service); ok {
		dropped, err := s.serviceIPs.dropUnavailable(svc, w.saved.Original().(*corev1.Service))
		if err != nil {
			return err
		}
		for _, text := range dropped {
			w.result.Warnings = append(w.result.Warnings, describeKey(w.Key)+" cannot keep "+text)
		}
	}
	if pool, ok := w.next.(*object.AddressPool); ok {
		old, _ := w.old.(*object.AddressPool)
		networking.PauseRestored(pool, old)
		if pool.Status.Paused {
			w.result.Warnings = append(w.result.Warnings, fmt.Sprintf("%s is paused; to take its addresses from the original cluster, run %q", describeKey(w.Key), pool.ResumeCommand()))
		}
	}
	if b, ok := authz.BindingOf(w.saved.Original()); ok {
		rbac.SetActive(w.next, b.Active)
	}
	if w.Key.Kind == admissionpolicy.KindPolicy {
		admissionpolicy.SetActive(w.next, admissionpolicy.IsActive(w.saved.Original()))
	}
	if ns, ok := w.next.(*corev1.Namespace); ok {
		podsecurity.SetActive(ns, podsecurity.IsActive(w.saved.Original().(*corev1.Namespace)))
	}
	w.result.Warnings = append(w.result.Warnings, w.batch.restore.claims.restore(w.next, w.saved)...)
	return nil
}

func describeKey(key state.Key) string {
	return fmt.Sprintf("%s %q%s", singular(key), key.Name, inNamespace(key.Namespace))
}

// dropUnavailable removes the addresses and node ports that a restored Service cannot have, so that
// the Service is assigned new ones and does not block the restore. It returns a description of each
// removed value that external clients use. A Service that was waiting for a pool keeps waiting.
func (a *serviceIPs) dropUnavailable(svc, saved *corev1.Service) ([]string, error) {
	pools, err := a.pools()
	if err != nil {
		return nil, err
	}
	var dropped []string
	self := ownerName(object.KeyOf(svc))
	unavailable := func(text string) bool {
		addr, err := netip.ParseAddr(text)
		switch owner := a.owner(externalKey(text), self); {
		case err != nil || a.requests(svc, text) || pools[addr] == "" && networking.AwaitsPool(saved, text):
			return false
		case owner != "":
			dropped = append(dropped, fmt.Sprintf("address %s, which is used by %s", text, owner))
		case pools[addr] == "":
			dropped = append(dropped, fmt.Sprintf("address %s, which is not in any AddressPool", text))
		default:
			return false
		}
		return true
	}
	if unavailable(svc.Spec.LoadBalancerIP) {
		svc.Spec.LoadBalancerIP = ""
	}
	svc.Spec.ExternalIPs = slices.DeleteFunc(svc.Spec.ExternalIPs, unavailable)
	addr, err := netip.ParseAddr(svc.Spec.ClusterIP)
	outside := err == nil && !a.ranges.IsClusterIP(addr)
	if outside {
		dropped = append(dropped, fmt.Sprintf("cluster IP %s, because this cluster's --service-cidr is %s", addr, a.ranges.Services()))
	}
	if outside || a.owner(svc.Spec.ClusterIP, self) != "" {
		svc.Spec.ClusterIP = ""
		svc.Spec.ClusterIPs = nil
	}
	for i := range svc.Spec.Ports {
		p := &svc.Spec.Ports[i]
		if owner := a.owner(portKey(p.NodePort, p.Protocol), self); owner != "" {
			dropped = append(dropped, fmt.Sprintf("node port %d, which is used by %s", p.NodePort, owner))
			p.NodePort = 0
		}
	}
	return dropped, nil
}
