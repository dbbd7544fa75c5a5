package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/lab/place"
)

// A lineWriter makes the stateful demo program append numbered lines, one at a time. Each line is
// synced before it is acknowledged.
type lineWriter struct {
	cancel context.CancelFunc
	done   chan struct{}

	mu    sync.Mutex
	lines []ackedLine
}

// An ackedLine is a line that was acknowledged.
type ackedLine struct {
	number  int
	ackedAt time.Time
}

const (
	lineInterval = 5 * time.Millisecond
	lineTimeout  = 250 * time.Millisecond // after a timeout, reconnect to find the program's new node
)

// writeLines starts writing lines from a node.
func (l *lab) writeLines(from string) *lineWriter {
	ctx, cancel := context.WithCancel(l.ctx)
	s := &lineWriter{cancel: cancel, done: make(chan struct{})}
	client := place.Node(labName, from).Client(false)
	client.Timeout = lineTimeout
	go func() {
		defer close(s.done)
		for ctx.Err() == nil {
			if n, err := addLine(ctx, client); err == nil {
				s.mu.Lock()
				s.lines = append(s.lines, ackedLine{n, time.Now()})
				s.mu.Unlock()
			}
			time.Sleep(lineInterval)
		}
	}()
	return s
}

func addLine(ctx context.Context, client *http.Client) (number int, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, appURL+"/lines", http.NoBody)
	if err != nil {
		return 0, err
	}
	res, err := client.Do(req)
	if err != nil {
		return 0, err
	}
	body, err := io.ReadAll(res.Body)
	_ = res.Body.Close()
	if err != nil || res.StatusCode != http.StatusOK {
		return 0, errors.Join(err, fmt.Errorf("status %d: %s", res.StatusCode, body))
	}
	_, err = fmt.Sscan(string(body), &number)
	return number, err
}

func (s *lineWriter) end() {
	s.cancel()
	<-s.done
}

// count returns the number of acknowledged lines.
func (s *lineWriter) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.lines)
}

// pause returns the longest gap between lines after the given time.
func (s *lineWriter) pause(since time.Time) (longest time.Duration) {
	for i := 1; i < len(s.lines); i++ {
		if s.lines[i].ackedAt.After(since) {
			longest = max(longest, s.lines[i].ackedAt.Sub(s.lines[i-1].ackedAt))
		}
	}
	return longest
}

// first returns when the first line after the given time was acknowledged.
func (s *lineWriter) first(after time.Time) time.Time {
	return s.lines[slices.IndexFunc(s.lines, func(line ackedLine) bool { return line.ackedAt.After(after) })].ackedAt
}

// last returns when the last line was acknowledged.
func (s *lineWriter) last() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.lines) == 0 {
		return time.Time{}
	}
	return s.lines[len(s.lines)-1].ackedAt
}

// lost returns the number of acknowledged lines that were lost. A reused line number reveals a
// loss. If before is not zero, only lines that were acknowledged before that time count.
func (s *lineWriter) lost(before time.Time) (n int) {
	for i := 1; i < len(s.lines); i++ {
		now := s.lines[i].number
		if s.lines[i-1].number < now {
			continue
		}
		for _, old := range s.lines[:i] {
			if old.number >= now && (before.IsZero() || old.ackedAt.Before(before)) {
				n++
			}
		}
	}
	return n
}

// checkNoLoss returns an error if any line was lost.
func (s *lineWriter) checkNoLoss() error {
	if n := s.lost(time.Time{}); n > 0 {
		return fmt.Errorf("%d acknowledged lines were lost", n)
	}
	return nil
}
