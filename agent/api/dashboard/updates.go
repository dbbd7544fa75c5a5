package dashboard

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

const (
	eventStreamType = "text/event-stream"
	// refreshInterval is how often an open page is rendered while no object changes. Usage and ages
	// change without a write.
	refreshInterval = 3 * time.Second
	// After rendering, a stream pauses for minPause, or for pauseFactor times as long as rendering
	// took. This limits the share of the leader's time that a page of a large cluster can take.
	minPause    = 250 * time.Millisecond
	pauseFactor = 9
	// firstFetchWait is how long the first update waits for results from other nodes.
	firstFetchWait = 300 * time.Millisecond
	// writeTimeout ends the stream of a client that has stopped reading.
	writeTimeout = 30 * time.Second
)

// An eventStream sends server-sent events whose data is JSON.
type eventStream struct{ w http.ResponseWriter }

// openStream starts an event stream. If the page is from another build, openStream requests a
// reload and returns false.
func (s *server) openStream(w http.ResponseWriter, r *http.Request) (eventStream, bool) {
	w.Header().Set("Content-Type", eventStreamType)
	stream := eventStream{w}
	if r.URL.Query().Get("build") != s.build {
		_ = stream.send("reload", s.build) // the stream ends in any case
		return stream, false
	}
	return stream, stream.send("start", s.build) == nil
}

func (e eventStream) send(event string, data any) error {
	var b strings.Builder
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(data); err != nil {
		return err
	}
	control := http.NewResponseController(e.w)
	_ = control.SetWriteDeadline(time.Now().Add(writeTimeout)) // not all writers support deadlines
	defer func() { _ = control.SetWriteDeadline(time.Time{}) }()
	if _, err := fmt.Fprintf(e.w, "retry: 1000\nevent: %s\ndata: %s\n", event, b.String()); err != nil {
		return err
	}
	return control.Flush()
}

// serveUpdates sends the content of a page whenever it changes, until the request ends.
func (s *server) serveUpdates(w http.ResponseWriter, r *http.Request, v *view, load loader) {
	stream, ok := s.openStream(w, r)
	if !ok {
		return
	}
	selectors := []state.Selector{{Kind: object.KindNode}, {Kind: object.KindEvent}, {Kind: release.KindHistory}}
	for _, kind := range applicationKinds {
		selectors = append(selectors, state.Selector{Kind: kind})
	}
	changes := s.store().Changed(selectors...)
	defer changes.Close()
	v.live = true
	v.cache.updated = make(chan struct{}, 1)
	defer v.cache.fetches.Wait()
	ctx, cancel := s.Backend.UntilLeaderChange(r.Context()) // the page then reconnects to the new leader
	defer cancel()

	// A page that reconnects, for example with a new filter, should not lose its usage for a moment.
	s.load(ctx, v, load)
	v.cache.await(ctx, firstFetchWait)

	for previous := ""; ; {
		start := time.Now()
		s.load(ctx, v, load)
		var b strings.Builder
		if err := s.templates.ExecuteTemplate(&b, "content", v); err != nil {
			s.Backend.Log.Error("failed to render a dashboard page", "template", v.Page, "err", err)
			return
		}
		if ctx.Err() != nil {
			return
		}
		event := "content"
		data := b.String()
		if data == previous { // the page detects a dead connection by the absence of events
			event = "unchanged"
			data = ""
		}

		previous = b.String()
		if stream.send(event, data) != nil {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(min(max(minPause, pauseFactor*time.Since(start)), 2*refreshInterval)):
		}
		select {
		case <-ctx.Done():
			return
		case <-changes.C():
		case <-v.cache.updated:
		case <-time.After(refreshInterval):
		}
	}
}

// A cache holds the results of calls to other nodes for one stream. The calls run in the
// background, so that a node that does not respond cannot delay the rest of the page.
type cache struct {
	updated chan struct{} // signals a new result
	fetches sync.WaitGroup

	mu      sync.Mutex
	entries map[string]*cacheEntry
}

type cacheEntry struct {
	value    any
	fetched  time.Time
	fetching bool
}

// await waits until no fetch is running, for at most timeout.
func (c *cache) await(ctx context.Context, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for c.busy() && ctx.Err() == nil {
		select {
		case <-c.updated:
		case <-ctx.Done():
		}
	}
}

func (c *cache) busy() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, entry := range c.entries {
		if entry.fetching {
			return true
		}
	}
	return false
}

// cached returns the latest result of fetch, or nil if there is none yet. If v is live and the
// result is older than maxAge, cached also starts a new fetch. fetch must not use v.
func cached[T any](v *view, name string, maxAge time.Duration, fetch func() *T) *T {
	if !v.live {
		return nil
	}
	c := &v.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		c.entries = map[string]*cacheEntry{}
	}
	entry := c.entries[name]
	if entry == nil {
		entry = &cacheEntry{}
		c.entries[name] = entry
	}
	if !entry.fetching && time.Since(entry.fetched) >= maxAge {
		entry.fetching = true
		c.fetches.Go(func() {
			value := fetch()
			c.mu.Lock()
			defer c.mu.Unlock()
			*entry = cacheEntry{value: value, fetched: time.Now()}
			select {
			case c.updated <- struct{}{}:
			default:
			}
		})
	}
	value, _ := entry.value.(*T)
	return value
}
