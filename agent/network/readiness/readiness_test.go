package readiness

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// fakeGossip carries reports between the Stores that it creates.
type fakeGossip struct {
	*testing.T

	mu       sync.Mutex
	reports  map[string][]byte
	received chan struct{}
	local    Report
	changed  chan struct{}
	sent     int
	dropping bool // drop all messages
}

func sign(node string, message []byte) []byte {
	sum := sha256.Sum256(append([]byte(node), message...))
	return sum[:]
}

func (m *fakeGossip) startStore(node string, local func() (Report, <-chan struct{})) *Store {
	b := New(Config{
		Node: node, Local: local, MaxBytes: 640, Now: time.Now, Logger: slog.New(slog.DiscardHandler),
		Sign:   func(message []byte) []byte { return sign(node, message) },
		Verify: func(node string, message, claim []byte) bool { return bytes.Equal(sign(node, message), claim) },
		Broadcast: func(data []byte) error {
			m.put(node, data)
			return nil
		},
		Received: func() (map[string][]byte, <-chan struct{}) {
			m.mu.Lock()
			defer m.mu.Unlock()
			return maps.Clone(m.reports), m.received
		},
	})
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- b.Run(ctx) }()
	m.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			m.Error(err)
		}
	})
	return b
}

func (m *fakeGossip) put(node string, data []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sent++
	if m.dropping {
		return
	}
	m.reports[node] = data
	close(m.received)
	m.received = make(chan struct{})
}

func (m *fakeGossip) setDropping(drop bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.dropping = drop
}

func (m *fakeGossip) setLocal(w Report) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.local = w
	close(m.changed)
	m.changed = make(chan struct{})
}

func newFakeGossip(t *testing.T) (*fakeGossip, *Store, *Store) {
	m := &fakeGossip{T: t, reports: map[string][]byte{}, received: make(chan struct{}), changed: make(chan struct{})}
	n1 := m.startStore("n1", func() (Report, <-chan struct{}) {
		m.mu.Lock()
		defer m.mu.Unlock()
		return m.local, m.changed
	})
	return m, n1, m.startStore("n2", func() (Report, <-chan struct{}) { return Report{}, nil })
}

func (m *fakeGossip) expect(b *Store, when string, want Report) {
	m.Helper()
	synctest.Wait()
	reports, _ := b.Reports()
	got := Report{}
	if w := reports["n1"]; w != nil {
		got = *w
	}
	if !got.Equal(want) {
		m.Errorf("%s: %s has report %v for n1, want %v", when, b.cfg.Node, got, want)
	}
}

func TestReportLifetime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, n1, n2 := newFakeGossip(t)
		report := NewReport([]types.UID{"a"}, []types.UID{"b", "c"})
		m.setLocal(report)
		time.Sleep(minInterval)
		m.expect(n1, "immediately", report)
		time.Sleep(time.Second)
		m.expect(n2, "immediately", report)
		time.Sleep(10 * time.Minute)
		m.expect(n2, "after ten minutes", report)
		m.setLocal(Report{}) // the leader has received the change
		time.Sleep(linger / 2)
		m.expect(n2, "while the commit propagates", report)
		time.Sleep(linger)
		m.expect(n2, "after the commit propagated", Report{})
		m.expect(n1, "after the commit propagated", Report{})
		sent := m.sent
		time.Sleep(time.Hour)
		if m.sent != sent {
			t.Errorf("sent %d messages in an idle hour, want 0", m.sent-sent)
		}
		m.setLocal(report)
		time.Sleep(time.Second)
		m.setDropping(true)
		m.setLocal(Report{})
		time.Sleep(linger + reportTTL)
		m.expect(n2, "after the empty report was lost", Report{})
	})
}

func TestInvalidReportsAreIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _, n2 := newFakeGossip(t)
		report := NewReport(nil, []types.UID{"a"})
		now := time.Now()
		forged := report.encode(now, func(message []byte) []byte { return sign("n3", message) }, 640)
		m.put("n1", forged)
		m.expect(n2, "signed by another node", Report{})
		local := report.encode(now, func(message []byte) []byte { return sign("n1", message) }, 640)
		for at := range local {
			corrupt := bytes.Clone(local)
			corrupt[at] ^= 1
			m.put("n1", corrupt)
			m.expect(n2, fmt.Sprintf("with byte %d changed", at), Report{})
			m.put("n1", local[:at])
			m.expect(n2, fmt.Sprintf("truncated to %d bytes", at), Report{})
		}
		m.put("n1", local)
		m.expect(n2, "correctly signed", report)
		m.put("n1", NewReport(nil, nil).encode(now.Add(-time.Second), func(message []byte) []byte { return sign("n1", message) }, 640))
		m.expect(n2, "after a delayed older report", report)
	})
}

func TestEncodePrefersUnreadyPods(t *testing.T) {
	var many []types.UID
	for i := range 400 {
		many = append(many, types.UID(fmt.Sprint("pod-", i)))
	}
	data := NewReport(many[:200], many[200:]).encode(time.Now(), func(m []byte) []byte { return make([]byte, claimLength-1) }, 640)
	if len(data) > 640 {
		t.Fatalf("report is %d bytes, want at most 640", len(data))
	}
	w, _, err := parse(data, func(_, _ []byte) bool { return true })
	if err != nil || len(w.ready) > 0 || len(w.unready) < 80 {
		t.Errorf("got %d ready and %d unready Pods, %v, want 0 and at least 80", len(w.ready), len(w.unready), err)
	}
}
