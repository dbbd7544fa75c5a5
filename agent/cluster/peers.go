package cluster

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"sync"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// peers provides RPC clients for other agents, by node name.
type peers struct {
	http *http.Client

	mu      sync.Mutex
	clients map[string]skeinv1connect.PeerServiceClient
}

func newPeers(dial func(ctx context.Context, node string) (net.Conn, error)) *peers {
	return &peers{clients: map[string]skeinv1connect.PeerServiceClient{}, http: identity.NodeClient(dial)}
}

// maxResponseBytes limits one message from another node. A follow frame is small unless it holds a
// single large object, and no object is larger than the maximum log entry.
const maxResponseBytes = 64<<20 + 1<<10

// Client returns the peer service client for node.
func (p *peers) Client(node string) skeinv1connect.PeerServiceClient {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c, ok := p.clients[node]; ok {
		return c
	}
	c := skeinv1connect.NewPeerServiceClient(connect.NewClient(connecthttp.NewTransport(p.http, "http://"+node, connecthttp.WithReadMaxBytes(maxResponseBytes))))
	p.clients[node] = c
	return c
}

// Inside returns a client for accessing the containers on node.
func (p *peers) Inside(node string) skeinv1connect.InsidePeerServiceClient {
	return skeinv1connect.NewInsidePeerServiceClient(connect.NewClient(
		connecthttp.NewTransport(p.http, "http://"+node, connecthttp.WithReadMaxBytes(maxResponseBytes))))
}

// Records returns a client for the records that node keeps about its Pods.
func (p *peers) Records(node string) skeinv1connect.ExplainPeerServiceClient {
	return skeinv1connect.NewExplainPeerServiceClient(connect.NewClient(
		connecthttp.NewTransport(p.http, "http://"+node, connecthttp.WithReadMaxBytes(maxResponseBytes))))
}

// Router returns a client for the HTTP router on node.
func (p *peers) Router(node string) skeinv1connect.RouterPeerServiceClient {
	return skeinv1connect.NewRouterPeerServiceClient(connect.NewClient(
		connecthttp.NewTransport(p.http, "http://"+node, connecthttp.WithReadMaxBytes(maxResponseBytes))))
}

// Layers returns a client for the image transfers on node.
func (p *peers) Layers(node string) skeinv1connect.LayerServiceClient {
	return skeinv1connect.NewLayerServiceClient(connect.NewClient(
		connecthttp.NewTransport(p.http, "http://"+node, connecthttp.WithReadMaxBytes(maxResponseBytes))))
}

// Images returns a client for the images on node.
func (p *peers) Images(node string) skeinv1connect.ImagePeerServiceClient {
	return skeinv1connect.NewImagePeerServiceClient(connect.NewClient(
		connecthttp.NewTransport(p.http, "http://"+node, connecthttp.WithReadMaxBytes(maxResponseBytes))))
}

// Storage returns a client for the volumes on node.
func (p *peers) Storage(node string) skeinv1connect.StoragePeerServiceClient {
	return skeinv1connect.NewStoragePeerServiceClient(connect.NewClient(
		connecthttp.NewTransport(p.http, "http://"+node, connecthttp.WithReadMaxBytes(maxResponseBytes))))
}

// Transport returns a transport for URLs of the form http://<node>/….
func (p *peers) Transport() http.RoundTripper { return p.http.Transport }

// Addr returns the last known address of node. It tries gossip, then the Node object, then the
// saved voter addresses.
func (c *Cluster) Addr(node string) (netip.AddrPort, bool) {
	if addr, ok := c.gossip.Addr(node); ok && addr.IsValid() {
		return addr, true
	}
	row, ok := c.replica.Store().Get(state.Key{Kind: object.KindNode, Name: node})
	if ok {
		if n, ok := c.nodes.get(row); ok && n.addr.IsValid() {
			return n.addr, true
		}
	}
	return c.view.addr(node)
}

// Votes reports whether a voter or the join response has named node as a voter. It always returns
// false if this node is a Raft member, because members use their Raft configuration instead.
func (c *Cluster) Votes(node string) bool {
	member, _ := c.Member()
	return !member && c.view.isVoter(node)
}
