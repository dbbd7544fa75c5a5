package readiness

import (
	"context"
	"log/slog"
	"maps"
	"sync"
	"time"
)

const (
	// repeatInterval is how often a non-empty report is sent again.
	repeatInterval = 3 * time.Second
	// reportTTL is how long a report stays valid unless it is repeated.
	reportTTL = 10 * time.Second
	// linger is how long a report stays in effect after the leader has received the change, because
	// the committed state takes time to reach every node.
	linger = 2 * time.Second
	// minInterval is the minimum time between two reports.
	minInterval = 50 * time.Millisecond
)

// Config configures a Store.
type Config struct {
	Node string
	// Local returns this node's report, and a channel that is closed when it changes.
	Local func() (report Report, changed <-chan struct{})
	// Broadcast gossips data to the other nodes. Received returns the latest data from each node.
	Broadcast func(data []byte) error
	Received  func() (reports map[string][]byte, changed <-chan struct{})
	MaxBytes  int // size limit for Broadcast
	// Sign signs a message as this node. Verify checks another node's signature.
	Sign   func(message []byte) []byte
	Verify func(node string, message, claim []byte) bool
	Now    func() time.Time
	Logger *slog.Logger
}

// A Store holds the reports of all nodes.
type Store struct {
	cfg Config

	mu      sync.Mutex
	reports map[string]entry
	changed chan struct{}
}

type entry struct {
	report  *Report
	raw     string
	at      uint64    // timestamp, by the sender's clock
	expires time.Time // when the report expires
}

// New returns an empty Store.
func New(cfg Config) *Store {
	return &Store{cfg: cfg, reports: map[string]entry{}, changed: make(chan struct{})}
}

// Reports returns the current non-empty reports by node name, including this node's. The pointer
// for a node stays the same until that node's report changes. changed is closed when any report
// changes.
func (s *Store) Reports() (reports map[string]*Report, changed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	reports = map[string]*Report{}
	for node, e := range s.reports {
		if !e.report.Empty() {
			reports[node] = e.report
		}
	}
	return reports, s.changed
}

// putLocked stores a report. The caller must hold mu.
func (s *Store) putLocked(node string, e entry) {
	old := s.reports[node].report
	if old != nil && old.Equal(*e.report) {
		e.report = old
	}

	s.reports[node] = e
	if e.report != old {
		close(s.changed)
		s.changed = make(chan struct{})
	}
}

// Run sends and receives reports until ctx is done.
func (s *Store) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { s.receiveLoop(ctx) })
	s.sendLoop(ctx)
	wg.Wait()
	return nil
}

// sendLoop broadcasts this node's report.
func (s *Store) sendLoop(ctx context.Context) {
	var sent Report
	var last time.Time // keeps timestamps increasing if the clock steps back
	for ctx.Err() == nil {
		report, changed := s.cfg.Local()
		if report.Empty() && !sent.Empty() { // the leader has received the change
			select {
			case <-ctx.Done():
				return
			case <-changed:
				continue
			case <-time.After(linger):
			}
		}
		s.mu.Lock()
		s.putLocked(s.cfg.Node, entry{report: &report})
		s.mu.Unlock()
		if !report.Empty() || !sent.Empty() {
			if now := s.cfg.Now(); now.After(last) {
				last = now
			} else {
				last = last.Add(1)
			}
			if err := s.cfg.Broadcast(report.encode(last, s.cfg.Sign, s.cfg.MaxBytes)); err != nil {
				s.cfg.Logger.Warn("cannot broadcast Pod readiness", "err", err)
			}
		}
		sent = report
		var repeat <-chan time.Time
		if !report.Empty() {
			repeat = time.After(repeatInterval)
		}
		select {
		case <-ctx.Done():
		case <-changed:
			select {
			case <-ctx.Done():
			case <-time.After(minInterval):
			}
		case <-repeat:
		}
	}
}

// receiveLoop processes the reports of other nodes.
func (s *Store) receiveLoop(ctx context.Context) {
	for {
		received, changed := s.cfg.Received()
		now := time.Now()
		next := s.update(now, received)
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-time.After(next):
		}
	}
}

// update stores new reports, expires old ones, and returns the time until it must be called again.
func (s *Store) update(now time.Time, received map[string][]byte) time.Duration {
	s.mu.Lock()
	known := maps.Clone(s.reports)
	s.mu.Unlock()
	updates := map[string]entry{}
	for node, data := range received {
		if node == s.cfg.Node || known[node].raw == string(data) {
			continue
		}
		report, at, err := parse(data, func(message, claim []byte) bool { return s.cfg.Verify(node, message, claim) })
		if err == nil && at > known[node].at {
			updates[node] = entry{report: &report, raw: string(data), at: at, expires: now.Add(reportTTL)}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for node, e := range updates {
		s.putLocked(node, e)
	}
	next := time.Hour
	for node, e := range s.reports {
		switch {
		case node == s.cfg.Node || e.report.Empty():
		case !e.expires.After(now):
			e.report = new(Report)
			s.putLocked(node, e)
		default:
			next = min(next, e.expires.Sub(now))
		}
	}
	for node := range s.reports {
		if _, ok := received[node]; !ok && node != s.cfg.Node && s.reports[node].report.Empty() {
			delete(s.reports, node)
		}
	}
	return next
}
