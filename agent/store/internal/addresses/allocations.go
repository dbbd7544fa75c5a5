package addresses

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
)

// allocations caches the addresses and node ports that are in use: those of all stored Services,
// and the ports that agents listen on. The cache is kept across transactions, so the cost of
// writing a Service depends on the number of changes since the last write, not on the number of
// Services. The zero value is an empty cache.
type allocations struct {
	index  uint64 // store index up to which the cache is current
	epoch  string
	held   map[state.Key]allocation
	owners map[string][]string // ownerName values, by address or port
}

type allocation struct {
	uid     string
	version uint64
	keys    []string
}

// update catches up with changes in the store.
func (c *allocations) update(ctx context.Context, store *state.Store) error {
	for batch, err := range state.Whole(store.Follow(ctx, c.index, c.epoch, []state.Selector{{Kind: object.KindService}, {Kind: object.KindNode}, {Kind: object.KindRouter}})) {
		if err != nil {
			return err
		}
		return c.applyBatch(batch)
	}
	return ctx.Err()
}

func (c *allocations) applyBatch(batch state.Batch) error {
	before := c.held
	if batch.Reset {
		c.held = map[state.Key]allocation{}
		c.owners = map[string][]string{}
	}
	for _, key := range batch.Deletes {
		c.drop(key)
	}
	for _, row := range batch.Puts { // release first: an allocation may have moved between objects
		if !batch.Reset {
			c.drop(row.Key)
		}
	}
	for _, row := range batch.Puts {
		alloc, known := before[row.Key]
		if !known || alloc.uid != row.UID || alloc.version != row.Version {
			keys, err := allocatedBy(row)
			if err != nil {
				c.index = 0 // rebuild on the next update
				return err
			}
			alloc = allocation{uid: row.UID, version: row.Version, keys: keys}
		}
		c.held[row.Key] = alloc
		for _, key := range alloc.keys {
			c.owners[key] = append(c.owners[key], ownerName(row.Key))
		}
	}
	c.index = batch.Index
	c.epoch = batch.StoreID
	return nil
}

func (c *allocations) drop(key state.Key) {
	for _, k := range c.held[key].keys {
		remaining := slices.DeleteFunc(c.owners[k], func(name string) bool { return name == ownerName(key) })
		c.owners[k] = remaining
		if len(remaining) == 0 {
			delete(c.owners, k)
		}
	}
	delete(c.held, key)
}

// ownerName returns the display name of the owner of an address or port.
func ownerName(key state.Key) string {
	if key.Kind == object.KindNode {
		return "node " + key.Name
	}
	if key.Kind == object.KindRouter {
		return routerOwner
	}
	return "service " + key.Namespace + "/" + key.Name
}

// owner returns the owner of an address or port, or "" if there is none. It ignores self and the
// owners in leaving.
func (c *allocations) owner(key, self string, leaving ...string) string {
	first := ""
	for _, name := range c.owners[key] {
		if name != self && !slices.Contains(leaving, name) && (first == "" || name < first) {
			first = name // pick deterministically
		}
	}
	return first
}

// allocatedBy lists the addresses and ports that a stored Service, Node or Router uses.
func allocatedBy(row *state.Row) ([]string, error) {
	var keys []string
	if row.Key.Kind == object.KindRouter {
		r, err := object.Decode[ingress.Router](row)
		if err != nil || r.Spec.Address == "" {
			return nil, err
		}
		return []string{externalKey(r.Spec.Address)}, nil
	}
	if row.Key.Kind == object.KindNode {
		node, err := object.Decode[corev1.Node](row)
		if err != nil {
			return nil, err
		}
		for _, p := range object.AgentPorts(node) {
			keys = append(keys, PortKey(p.Number, p.Protocol))
		}
		if networking.AcceptsIngress(node) {
			for _, l := range networking.Listeners(node) {
				keys = append(keys, programKey(l.Port, l.Protocol))
			}
		}
		return keys, nil
	}
	svc, err := object.Decode[corev1.Service](row)
	if err != nil {
		return nil, err
	}
	if ip := svc.Spec.ClusterIP; ip != "" && ip != corev1.ClusterIPNone {
		keys = append(keys, ip)
	}
	for i := range svc.Spec.Ports {
		p := &svc.Spec.Ports[i]
		if p.NodePort != 0 {
			keys = append(keys, PortKey(p.NodePort, p.Protocol))
		}
		if networking.AwaitsPorts(svc) {
			keys = append(keys, awaitedKey(PortKey(p.Port, p.Protocol)))
		} else if networking.OnNodes(svc, false) || networking.Translated(svc) {
			keys = append(keys, PortKey(p.Port, p.Protocol))
		}
	}
	for _, addr := range networking.RequestedPoolAddresses(svc) {
		keys = append(keys, externalKey(addr.String()))
	}
	return keys, nil
}
