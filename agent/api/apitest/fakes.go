package apitest

import (
	"bytes"
	"context"
	"crypto/rand"
	"io"
	"net/http"
	"net/netip"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Consensus is a fake cluster of one voter, n1, that applies transactions directly to its store.
type Consensus struct {
	NoQuorum    bool                 // if set, Confirm fails as it would without a quorum
	Behind      bool                 // this node has not caught up with the log
	OtherVoters map[string]time.Time // last contact with each other voter; zero means never
	Removed     []string             // the members that Remove was called for

	store   *state.Store
	commit  func(context.Context, *logv1.Txn) (uint64, error) // nil unless the store is shared
	mu      sync.Mutex
	leader  string
	changed chan struct{} // closed when leader changes
}

// NewConsensus returns a Consensus with an empty store, led by n1.
func NewConsensus() *Consensus {
	return &Consensus{store: state.New(), leader: "n1", changed: make(chan struct{})}
}

// SharedConsensus returns a Consensus whose store has other writers. They all use commit.
func SharedConsensus(store *state.Store, commit func(context.Context, *logv1.Txn) (uint64, error)) *Consensus {
	c := NewConsensus()
	c.store = store
	c.commit = commit
	return c
}

func (a *Consensus) Store() *state.Store { return a.store }

func (a *Consensus) Commit(ctx context.Context, txn *logv1.Txn) (uint64, error) {
	if a.commit != nil {
		return a.commit(ctx, txn)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.leader != "n1" {
		return 0, consensus.ErrNotLeader
	}
	index := a.store.Index() + 1
	return index, a.store.Apply(index, txn)
}

// SetLeader changes the leader; "" means that there is none.
func (a *Consensus) SetLeader(name string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.leader = name
	close(a.changed)
	a.changed = make(chan struct{})
}

func (a *Consensus) Leader() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.leader
}

func (a *Consensus) LeaderChanged() <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.changed
}

func (a *Consensus) CaughtUp() bool { return !a.Behind }

func (a *Consensus) IsLeader() bool { return a.Leader() == "n1" }

func (a *Consensus) Confirm(context.Context) error {
	if a.IsLeader() && !a.NoQuorum {
		return nil
	}
	return consensus.ErrNotLeader
}

func (a *Consensus) Contact() time.Time { return time.Now().Add(-1500 * time.Millisecond) }

func (a *Consensus) Members() ([]consensus.Member, uint64, error) {
	members := []consensus.Member{{Name: "n1", Voter: true}}
	for name := range a.OtherVoters {
		members = append(members, consensus.Member{Name: name, Voter: true})
	}
	return members, 1, nil
}

func (a *Consensus) Progress(name string) (consensus.Progress, bool) {
	return consensus.Progress{LastContact: a.OtherVoters[name]}, a.IsLeader() && !a.OtherVoters[name].IsZero()
}

func (a *Consensus) Remove(_ context.Context, name string, _ uint64) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.Removed = append(a.Removed, name)
	return nil
}

func (a *Consensus) TransferLeadership(context.Context, string) error { return nil }

// Duties is a fake leader that records the calls it receives.
type Duties struct {
	mu        sync.Mutex
	Events    []*corev1.Event
	HeardFrom []string
}

func (e *Duties) EndpointsAcked(string, uint64) {}

func (e *Duties) DrainEndpoint(context.Context, state.Key, string) ([]string, error) { return nil, nil }

func (e *Duties) Suspect(string, *skeinv1.SuspectRequest) error { return nil }

func (e *Duties) Lease(_ context.Context, _ string, pods []string) ([]string, error) {
	return pods, nil
}

func (e *Duties) LeaseAddresses(context.Context, string, []*skeinv1.AddressClaim) ([]string, error) {
	return nil, nil
}

func (e *Duties) StreamOpened(string) {}

func (e *Duties) StreamClosed(string) {}

func (e *Duties) Heard(node string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.HeardFrom = append(e.HeardFrom, node)
}

func (e *Duties) RecordEvent(ev *corev1.Event) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.Events = append(e.Events, ev)
}

func (e *Duties) RecordKills(context.Context, string, []string) error { return nil }

// NoPeers implements backend.Peers for a node without peers.
type NoPeers struct{}

func (NoPeers) Client(string) skeinv1connect.PeerServiceClient { return nil }

func (NoPeers) Inside(string) skeinv1connect.InsidePeerServiceClient {
	return nil
}

func (NoPeers) Layers(string) skeinv1connect.LayerServiceClient { return nil }

func (NoPeers) Router(string) skeinv1connect.RouterPeerServiceClient { return nil }

func (NoPeers) Records(string) skeinv1connect.ExplainPeerServiceClient { return nil }

func (NoPeers) Images(string) skeinv1connect.ImagePeerServiceClient { return nil }

func (NoPeers) Storage(string) skeinv1connect.StoragePeerServiceClient { return nil }

func (NoPeers) Transport() http.RoundTripper { return http.DefaultTransport }

func (NoPeers) Addr(string) (netip.AddrPort, bool) { return netip.AddrPort{}, false }

func (NoPeers) Votes(string) bool { return false }

func (NoPeers) Health() map[string]backend.Health { return map[string]backend.Health{} }

func (NoPeers) Probe(context.Context, string, netip.AddrPort, uint64) skeinv1.ProbeResult {
	return skeinv1.ProbeResult_PROBE_RESULT_SILENT
}

// Vault holds an unencrypted CA and seals Secrets with a fixed key. The zero value uses the same
// key as a newly created test cluster (World).
type Vault struct {
	ca    *identity.Authority
	keyID byte
}

func (Vault) Accept([]byte) error { return nil }

func (v Vault) Authority(context.Context) (*identity.Authority, error) { return v.ca, nil }

func (v Vault) key() []byte { return bytes.Repeat([]byte{7 + v.keyID}, identity.SealingKeySize) }

func (v Vault) Seal(secret []byte, purpose string) ([]byte, error) {
	return identity.Seal(v.key(), secret, purpose, rand.Reader)
}

func (v Vault) Unseal(sealed []byte, purpose string) ([]byte, error) {
	return identity.Unseal(v.key(), sealed, purpose)
}

func (v Vault) Mark(secret []byte, purpose string) ([]byte, error) {
	return identity.Mark(v.key(), secret, purpose)
}

// echoPods runs fake commands that print "hello", echo one byte of input and then wait for the call
// to end.
type echoPods struct{ backend.Pods }

func (echoPods) PodExec(ctx context.Context, req backend.ExecRequest) (int, error) {
	if _, err := io.WriteString(req.Stdout, "hello"); err != nil {
		return 0, err
	}
	go func() { _, _ = io.CopyN(req.Stdout, req.Stdin, 1) }() // ends with the call
	<-ctx.Done()
	return 0, ctx.Err()
}
