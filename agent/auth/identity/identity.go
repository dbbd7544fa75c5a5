// Package identity implements authentication: the cluster's CA, node keys, certificates and their
// renewal, and tokens. It also serves the agent's single port, where every caller is authenticated
// before its data is read.
//
// The package does not depend on objects or the Raft log. Callbacks and handlers decide whether a
// node is still a member, whether a token is revoked and what a user may do. This package ensures
// that those callbacks and handlers are called.
package identity

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Peer is another node and its last known address.
type Peer struct {
	Name string         `json:"name"`
	Addr netip.AddrPort `json:"addr"`
}

// Material is the persistent data that makes up a node's identity.
type Material struct {
	Name        string
	ClusterID   string
	Key         ed25519.PrivateKey
	Certificate []byte   // DER
	CA          []byte   // DER
	GossipKeys  [][]byte // the first key encrypts
	SealingKey  []byte   // empty except on voters
	Peers       []Peer
}

// An Identity holds a node's credentials. It is safe for concurrent use. A renewed certificate
// takes effect with the next handshake.
type Identity struct {
	dir        string // empty if in memory only
	name       string
	key        ed25519.PrivateKey
	ca         *x509.Certificate
	cert       atomic.Pointer[tls.Certificate]
	generation atomic.Pointer[Generation] // nil for the first generation
	now        func() time.Time           // wall clock

	serving        atomic.Pointer[tls.Certificate] // presented to API clients; nil until issued
	servingPending atomic.Pointer[chan struct{}]   // closed once serving is set; nil without a renewer

	mu      sync.Mutex // also held during disk writes
	gossip  [][]byte
	sealing []byte
	peers   []Peer

	stateUnsaved bool // the last write of gossip and peers failed; guarded by mu
}

// New returns an in-memory identity. Use Create for a persistent one.
func New(m Material) (*Identity, error) {
	if err := checkName(m.Name); err != nil {
		return nil, fmt.Errorf("node name %q: %w", m.Name, err)
	}
	if len(m.Key) != ed25519.PrivateKeySize {
		return nil, errors.New("node key is missing")
	}
	ca, err := parseCA(m.CA)
	if err != nil {
		return nil, err
	}
	if got := ca.Subject.Organization[0]; got != m.ClusterID {
		return nil, fmt.Errorf("CA belongs to cluster %s, not %s", got, m.ClusterID)
	}
	if len(m.SealingKey) != 0 && len(m.SealingKey) != SealingKeySize {
		return nil, fmt.Errorf("sealing key must be %d bytes, got %d", SealingKeySize, len(m.SealingKey))
	}
	id := &Identity{
		name: m.Name, key: m.Key, ca: ca,
		gossip: m.GossipKeys, sealing: m.SealingKey, peers: m.Peers, now: time.Now,
	}
	cert, err := id.certificate(m.Certificate)
	if err != nil {
		return nil, err
	}
	id.cert.Store(cert)
	return id, nil
}

// certificate parses der and checks that it was issued to this node. An expired certificate is
// accepted, but peers reject the node until it renews the certificate.
func (id *Identity) certificate(der []byte) (*tls.Certificate, error) {
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("parse node certificate: %w", err)
	}
	if pub, ok := leaf.PublicKey.(ed25519.PublicKey); !ok || !pub.Equal(id.key.Public()) {
		return nil, errors.New("certificate does not match the node key")
	}
	if leaf.Subject.CommonName != id.name {
		return nil, fmt.Errorf("certificate is for node %q, not %q", leaf.Subject.CommonName, id.name)
	}
	if err := leaf.CheckSignatureFrom(id.ca); err != nil {
		return nil, fmt.Errorf("certificate is not signed by this cluster's CA: %w", err)
	}
	if !slices.Equal(leaf.Subject.Organization, id.ca.Subject.Organization) {
		return nil, errors.New("certificate is for another cluster")
	}
	return &tls.Certificate{Certificate: [][]byte{leaf.Raw, id.ca.Raw}, PrivateKey: id.key, Leaf: leaf}, nil
}

// FromJoin builds a node's Material from its join response.
func FromJoin(name string, key ed25519.PrivateKey, res *skeinv1.JoinResponse) (Material, error) {
	m := Material{
		Name: name, ClusterID: res.GetClusterId(), Key: key,
		Certificate: res.GetCertificate(), CA: res.GetCa(), GossipKeys: res.GetGossipKeys(),
	}
	for _, p := range res.GetPeers() {
		addr, err := netip.ParseAddrPort(p.GetAddr())
		if err != nil {
			return m, fmt.Errorf("address of node %q: %w", p.GetName(), err)
		}
		m.Peers = append(m.Peers, Peer{Name: p.GetName(), Addr: addr})
	}
	return m, nil
}

// SetClock replaces time.Now as the clock for validating certificates. Call it before any other
// method.
func (id *Identity) SetClock(now func() time.Time) { id.now = now }

// Name returns the node's name, which is also its ID.
func (id *Identity) Name() string { return id.name }

// ClusterID returns the cluster ID from the CA certificate.
func (id *Identity) ClusterID() string { return id.ca.Subject.Organization[0] }

// Settings returns the settings that the cluster was created with.
func (id *Identity) Settings() url.Values { return settingsOf(id.ca) }

// CA returns the cluster's DER-encoded CA certificate.
func (id *Identity) CA() []byte { return id.ca.Raw }

// Public returns the public key that identifies the node to the cluster.
func (id *Identity) Public() ed25519.PublicKey {
	return id.key.Public().(ed25519.PublicKey)
}

// Expires returns the expiry time of the current certificate.
func (id *Identity) Expires() time.Time { return id.cert.Load().Leaf.NotAfter }

// SetCertificate activates and saves a renewed, DER-encoded certificate.
func (id *Identity) SetCertificate(der []byte) error {
	cert, err := id.certificate(der)
	if err != nil {
		return err
	}
	id.mu.Lock()
	defer id.mu.Unlock()
	id.cert.Store(cert) // use it even if saving fails
	return id.saveCertificate(der)
}

// GossipKeys returns the keys that decrypt gossip. The first one also encrypts. The caller must not
// modify them.
func (id *Identity) GossipKeys() [][]byte {
	id.mu.Lock()
	defer id.mu.Unlock()
	return id.gossip
}

// SetGossipKeys saves keys if they have changed, or if the last save failed.
func (id *Identity) SetGossipKeys(keys [][]byte) error {
	id.mu.Lock()
	defer id.mu.Unlock()
	if slices.EqualFunc(id.gossip, keys, bytes.Equal) && !id.stateUnsaved {
		return nil
	}
	id.gossip = slices.Clone(keys)
	return id.saveState()
}

// Peers returns the nodes to contact after a restart. The caller must not modify them.
func (id *Identity) Peers() []Peer {
	id.mu.Lock()
	defer id.mu.Unlock()
	return id.peers
}

// SetPeers saves the peers' addresses if they have changed, or if the last save failed.
func (id *Identity) SetPeers(peers []Peer) error {
	id.mu.Lock()
	defer id.mu.Unlock()
	if slices.Equal(id.peers, peers) && !id.stateUnsaved {
		return nil
	}
	id.peers = slices.Clone(peers)
	if id.dir != "" {
		_ = savePeersFile(filepath.Dir(id.dir), peers) // best-effort second copy
	}
	return id.saveState()
}

// SealingKey returns the key that decrypts sealed values in the Raft log. It is empty if the node
// was never asked to become a voter. The caller must not modify it.
func (id *Identity) SealingKey() []byte {
	id.mu.Lock()
	defer id.mu.Unlock()
	return id.sealing
}

// SetSealingKey saves the sealing key, which every voter needs. If it returns nil, the key is
// durable.
func (id *Identity) SetSealingKey(key []byte) error {
	if len(key) != SealingKeySize {
		return fmt.Errorf("sealing key must be %d bytes, got %d", SealingKeySize, len(key))
	}
	id.mu.Lock()
	defer id.mu.Unlock()
	if bytes.Equal(id.sealing, key) {
		return nil
	}
	if err := id.saveSealingKey(key); err != nil {
		return err
	}
	id.sealing = bytes.Clone(key)
	return nil
}

func caSum(der []byte) [sha256.Size]byte { return sha256.Sum256(der) }
