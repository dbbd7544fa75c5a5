package cluster

import (
	"context"
	"crypto"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
)

// nodeCache caches the Node fields that gossip and handshakes need. The fields of all Nodes are
// read whenever any Node changes, and the cache ensures that each version of a Node is decoded only
// once.
type nodeCache struct {
	mu    sync.Mutex
	infos map[string]nodeInfo
}

type nodeInfo struct {
	uid     string
	version uint64

	key  string         // fingerprint of the node's key
	zone string         // "" if unset
	addr netip.AddrPort // last known address, or zero
}

// maxNodeInfos bounds the cache. A full cache is cleared, which also drops deleted Nodes.
const maxNodeInfos = 20_000

// get returns the fields of a Node row, and false if the row cannot be decoded.
func (b *nodeCache) get(row *state.Row) (nodeInfo, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	p, ok := b.infos[row.Key.Name]
	if ok && p.uid == row.UID && p.version == row.Version {
		return p, true
	}
	n, err := object.Decode[corev1.Node](row)
	if err != nil {
		return nodeInfo{}, false
	}
	p = nodeInfo{
		uid: row.UID, version: row.Version,
		key: n.Annotations[object.AnnotationKey], zone: n.Labels[object.LabelZone],
	}
	p.addr, _ = netip.ParseAddrPort(n.Annotations[object.AnnotationAdvertise]) // zero if invalid
	if b.infos == nil || len(b.infos) >= maxNodeInfos {
		b.infos = map[string]nodeInfo{}
	}
	b.infos[row.Key.Name] = p
	return p, true
}

// nodeInfo looks up a Node in the Raft store, then in the local cache.
func (c *Cluster) nodeInfo(name string) (nodeInfo, bool) {
	key := state.Key{Kind: object.KindNode, Name: name}
	row, ok := c.raft.Store().Get(key)
	if !ok {
		row, ok = c.replica.Store().Get(key)
	}
	if !ok {
		return nodeInfo{}, false
	}
	return c.nodes.get(row)
}

// Enrolled returns an error unless key is the one that the named node enrolled with.
func (c *Cluster) Enrolled(name string, key crypto.PublicKey) error {
	n, ok := c.nodeInfo(name)
	switch {
	case !ok && !c.replica.Synced():
		return nil // a new node has no Nodes yet and relies on the CA alone
	case !ok:
		return errUnknownNode
	case n.key != identity.Fingerprint(key):
		return errWrongKey
	}
	return nil
}

var (
	errUnknownNode = errors.New("no such node in the cluster")
	errWrongKey    = errors.New("key does not match the node's enrolled key")
)

// Knows reports whether the named node belongs to the cluster.
func (c *Cluster) Knows(name string) bool {
	if name == c.name || c.view.isVoter(name) {
		return true
	}
	key := state.Key{Kind: object.KindNode, Name: name}
	if _, ok := c.replica.Store().Get(key); ok {
		return true
	}
	if member, _ := c.Member(); member { // the cache is empty if the node was partitioned right after joining
		if _, ok := c.raft.Store().Get(key); ok {
			return true
		}
	}
	return c.inLog(name)
}

// inLog reports whether the local Raft log lists the node as a member. A new node can appear in the
// log before its Node object is visible.
func (c *Cluster) inLog(name string) bool {
	members, _, _ := c.raft.Members() // empty if this node was never a Raft member
	return slices.ContainsFunc(members, func(m consensus.Member) bool { return m.Name == name })
}

// Zone returns a node's failure domain, or "" if it is unset.
func (c *Cluster) Zone(name string) string {
	n, _ := c.nodeInfo(name)
	return n.zone
}

// Peers returns all other nodes with their last known addresses.
func (c *Cluster) Peers() []identity.Peer {
	known := map[string]netip.AddrPort{}
	for _, name := range c.view.names() {
		known[name], _ = c.view.addr(name)
	}
	rows := c.replica.Store().List(object.KindNode, "", "")
	if member, _ := c.Member(); member && len(rows) == 0 {
		rows = c.raft.Store().List(object.KindNode, "", "")
	}
	for _, row := range rows {
		if n, ok := c.nodes.get(row); ok && n.addr.IsValid() {
			known[row.Key.Name] = n.addr
		}
	}
	var out []identity.Peer
	for name, addr := range known {
		if name != c.name {
			out = append(out, identity.Peer{Name: name, Addr: addr})
		}
	}
	return out
}

// VerifyClaim reports whether claim is the named node's signature of message.
func (c *Cluster) VerifyClaim(name string, message, claim []byte) bool {
	n, known := c.nodeInfo(name)
	return known && identity.ClaimedBy(n.key, message, claim)
}

// Verify returns an error unless a node certificate still belongs to a node of the cluster. Raft
// connections are accepted only from Raft members and from nodes that a voter has reported as
// voters. The second rule is needed because a member that was offline would otherwise never accept
// a leader that joined in the meantime. A joining node whose cache is still empty relies on the CA
// alone.
func (c *Cluster) Verify(name string, key crypto.PublicKey, proto string) error {
	if c.raft == nil {
		return errors.New("this agent is still starting")
	}
	if proto == identity.ProtoRaft {
		if members, _, err := c.raft.Members(); err == nil && len(members) > 0 {
			for _, m := range members {
				if m.Name == name {
					return c.Enrolled(name, key)
				}
			}
			if c.raft.Leader() == "" && c.view.isVoter(name) {
				return c.Enrolled(name, key)
			}
			return errors.New("not a Raft member")
		}
	}
	return c.Enrolled(name, key)
}

// Dial connects to the named node.
func (c *Cluster) Dial(ctx context.Context, proto, name string) (net.Conn, error) {
	addr, ok := c.Addr(name)
	if !ok {
		return nil, fmt.Errorf("dial node %s: address unknown", name)
	}
	return c.dialer.Dial(ctx, addr.String(), proto, name)
}

// DialAt connects to the named node at addr. If name is "", it accepts any node, which is then
// identified by its key.
func (c *Cluster) DialAt(ctx context.Context, addr netip.AddrPort, proto, name string) (net.Conn, error) {
	return c.dialer.Dial(ctx, addr.String(), proto, name)
}
