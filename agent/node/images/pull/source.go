package pull

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// ErrBlobNotFound is returned when a node has no part of a blob.
var ErrBlobNotFound = errors.New("blob not found")

// Blob describes one blob of an image.
type Blob struct {
	Digest    string
	MediaType string
	Size      int64 // in bytes; 0 if unknown
}

// Cluster gives a Source access to the other nodes.
type Cluster interface {
	Self() string
	// Alive returns the other nodes that are up, in no particular order.
	Alive() []string
	// Near reports whether node is in the same zone as this node.
	Near(node string) bool
	// Hinted returns the live nodes whose advertised filter matches a blob.
	Hinted(digest string) []string
	// Read reads a blob from node, starting at offset. If node is still downloading the blob, Read
	// follows the download. It returns ErrBlobNotFound if node has no part of the blob.
	Read(ctx context.Context, node, digest string, offset int64) (io.ReadCloser, error)
	// Ask queries the tracker on node, which may be this node.
	Ask(ctx context.Context, node string, q FindRequest) (FindResult, error)
}

// Origin is the registry that an image comes from.
type Origin interface {
	Host() string
	Read(ctx context.Context, p Blob, offset int64) (io.ReadCloser, error)
	// Avoid reports that the last blob was corrupt, so that the mirror that served it is skipped.
	Avoid()
}

// UnavailableError reports that no reachable node has a blob of an image that has no registry.
type UnavailableError struct{ Digest string }

func (e *UnavailableError) Error() string {
	return fmt.Sprintf("no reachable node has blob %s", e.Digest)
}

// ShouldRetry reports that an immediate retry is pointless.
func (e *UnavailableError) ShouldRetry() (time.Duration, bool) { return 0, false }

// Source provides the blobs of one image during one pull attempt.
type Source struct {
	cluster Cluster
	origin  Origin   // nil if the image has no registry
	holders []string // other nodes that report having the whole image

	mu       sync.Mutex
	failures map[string]map[string]int // by digest and node
	last     map[string]string         // node that last served each digest
}

// NewSource returns a Source for an image that the nodes in holders report having. origin may be
// nil.
func NewSource(cluster Cluster, origin Origin, holders []string) *Source {
	return &Source{
		cluster: cluster, origin: origin, holders: holders,
		failures: map[string]map[string]int{}, last: map[string]string{},
	}
}

const (
	// maxFailures is the number of interrupted transfers after which a node counts as failed.
	maxFailures = 3
	// maxPeerAttempts limits the nodes that are tried from each list of candidates. There is no
	// limit if the image has no registry.
	maxPeerAttempts = 3

	trackerTimeout  = 2 * time.Second
	minPollInterval = 50 * time.Millisecond
	maxPollInterval = time.Second
)

// Read opens a blob. It tries, in order, the nodes that have the whole image, the nodes that
// advertise the blob, the nodes known to the blob's tracker, and the registry. If another node is
// already fetching the blob from the registry, Read streams the data from that node as it arrives.
func (s *Source) Read(ctx context.Context, p Blob, offset int64) (io.ReadCloser, error) {
	if r := s.fromAny(ctx, p, offset, s.holders, maxFailures); r != nil {
		return r, nil
	}
	if r := s.fromAny(ctx, p, offset, s.cluster.Hinted(p.Digest), maxFailures); r != nil {
		return r, nil
	}
	for wait := minPollInterval; ; wait = min(2*wait, maxPollInterval) {
		tracker := TrackerNode(append(s.cluster.Alive(), s.cluster.Self()), p.Digest)
		result, err := s.ask(ctx, tracker, p.Digest, Needed)
		switch {
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case err != nil && s.origin == nil:
			return nil, &UnavailableError{p.Digest}
		case err != nil:
			return s.fromOrigin(ctx, p, offset, "")
		case result.Fetch && s.origin == nil:
			_, _ = s.ask(ctx, tracker, p.Digest, Abandoned) // best effort: the grant expires
			return nil, &UnavailableError{p.Digest}
		case result.Fetch:
			return s.fromOrigin(ctx, p, offset, tracker)
		}
		if len(result.Holders) > 0 {
			// The next query tells the tracker which nodes have reached maxFailures.
			if r := s.fromAny(ctx, p, offset, result.Holders, 1); r != nil {
				return r, nil
			}
		} else if r := s.fromAny(ctx, p, offset, []string{result.Fetching}, 0); r != nil { // no penalty: the node may be about to start its download
			return r, nil
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (s *Source) ask(ctx context.Context, tracker, digest string, state State) (FindResult, error) {
	ctx, cancel := context.WithTimeout(ctx, trackerTimeout)
	defer cancel()
	return s.cluster.Ask(ctx, tracker, FindRequest{Digest: digest, State: state, Failed: s.failed(digest)})
}

// fromAny opens a blob on one of nodes, or returns nil. It tries the nodes in random order,
// starting with those in this node's zone. missingPenalty is added to the failure count of a node
// that lacks the blob.
func (s *Source) fromAny(ctx context.Context, p Blob, offset int64, nodes []string, missingPenalty int) io.ReadCloser {
	nodes = slices.Clone(nodes)
	rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	slices.SortStableFunc(nodes, func(a, b string) int { return boolToInt(s.cluster.Near(b)) - boolToInt(s.cluster.Near(a)) })
	tries := 0
	for _, node := range nodes {
		if s.hasFailed(p.Digest, node) || tries == maxPeerAttempts && s.origin != nil {
			continue
		}
		tries++
		r, err := s.cluster.Read(ctx, node, p.Digest, offset)
		if err == nil {
			s.setLastSource(p.Digest, node)
			return &peerReader{ReadCloser: r, source: s, ctx: ctx, digest: p.Digest, node: node, remaining: p.Size - offset, sizeKnown: p.Size > 0}
		}
		if ctx.Err() != nil {
			return nil
		}
		if errors.Is(err, ErrBlobNotFound) {
			s.fail(p.Digest, node, missingPenalty)
		} else {
			s.fail(p.Digest, node, maxFailures)
		}
	}
	return nil
}

func boolToInt(near bool) int {
	if near {
		return 1
	}
	return 0
}

// fromOrigin opens a blob in the registry. While the blob is being read, it renews the tracker's
// grant to fetch the blob.
func (s *Source) fromOrigin(ctx context.Context, p Blob, offset int64, tracker string) (io.ReadCloser, error) {
	s.setLastSource(p.Digest, "")
	r, err := s.origin.Read(ctx, p, offset)
	switch {
	case err != nil && tracker != "":
		_, _ = s.ask(ctx, tracker, p.Digest, Abandoned) // best effort: the grant expires
		return nil, err
	case err != nil:
		return nil, err
	case tracker == "":
		return namedReader{r, s.origin.Host()}, nil
	}
	g := &originReader{ReadCloser: r, source: s, digest: p.Digest, tracker: tracker, remaining: p.Size - offset, done: make(chan struct{})}
	g.ctx, g.stop = context.WithCancel(ctx)
	go g.renew()
	return g, nil
}

// namedReader is a reader that reports its source.
type namedReader struct {
	io.ReadCloser
	from string
}

// From returns the name of the source for display.
func (l namedReader) From() string { return l.from }

func (s *Source) setLastSource(digest, node string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last[digest] = node
}

// fail adds n to a node's failure count for a blob.
func (s *Source) fail(digest, node string, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failures[digest] == nil {
		s.failures[digest] = map[string]int{}
	}
	s.failures[digest][node] += n
}

func (s *Source) hasFailed(digest, node string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failures[digest][node] >= maxFailures
}

func (s *Source) failed(digest string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var out []string
	for node, n := range s.failures[digest] {
		if n >= maxFailures {
			out = append(out, node)
		}
	}
	slices.Sort(out)
	return out
}

// Reject records that the data last read for a blob was corrupt. The node that served it is not
// asked for the blob again.
func (s *Source) Reject(p Blob) {
	s.mu.Lock()
	node := s.last[p.Digest]
	s.mu.Unlock()
	if node != "" {
		s.fail(p.Digest, node, maxFailures)
	} else if s.origin != nil {
		s.origin.Avoid()
	}
}

// peerReader reads a blob from another node. It counts interrupted transfers and reports completed
// ones to the tracker.
type peerReader struct {
	io.ReadCloser
	source       *Source
	ctx          context.Context // from Source.Read; valid while the blob is read
	digest, node string
	remaining    int64
	sizeKnown    bool
}

func (w *peerReader) Read(p []byte) (int, error) {
	n, err := w.ReadCloser.Read(p)
	w.remaining -= int64(n)
	if err != nil && (!errors.Is(err, io.EOF) || w.sizeKnown && w.remaining > 0) {
		w.source.fail(w.digest, w.node, 1)
	}
	return n, err
}

// From returns the name of the source for display.
func (w *peerReader) From() string { return w.node }

// Close registers this node as a holder with the tracker if the whole blob was read.
func (w *peerReader) Close() error {
	if w.sizeKnown && w.remaining <= 0 {
		tracker := TrackerNode(append(w.source.cluster.Alive(), w.source.cluster.Self()), w.digest)
		_, _ = w.source.ask(context.WithoutCancel(w.ctx), tracker, w.digest, Held) // best effort: other nodes find another source
	}
	return w.ReadCloser.Close()
}

// originReader reads a blob from the registry under a grant from the tracker.
type originReader struct {
	io.ReadCloser
	source          *Source
	digest, tracker string
	remaining       int64

	ctx      context.Context // from Source.Read; valid while the blob is read
	stop     context.CancelFunc
	done     chan struct{}
	complete bool
}

func (g *originReader) Read(p []byte) (int, error) {
	n, err := g.ReadCloser.Read(p)
	g.remaining -= int64(n)
	if errors.Is(err, io.EOF) || g.remaining <= 0 && err == nil {
		g.complete = true
	}
	return n, err
}

// From returns the name of the source for display.
func (g *originReader) From() string { return g.source.origin.Host() }

func (g *originReader) renew() {
	defer close(g.done)
	ticker := time.NewTicker(grantTTL / 3)
	defer ticker.Stop()
	for {
		select {
		case <-g.ctx.Done():
			return
		case <-ticker.C:
			_, _ = g.source.ask(g.ctx, g.tracker, g.digest, Fetching) // retried on the next tick; if all attempts fail, the grant expires
		}
	}
}

// Close reports the outcome to the tracker.
func (g *originReader) Close() error {
	g.stop()
	<-g.done
	state := Abandoned
	if g.complete {
		state = Held
	}
	_, _ = g.source.ask(context.WithoutCancel(g.ctx), g.tracker, g.digest, state) // best effort: the grant expires
	return g.ReadCloser.Close()
}
