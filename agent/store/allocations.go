package store

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
)

// allocations are the addresses and node ports that no Service may be given: those of all
// Services in the store, and the ports that agents listen on. They are
// kept from one transaction to the next, so that to write one Service costs what
// has changed since the last, and not what is there. The zero value knows nothing.
type allocations struct {
	index  uint64 // up to where the store has been read
	epoch  string
	held   map[state.Key]allocation
	owners map[string][]string // as ownerOf names them, by address or port
}

type allocation struct {
	uid     string
	version uint64
	keys    []string
}

// update reads what has changed in the store.
func (c *allocations) update(ctx context.Context, store *state.Store) error {
	for batch, err := range state.Whole(store.Follow(ctx, c.index, c.epoch, []state.Selector{{Kind: object.KindService}, {Kind: object.KindNode}})) {
		if err != nil {
			return err
		}
		return c.take(batch)
	}
	return ctx.Err()
}

func (c *allocations) take(batch state.Batch) error {
	before := c.held
	if batch.Reset {
		c.held, c.owners = map[state.Key]allocation{}, map[string][]string{}
	}
	for _, key := range batch.Deletes {
		c.drop(key)
	}
	for _, row := range batch.Puts { // first all that is given up: one may have what another had
		if !batch.Reset {
			c.drop(row.Key)
		}
	}
	for _, row := range batch.Puts {
		has, known := before[row.Key]
		if !known || has.uid != row.UID || has.version != row.Version {
			keys, err := allocatedBy(row)
			if err != nil {
				c.index = 0 // begin anew next time
				return err
			}
			has = allocation{uid: row.UID, version: row.Version, keys: keys}
		}
		c.held[row.Key] = has
		for _, key := range has.keys {
			c.owners[key] = append(c.owners[key], ownerOf(row.Key))
		}
	}
	c.index, c.epoch = batch.Index, batch.StoreID
	return nil
}

func (c *allocations) drop(key state.Key) {
	for _, k := range c.held[key].keys {
		left := slices.DeleteFunc(c.owners[k], func(who string) bool { return who == ownerOf(key) })
		if c.owners[k] = left; len(left) == 0 {
			delete(c.owners, k)
		}
	}
	delete(c.held, key)
}

// ownerOf names whoever has an address or a port, for a person to read.
func ownerOf(key state.Key) string {
	if key.Kind == object.KindNode {
		return "node " + key.Name
	}
	return "service " + key.Namespace + "/" + key.Name
}

// owner returns who has an address or a port, "" if nobody or only me, or those who leave.
func (c *allocations) owner(key, me string, leaving ...string) string {
	first := ""
	for _, who := range c.owners[key] {
		if who != me && !slices.Contains(leaving, who) && (first == "" || who < first) {
			first = who // of several always the same is told
		}
	}
	return first
}

// allocatedBy lists what a stored Service or an agent has that no Service may be given.
func allocatedBy(row *state.Row) ([]string, error) {
	var keys []string
	if row.Key.Kind == object.KindNode {
		node, err := object.Decode[corev1.Node](row)
		if err != nil {
			return nil, err
		}
		for _, p := range object.AgentPorts(node) {
			keys = append(keys, portKey(p.Number, p.Protocol))
		}
		if networking.LetsIn(node) {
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
		if p := &svc.Spec.Ports[i]; p.NodePort != 0 {
			keys = append(keys, portKey(p.NodePort, p.Protocol))
		}
		if p := &svc.Spec.Ports[i]; networking.AwaitsPorts(svc) {
			keys = append(keys, awaitedKey(portKey(p.Port, p.Protocol)))
		} else if networking.OnNodes(svc, false) {
			keys = append(keys, portKey(p.Port, p.Protocol))
		}
	}
	for _, addr := range networking.PoolWants(svc) {
		keys = append(keys, addr.String())
	}
	return keys, nil
}
