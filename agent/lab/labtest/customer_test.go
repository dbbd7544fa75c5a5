//go:build lab

package labtest

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	// drillTimeout only detects a hang. The drill reports times, and has no goals for them.
	drillTimeout = 3 * time.Minute

	drillFiles = guideRepo + "/docs/examples/drill"
	drillShop  = "shop.example.com"
)

// A customer sends orders and uploads to the drill's shop. No request is retried.
type customer struct {
	l               *lab
	orders, uploads *customerStream
	outages         []customerOutage
}

// A customerStream sends numbered items of one kind. The content of an item is its number.
type customerStream struct {
	l         *lab
	kind      string // the first segment of the path
	rate      int    // requests per second
	transport http.RoundTripper
	timeout   time.Duration

	mu    sync.Mutex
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

var errShopStatus = errors.New("status")

// startCustomer starts a customer whose requests have a timeout.
func (l *lab) startCustomer(transport http.RoundTripper, timeout time.Duration) *customer {
	c := &customer{
		l:       l,
		orders:  &customerStream{l: l, kind: "orders", rate: 5, transport: transport, timeout: timeout},
		uploads: &customerStream{l: l, kind: "uploads", rate: 2, transport: transport, timeout: timeout},
	}
	for _, s := range c.streams() {
		l.Cleanup(sendAtRateFor(s.rate, 40*time.Minute, s.send).stop)
	}
	return c
}

func (c *customer) streams() []*customerStream { return []*customerStream{c.orders, c.uploads} }

// awaitService waits until the shop has acknowledged some seconds' worth of new items of each kind.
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

// put stores an item in the shop that has the given host name.
func (s *customerStream) put(host string, number int) (*http.Response, error) {
	content := strconv.Itoa(number)
	req, err := http.NewRequest(http.MethodPut, "https://"+host+"/"+s.kind+"/"+content, strings.NewReader(content))
	if err != nil {
		return nil, err
	}

	client := http.Client{Transport: s.transport, Timeout: s.timeout}
	resp, err := client.Do(req)
	if err != nil {
		return nil, errors.Unwrap(err) // without the URL, so that equal failures have the same text
	}
	if resp.StatusCode == http.StatusOK {
		return resp, nil
	}

	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return nil, fmt.Errorf("%w %d: %.100q", errShopStatus, resp.StatusCode, text)
}

func (s *customerStream) send() (*http.Response, error) {
	s.mu.Lock()
	number := len(s.items) + 1
	s.items = append(s.items, customerItem{number: number, sent: time.Now()})
	s.mu.Unlock()

	resp, err := s.put(drillShop, number)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.items[number-1].done = time.Now()
	s.items[number-1].err = err
	return resp, err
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

// stored returns the numbers of the intact items in the shop that has the given host name.
func (s *customerStream) stored(host string) map[int]bool {
	s.l.Helper()
	client := &http.Client{Transport: s.transport, Timeout: time.Minute} // after a failover, no upload is cached
	var text string
	s.l.await(drillTimeout, "the "+s.kind+" of "+host, func() string {
		var err error
		text, err = getBody(client, "https://"+host+"/"+s.kind)
		if err != nil {
			return err.Error()
		}
		return ""
	})

	numbers := map[int]bool{}
	for content := range strings.FieldsSeq(text) {
		if number, err := strconv.Atoi(content); err == nil {
			numbers[number] = true
		}
	}
	return numbers
}

// missing returns the items that a shop lacks, although they were acknowledged before a time.
func (s *customerStream) missing(host string, before time.Time) []customerItem {
	s.l.Helper()
	stored := s.stored(host)
	return s.filter(func(item customerItem) bool {
		return item.acknowledged() && item.done.Before(before) && !item.lost && !stored[item.number]
	})
}

// verify returns how many acknowledged items the shop has lost since the last call. Each loss is an
// error, unless allowLoss has covered it.
func (s *customerStream) verify() (lost int) {
	s.l.Helper()
	missing := s.missing(drillShop, time.Now())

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
		s.l.Errorf("the shop has lost %s", s.describe(unexpected))
	}
	return len(missing)
}

// describe summarizes acknowledged items. There must be at least one.
func (s *customerStream) describe(items []customerItem) string {
	first, last := items[0], items[len(items)-1]
	return fmt.Sprintf("%d %s, from number %d (acknowledged at %s) to number %d (%s)",
		len(items), s.kind, first.number, first.done.Format(time.StampMilli), last.number, last.done.Format(time.StampMilli))
}
