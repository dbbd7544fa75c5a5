package pull

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// fakeCluster simulates nodes with blobs and trackers, and one registry, without a network.
type fakeCluster struct {
	t             *testing.T
	blob          []byte
	rate          int // bytes per second served by the registry or a node
	mu            sync.Mutex
	nodes         map[string]*fakeNode
	registryBytes int // bytes served by the registry
}

type fakeNode struct {
	*fakeCluster
	name    string
	tracker *Tracker
	dead    bool
	data    []byte // blob contents received so far
	grow    chan struct{}
	bad     bool // serves corrupt data
	hint    bool // advertises the blob
}

const (
	size       = 100_000
	testDigest = "sha256:1"
)

func newFakeCluster(t *testing.T, n int) *fakeCluster {
	w := &fakeCluster{t: t, blob: bytes.Repeat([]byte("0123456789"), size/10), rate: 50_000, nodes: map[string]*fakeNode{}}
	for i := range n {
		m := &fakeNode{fakeCluster: w, name: fmt.Sprintf("n%d", i+1), grow: make(chan struct{})}
		m.tracker = NewTracker(func(node string) bool { return w.alive(node) })
		w.nodes[m.name] = m
	}
	return w
}

func (w *fakeCluster) alive(node string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.nodes[node] != nil && !w.nodes[node].dead
}

func (w *fakeCluster) kill(node string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.nodes[node].dead = true
	w.nodes[node].wake()
}

// wake wakes the readers that follow this node. The caller must hold mu.
func (m *fakeNode) wake() {
	close(m.grow)
	m.grow = make(chan struct{})
}

func (m *fakeNode) Self() string     { return m.name }
func (m *fakeNode) Near(string) bool { return true }

func (m *fakeNode) Alive() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	var out []string
	for name, other := range m.nodes {
		if name != m.name && !other.dead {
			out = append(out, name)
		}
	}
	slices.Sort(out)
	return out
}

func (m *fakeNode) Hinted(string) (out []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, other := range m.nodes {
		if name != m.name && !other.dead && other.hint {
			out = append(out, name)
		}
	}
	return out
}

func (m *fakeNode) Ask(_ context.Context, node string, q FindRequest) (FindResult, error) {
	if !m.alive(node) {
		return FindResult{}, errors.New("no route")
	}
	return m.nodes[node].tracker.Ask(m.name, q), nil
}

func (m *fakeNode) Read(_ context.Context, node, _ string, offset int64) (io.ReadCloser, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	peer := m.nodes[node]
	switch {
	case peer.dead:
		return nil, errors.New("no route")
	case int64(len(peer.data)) < offset || len(peer.data) == 0:
		return nil, ErrBlobNotFound
	}
	return &stream{from: peer, pos: offset}, nil
}

// stream follows a node's blob as it grows.
type stream struct {
	from *fakeNode
	pos  int64
}

func (s *stream) Read(p []byte) (int, error) {
	m := s.from
	for {
		m.mu.Lock()
		dead := m.dead
		n := int64(len(m.data))
		grow := m.grow
		if !dead && s.pos < n {
			got := copy(p[:min(len(p), 1000)], m.data[s.pos:])
			if m.bad {
				p[0] ^= 1
			}
			s.pos += int64(got)
			m.mu.Unlock()
			time.Sleep(time.Second * time.Duration(got) / time.Duration(m.rate))
			return got, nil
		}
		m.mu.Unlock()
		switch {
		case dead:
			return 0, errors.New("reset")
		case n == size:
			return 0, io.EOF
		}
		<-grow
	}
}

func (*stream) Close() error { return nil }

// registry serves the blob unless it is down.
type registry struct {
	w       *fakeCluster
	down    bool
	avoided int
}

func (*registry) Host() string { return "registry.example" }

func (r *registry) Avoid() { r.avoided++ }

func (r *registry) Read(_ context.Context, _ Blob, offset int64) (io.ReadCloser, error) {
	if r.down {
		return nil, errors.New("registry: no route")
	}
	return &registryReader{w: r.w, pos: offset}, nil
}

type registryReader struct {
	w   *fakeCluster
	pos int64
}

func (s *registryReader) Read(p []byte) (int, error) {
	if s.pos == size {
		return 0, io.EOF
	}
	n := copy(p[:min(len(p), 1000)], s.w.blob[s.pos:])
	s.pos += int64(n)
	s.w.mu.Lock()
	s.w.registryBytes += n
	s.w.mu.Unlock()
	time.Sleep(time.Second * time.Duration(n) / time.Duration(s.w.rate))
	return n, nil
}

func (*registryReader) Close() error { return nil }
func (*registryReader) From() string { return "registry.example" }

// fetch downloads the blob as the image store does: it resumes interrupted transfers and restarts
// corrupt ones.
func (m *fakeNode) fetch(s *Source) (from []string, err error) {
	p := Blob{Digest: testDigest, Size: size}
	for range 6 {
		m.mu.Lock()
		received := int64(len(m.data))
		m.mu.Unlock()
		var r io.ReadCloser
		if r, err = s.Read(m.t.Context(), p, received); err != nil {
			time.Sleep(250 * time.Millisecond)
			continue
		}
		from = append(from, r.(interface{ From() string }).From())
		err = m.receive(r)
		_ = r.Close()
		m.mu.Lock()
		complete := len(m.data) == size
		intact := bytes.Equal(m.data, m.blob)
		if complete && !intact {
			m.data = nil
		}
		m.mu.Unlock()
		if complete && intact {
			return from, nil
		}
		if complete {
			err = errors.New("damaged")
			s.Reject(p)
		}
		time.Sleep(250 * time.Millisecond)
	}
	return from, err
}

func (m *fakeNode) receive(r io.Reader) error {
	buf := make([]byte, 4096)
	for {
		n, err := r.Read(buf)
		m.mu.Lock()
		if m.dead {
			m.mu.Unlock()
			return errors.New("dead")
		}
		m.data = append(m.data, buf[:n]...)
		m.wake()
		m.mu.Unlock()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

func TestBlobIsPulledOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, 5)
		origin := &registry{w: w}
		start := time.Now()
		var wg sync.WaitGroup
		for _, m := range w.nodes {
			wg.Go(func() {
				if from, err := m.fetch(NewSource(m, origin, nil)); err != nil {
					t.Errorf("%s: fetch() failed: %v; sources: %v", m.name, err, from)
				}
			})
		}
		wg.Wait()
		if w.registryBytes != size {
			t.Errorf("registry served %d bytes for a blob of %d bytes", w.registryBytes, size)
		}
		// The other nodes stream from the fetching node without waiting for it to finish.
		if d := time.Since(start); d > 3*time.Second {
			t.Errorf("five nodes took %v, want close to the 2s that one node takes", d)
		}
	})
}

func TestFetchingNodeDies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, 3)
		origin := &registry{w: w}
		first := w.nodes["n1"]
		go func() { _, _ = first.fetch(NewSource(first, origin, nil)) }()
		time.Sleep(time.Second)
		var wg sync.WaitGroup
		for _, name := range []string{"n2", "n3"} {
			wg.Go(func() {
				m := w.nodes[name]
				if from, err := m.fetch(NewSource(m, origin, nil)); err != nil {
					t.Errorf("%s: fetch() failed: %v; sources: %v", name, err, from)
				}
			})
		}
		time.Sleep(500 * time.Millisecond)
		w.kill("n1")
		wg.Wait()
		time.Sleep(10 * time.Second) // let the dead node exhaust its attempts
		if w.registryBytes > 2*size {
			t.Errorf("registry served %d bytes for a blob of %d bytes", w.registryBytes, size)
		}
	})
}

func TestCorruptPeerIsNotRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, 3)
		corrupt, good := w.nodes["n1"], w.nodes["n2"]
		corrupt.data = w.blob
		corrupt.bad = true
		good.data = w.blob
		m := w.nodes["n3"]
		from, err := m.fetch(NewSource(m, nil, []string{"n1", "n2"}))
		if err != nil || len(from) > 2 || from[len(from)-1] != "n2" {
			t.Errorf("fetched from %v, %v; want n2 last and n1 at most once", from, err)
		}
	})
}

func TestPeerServesWhileRegistryIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, 3)
		w.nodes["n1"].data = w.blob
		pos := TrackerNode([]string{"n1", "n2", "n3"}, testDigest)
		w.nodes[pos].tracker.Ask("n1", FindRequest{Digest: testDigest, State: Held})
		m := w.nodes["n2"]
		from, err := m.fetch(NewSource(m, &registry{w: w, down: true}, nil))
		if err != nil || !slices.Equal(from, []string{"n1"}) {
			t.Errorf("fetched from %v, %v; want n1", from, err)
		}
		third := w.nodes["n3"] // the tracker now lists both holders
		if from, err := third.fetch(NewSource(third, &registry{w: w, down: true}, nil)); err != nil || len(from) != 1 {
			t.Errorf("fetch() = %v, %v; want one source and no error", from, err)
		}
	})
}

func TestBlobUnavailable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, 3)
		m := w.nodes["n1"]
		_, err := NewSource(m, nil, []string{"n2"}).Read(t.Context(), Blob{Digest: testDigest}, 0)
		var unavailable *UnavailableError
		if !errors.As(err, &unavailable) {
			t.Errorf("got error %v, want an UnavailableError", err)
		}
		// The grant from the failed attempt must not delay other nodes.
		start := time.Now()
		if _, err := w.nodes["n2"].fetch(NewSource(w.nodes["n2"], &registry{w: w}, nil)); err != nil || time.Since(start) > 4*time.Second {
			t.Errorf("fetch() = %v after %v, want nil within 4s", err, time.Since(start))
		}
	})
}

func TestDeadPeerFallsBackToRegistry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, 2)
		m := w.nodes["n1"]
		w.nodes["n2"].tracker = nil
		w.kill("n2")
		if from, err := m.fetch(NewSource(m, &registry{w: w}, []string{"n2"})); err != nil || !slices.Equal(from, []string{"registry.example"}) {
			t.Errorf("fetch() = %v, %v; want one source and no error", from, err)
		}
	})
}

func TestTracker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dead := map[string]bool{}
		d := NewTracker(func(n string) bool { return !dead[n] })
		ask := func(node string, state State, failed ...string) FindResult {
			return d.Ask(node, FindRequest{Digest: "x", State: state, Failed: failed})
		}
		check := func(step string, got, want FindResult) {
			t.Helper()
			if got.Fetch != want.Fetch || got.Fetching != want.Fetching || !slices.Equal(got.Holders, want.Holders) {
				t.Errorf("%s: got %+v, want %+v", step, got, want)
			}
		}
		check("first request", ask("n1", Needed), FindResult{Fetch: true})
		check("second request", ask("n2", Needed), FindResult{Fetching: "n1"})
		time.Sleep(grantTTL - time.Second)
		check("n1 renews", ask("n1", Fetching), FindResult{Fetch: true})
		time.Sleep(grantTTL - time.Second)
		check("n1's grant is still valid", ask("n2", Needed), FindResult{Fetching: "n1"})
		time.Sleep(2 * time.Second)
		check("n1's grant expires", ask("n2", Needed), FindResult{Fetch: true})
		check("n1 returns", ask("n1", Needed), FindResult{Fetching: "n2"})
		check("n2 gives up", ask("n2", Abandoned), FindResult{})
		check("n1 takes over", ask("n1", Needed), FindResult{Fetch: true})
		dead["n1"] = true
		check("n1 dies", ask("n3", Needed), FindResult{Fetch: true})
		check("n3 finishes", ask("n3", Held), FindResult{})
		check("holder exists", ask("n2", Needed), FindResult{Holders: []string{"n3"}})
		check("holder failed", ask("n2", Needed, "n3"), FindResult{Fetch: true})
	})
}

func TestTrackerNodeDistribution(t *testing.T) {
	nodes := []string{"n1", "n2", "n3", "n4", "n5"}
	count := map[string]int{}
	moved := 0
	const n = 5000
	for i := range n {
		d := fmt.Sprint("sha256:", i)
		pos := TrackerNode(nodes, d)
		count[pos]++
		if pos != "n5" && TrackerNode(nodes[:4], d) != pos {
			moved++
		}
	}
	for _, node := range nodes {
		if c := count[node]; c < n/5*8/10 || c > n/5*12/10 {
			t.Errorf("%s tracks %d of %d blobs, want about a fifth", node, c, n)
		}
	}
	if moved > 0 {
		t.Errorf("%d trackers moved off nodes that did not leave", moved)
	}
}

func TestTrackerIsBounded(t *testing.T) {
	d := NewTracker(func(string) bool { return true })
	for i := range maxBlobs + 100 {
		d.Ask("n1", FindRequest{Digest: fmt.Sprint(i), State: Needed})
	}
	if n := len(d.blobs); n > maxBlobs {
		t.Errorf("tracker has %d blobs, want at most %d", n, maxBlobs)
	}
	for i := range 100 {
		d.Ask(fmt.Sprint("n", i), FindRequest{Digest: "x", State: Held})
	}
	if n := len(d.blobs["x"].holders); n > maxHolders {
		t.Errorf("tracker has %d holders, want at most %d", n, maxHolders)
	}
}

func TestRejectAvoidsMirror(t *testing.T) {
	origin := &registry{}
	s := NewSource(nil, origin, nil)
	s.setLastSource("sha256:x", "n2")
	s.Reject(Blob{Digest: "sha256:x"})
	if origin.avoided > 0 || !s.hasFailed("sha256:x", "n2") {
		t.Error("the registry was blamed for a node's corrupt data")
	}
	s.setLastSource("sha256:x", "")
	s.Reject(Blob{Digest: "sha256:x"})
	if origin.avoided != 1 {
		t.Errorf("Avoid called %d times, want 1", origin.avoided)
	}
}
