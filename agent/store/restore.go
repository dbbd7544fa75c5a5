package store

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/manifest"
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
		object.KindCustomResourceDefinition, builtin.Gateways,
	}, saved.Kind.Name)
}

// Restore writes objects from a snapshot or backup in one transaction. prerequisites holds all
// objects of the whole restore for which IsPrerequisite is true. They are treated as if they
// existed, because they may be written in the same transaction, or not at all in a dry run.
func (s *Store) Restore(ctx context.Context, by Writer, saved []*manifest.Saved, prerequisites []manifest.Manifest, dryRun bool) ([]Result, error) { //nolint:revive // dryRun mirrors the request
	var out []Result
	by.restoring = true
	_, err := s.commitServices(ctx, func() (*logv1.Txn, error) {
		txn := &logv1.Txn{}
		out = nil
		s.serviceIPs.applied = poolsIn(prerequisites)
		claims := s.newClaimRestorer(prerequisites)
		s.serviceIPs.restoreRouterPorts(saved, claims)
		for _, item := range saved {
			op, result, err := s.restoreOne(by, item, prerequisites, claims)
			if storeErr := (*Error)(nil); errors.As(err, &storeErr) && storeErr.Field != "" {
				storeErr.Message = describeKey(item.Key()) + ": " + storeErr.Message
			}
			if err != nil {
				return nil, err
			}
			out = append(out, result)
			if op != nil && !dryRun {
				txn.Ops = append(txn.Ops, op)
			}
		}
		versions, err := s.restoreVersions(saved, out, prerequisites)
		if err != nil || dryRun {
			return txn, err
		}
		txn.Ops, err = s.linkRestored(append(txn.Ops, versions...), saved)
		return txn, err
	})
	return out, err
}

// restoreOne plans the restore of one object. It must run inside commitServices.
func (s *Store) restoreOne(by Writer, saved *manifest.Saved, prerequisites []manifest.Manifest, claims *claimRestorer) (*logv1.Op, Result, error) {
	key := saved.Key()
	out := Result{Key: key, Action: manifest.Created}
	if err := s.checkNamespace(key.Namespace, prerequisites); err != nil {
		return nil, out, err
	}
	row, exists := s.state().Get(key)
	var next object.Object
	if exists {
		unsealed, err := s.Unsealed(row)
		if err != nil {
			return nil, out, err
		}
		var action string
		if next, action, err = saved.Update(unsealed); err != nil {
			return nil, out, err
		}
		out.Action = action
		if text := saved.OtherVolume(next); text != "" {
			out.Action += ": " + text
		}
		if action == manifest.Unchanged {
			return nil, out, nil
		}
	} else {
		row = nil
		var err error
		if next, err = saved.Create(s.cfg.UID(), s.cfg.Now()); err != nil {
			return nil, out, err
		}
		if saved.Start != nil {
			out.Action += saved.Start.Text()
		}
		if claim, ok := next.(*corev1.PersistentVolumeClaim); ok && storage.Provisioned(claim.Spec.VolumeName) && !s.hasVolume(claim) {
			out.Action += " without its data: " + storage.RestoreCommand(claim.Namespace, claim.Name)
		}
	}
	if svc, ok := next.(*corev1.Service); ok {
		dropped, err := s.serviceIPs.dropUnavailable(svc)
		if err != nil {
			return nil, out, err
		}
		for _, text := range dropped {
			out.Warnings = append(out.Warnings, describeKey(key)+" cannot keep "+text)
		}
	}
	if b, ok := authz.BindingOf(saved.Original()); ok {
		rbac.SetActive(next, b.Active)
	}
	if ns, ok := next.(*corev1.Namespace); ok {
		podsecurity.SetActive(ns, podsecurity.IsActive(saved.Original().(*corev1.Namespace)))
	}
	out.Warnings = append(out.Warnings, claims.restore(next, saved)...)
	if !exists && mutatesPods(next) {
		out.Warnings = append(out.Warnings, describeKey(key)+" is restored last, so it may miss the Pods of restored workloads; restart the workloads that depend on it")
	}
	w := &write{by: by, before: row, next: next, set: prerequisites, tracked: saved.IsExtension()}
	op, err := s.runSteps(w, validations, assignments)
	return op, out, err
}

func describeKey(key state.Key) string {
	return fmt.Sprintf("%s %q%s", singular(key), key.Name, inNamespace(key.Namespace))
}

// dropUnavailable removes the addresses and node ports that a restored Service cannot have, so that
// the Service is assigned new ones and does not block the restore. It returns a description of each
// removed value that external clients use.
func (a *serviceIPs) dropUnavailable(svc *corev1.Service) ([]string, error) {
	pools, err := a.pools()
	if err != nil {
		return nil, err
	}
	var dropped []string
	self, held := ownerName(object.KeyOf(svc)), a.allocated.held[object.KeyOf(svc)].keys
	unavailable := func(text string) bool {
		addr, err := netip.ParseAddr(text)
		switch owner := a.owner(text, self); {
		case err != nil || slices.Contains(held, text):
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
		svc.Spec.ClusterIP, svc.Spec.ClusterIPs = "", nil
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
