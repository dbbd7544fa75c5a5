package service

import (
	"context"
	"slices"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// The egress limit of a copy is a ResolvedNetworkPolicy without a NetworkPolicy. Package store
// creates and deletes it together with the ProjectCopy, and this controller keeps its addresses
// current.

func (w *Controller) copyChanged(key state.Key, row *state.Row) error {
	if row == nil {
		delete(w.copies, key.Name)
		return nil
	}

	record, err := object.Decode[cluster.ProjectCopy](row)
	if err != nil {
		return err
	}
	w.copies[key.Name] = record
	w.stalePolicies.Add(object.EgressLimitKey(key.Name))

	return nil
}

// requeueLimits queues the egress limits that list a Pod.
func (w *Controller) requeueLimits(p *cache.Pod) {
	for _, record := range w.copies {
		if mayReach(record, p.Key.Namespace) {
			w.stalePolicies.Add(object.EgressLimitKey(record.Name))
		}
	}
}

// mayReach reports whether a copy may connect to the Pods of a namespace.
func mayReach(record *cluster.ProjectCopy, namespace string) bool {
	return namespace == record.Name || record.AllowEgress && namespace != record.Source
}

// reconcileLimit updates the egress limit of a namespace. It reads the record from the store, because
// a cache that lags behind must not lift a limit.
func (w *Controller) reconcileLimit(ctx context.Context, namespace string) error {
	record, version, err := object.ProjectCopyOf(w.Store, namespace)
	if err != nil || record == nil {
		return err
	}

	// The garbage collector deletes the limit of a terminating namespace after its last Pod.
	row, exists := w.Store.Get(object.EgressLimitKey(namespace))
	if !exists {
		return nil
	}

	limit, err := object.Decode[object.ResolvedNetworkPolicy](row)
	if err != nil {
		return err
	}

	spec := networking.EgressLimit(w.resolveLimit(record))
	if equalJSON(limit.Spec, spec) {
		return nil
	}
	limit.Spec = spec

	op, err := object.Put(limit, row.Version)
	if err != nil {
		return err
	}
	_, err = w.Commit(ctx, []*logv1.Op{op, object.Check(object.ProjectCopyKey(namespace), version)})

	return err
}

// resolveLimit returns the addresses that a copy may connect to. It lists the Pods that are allowed
// and not those that are blocked, so that a new Pod of the source is never reachable.
func (w *Controller) resolveLimit(record *cluster.ProjectCopy) object.ResolvedRule {
	var rule object.ResolvedRule
	pods := w.Ranges.Pods()

	if record.AllowEgress {
		for _, block := range subtract(networkingv1.IPBlock{CIDR: "0.0.0.0/0", Except: []string{pods.String()}}) {
			rule.Blocks = append(rule.Blocks, block.String())
		}
	}

	w.Cache.Lock()
	defer w.Cache.Unlock()

	for namespace, list := range w.Cache.ByNamespace {
		if !mayReach(record, namespace) {
			continue
		}
		for _, p := range list {
			if p.Reachable() && pods.Contains(p.Addr) {
				rule.Peers = append(rule.Peers, p.Addr.String())
			}
		}
	}
	slices.Sort(rule.Peers)

	return rule
}
