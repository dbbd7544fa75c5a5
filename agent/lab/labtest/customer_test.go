//go:build lab

package labtest

import (
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"
)

// drillTimeout only detects a hang. The drill reports times, and has no goals for them.
const drillTimeout = 3 * time.Minute

// A customer writes to one site. No request is retried.
type customer struct {
	l       *lab
	host    string
	orders  *customerStream // items that the site commits to its database
	uploads *customerStream // files that the site writes without fsync
	outages []customerOutage
}

// An itemStore is a site's API for numbered items of one kind.
type itemStore interface {
	// put returns nil if the site has acknowledged the item.
	put(site siteClient, number int) error
	// list returns the numbers of the intact items.
	list(site siteClient) ([]int, error)
}

// A customerStream sends numbered items of one kind.
type customerStream struct {
	kind    string
	rate    int // requests per second
	store   itemStore
	maxOpen int // no request is sent while so many are open; 0 is no limit

	l         *lab
	host      string
	transport http.RoundTripper
	timeout   time.Duration

	mu    sync.Mutex
	open  int
	items []customerItem // the item with the number N has the index N-1
}

type customerItem struct {
	number     int
	sent, done time.Time // done is zero while the request is open
	err        error

	mayBeLost bool // the next verify accepts its loss
	lost      bool // verify has already counted it
}

func (item customerItem) acknowledged() bool { return !item.done.IsZero() && item.err == nil }

// visit starts a customer of a site. The caller sets each stream's kind, rate and store.
func (l *lab) visit(host string, transport http.RoundTripper, timeout time.Duration, orders, uploads *customerStream) *customer {
	c := &customer{l: l, host: host, orders: orders, uploads: uploads}
	for _, s := range c.streams() {
		s.l = l
		s.host = host
		s.transport = transport
		s.timeout = timeout
		l.Cleanup(callAtRateFor(s.rate, 40*time.Minute, s.send).stop)
	}
	return c
}

func (c *customer) streams() []*customerStream { return []*customerStream{c.orders, c.uploads} }

// awaitService waits until the site has acknowledged some seconds' worth of new items of each kind.
func (c *customer) awaitService(seconds int) {
	c.l.Helper()
	start := time.Now()
	for _, s := range c.streams() {
		s.awaitItems(start, seconds*s.rate)
	}
}

// allowLoss calls allowLoss on both streams.
func (c *customer) allowLoss(from time.Time) {
	for _, s := range c.streams() {
		s.allowLoss(from)
	}
}

// put stores an item in the site that has the given host name.
func (s *customerStream) put(host string, number int) error {
	client := &http.Client{Transport: s.transport, Timeout: s.timeout}
	return s.store.put(siteClient{client, host}, number)
}

func (s *customerStream) send() error {
	s.mu.Lock()
	if s.maxOpen > 0 && s.open >= s.maxOpen {
		s.mu.Unlock()
		return nil
	}
	s.open++
	number := len(s.items) + 1
	s.items = append(s.items, customerItem{number: number, sent: time.Now()})
	s.mu.Unlock()

	err := s.put(s.host, number)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.open--
	s.items[number-1].done = time.Now()
	s.items[number-1].err = err
	return err
}

// filter returns the items that match, in the order in which they were sent.
func (s *customerStream) filter(match func(customerItem) bool) []customerItem {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(s.items), func(item customerItem) bool { return !match(item) })
}

// failuresSince returns the items whose requests have failed after start.
func (s *customerStream) failuresSince(start time.Time) []customerItem {
	return s.filter(func(item customerItem) bool { return item.err != nil && item.done.After(start) })
}

// awaitItems waits until a number of items are acknowledged that were sent after start, and returns
// them. It also waits for the earlier requests, so that their timeouts do not count for the next step.
func (s *customerStream) awaitItems(start time.Time, want int) (acknowledged []customerItem) {
	s.l.Helper()
	s.l.await(drillTimeout, s.kind+" to be acknowledged", func() string {
		acknowledged = s.filter(func(item customerItem) bool { return item.acknowledged() && item.sent.After(start) })
		open := s.filter(func(item customerItem) bool { return item.done.IsZero() && item.sent.Before(start) })
		if len(acknowledged) < want || len(open) > 0 {
			return fmt.Sprintf("got %d of %d, and %d earlier requests are open", len(acknowledged), want, len(open))
		}
		return ""
	})
	return acknowledged
}

// allowLoss lets the next verify accept the loss of the items that were acknowledged from a time
// until now.
func (s *customerStream) allowLoss(from time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, item := range s.items {
		if item.acknowledged() && item.done.After(from) {
			s.items[i].mayBeLost = true
		}
	}
}

// stored returns the numbers of the intact items in the site that has the given host name.
func (s *customerStream) stored(host string) map[int]bool {
	s.l.Helper()
	client := &http.Client{Transport: s.transport, Timeout: time.Minute} // after a failover, no upload is cached
	var list []int
	s.l.await(drillTimeout, "the "+s.kind+" of "+host, func() string {
		var err error
		list, err = s.store.list(siteClient{client, host})
		if err != nil {
			return err.Error()
		}
		return ""
	})

	numbers := map[int]bool{}
	for _, number := range list {
		numbers[number] = true
	}
	return numbers
}

// missing returns the items that a site lacks, although they were acknowledged before a time.
func (s *customerStream) missing(host string, before time.Time) []customerItem {
	s.l.Helper()
	stored := s.stored(host)
	return s.filter(func(item customerItem) bool {
		return item.acknowledged() && item.done.Before(before) && !item.lost && !stored[item.number]
	})
}

// verify returns how many acknowledged items the site has lost since the last call. Each loss is an
// error, unless allowLoss has covered it.
func (s *customerStream) verify() (lost int) {
	s.l.Helper()
	missing := s.missing(s.host, time.Now())

	s.mu.Lock()
	defer s.mu.Unlock()
	var unexpected []customerItem
	for _, item := range missing {
		s.items[item.number-1].lost = true
		if !item.mayBeLost {
			unexpected = append(unexpected, item)
		}
	}
	for i := range s.items {
		s.items[i].mayBeLost = false
	}

	if len(unexpected) > 0 {
		s.l.Errorf("%s has lost %s", s.host, s.describe(unexpected))
	} else if len(missing) > 0 {
		s.l.Logf("as this step allows, %s has lost %s", s.host, s.describe(missing))
	}
	return len(missing)
}

// describe summarizes acknowledged items. There must be at least one.
func (s *customerStream) describe(items []customerItem) string {
	first, last := items[0], items[len(items)-1]
	return fmt.Sprintf("%d %s, from number %d (acknowledged at %s) to number %d (%s)",
		len(items), s.kind, first.number, first.done.Format(time.StampMilli), last.number, last.done.Format(time.StampMilli))
}
