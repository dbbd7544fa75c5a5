package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/lab/place"
)

const (
	orderInterval = 100 * time.Millisecond
	orderTimeout  = 10 * time.Second
)

// A shopCustomer orders from outside the cluster. Each order opens a connection, does not wait for
// earlier orders, and is not retried.
type shopCustomer struct {
	client *http.Client
	placed int // owned by the goroutine of start

	mu     sync.Mutex
	orders []shopOrder // in the order in which they ended
}

// A shopOrder was acknowledged if err is nil.
type shopOrder struct {
	number      string
	sent, ended time.Time
	err         error
}

// A shopDowntime describes the orders around a power cut or a trial.
type shopDowntime struct {
	untilNext   time.Duration // from the cut until an order that was sent after it is acknowledged
	longestWait time.Duration // of any order, even if it failed
	failed      int
}

func newShopCustomer() *shopCustomer {
	client := place.Node(labName, "switch").Client(false)
	client.Timeout = orderTimeout
	return &shopCustomer{client: client}
}

// start places orders until stop is called. stop waits for the orders in progress.
func (c *shopCustomer) start(ctx context.Context, url string) (stop func()) {
	placing, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		for sleep(placing, orderInterval) {
			c.placed++
			number := strconv.Itoa(c.placed)
			running.Go(func() { c.order(ctx, url, number) })
		}
	})

	return func() {
		cancel()
		running.Wait()
	}
}

func (c *shopCustomer) order(ctx context.Context, url, number string) {
	sent := time.Now()
	_, err := c.request(ctx, http.MethodPut, url+"/"+number)

	c.mu.Lock()
	defer c.mu.Unlock()
	c.orders = append(c.orders, shopOrder{number: number, sent: sent, ended: time.Now(), err: err})
}

func (c *shopCustomer) request(ctx context.Context, method, url string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, nil)
	if err != nil {
		return "", err
	}
	resp, err := c.client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("status %d: %.100q", resp.StatusCode, body)
	}
	return string(body), err
}

func (c *shopCustomer) countAcked(sentAfter time.Time) (count int) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, order := range c.orders {
		if order.err == nil && order.sent.After(sentAfter) {
			count++
		}
	}
	return count
}

// downtime evaluates the orders that ended after a cut, and adds the notable ones to a timeline.
func (c *shopCustomer) downtime(cutAt time.Time, events *timeline) (got shopDowntime) {
	c.mu.Lock()
	defer c.mu.Unlock()

	var failed []shopOrder
	for _, order := range c.orders {
		if order.ended.Before(cutAt) {
			continue
		}

		got.longestWait = max(got.longestWait, order.ended.Sub(order.sent))
		if order.err != nil {
			failed = append(failed, order)
		} else if got.untilNext == 0 && order.sent.After(cutAt) {
			got.untilNext = order.ended.Sub(cutAt)
			events.add(order.ended, "customer: next order acknowledged")
		}
	}

	got.failed = len(failed)
	if len(failed) > 0 {
		last := failed[len(failed)-1]
		events.add(last.ended, fmt.Sprintf("customer: last of %d failures, after a wait of %.1f s: %v",
			len(failed), last.ended.Sub(last.sent).Seconds(), last.err))
	}
	return got
}

// countLost returns the number of acknowledged orders that the shop does not list.
func (c *shopCustomer) countLost(ctx context.Context, url string) (lost int, err error) {
	list, err := c.request(ctx, http.MethodGet, url)
	if err != nil {
		return 0, fmt.Errorf("list the orders: %w", err)
	}
	stored := map[string]bool{}
	for number := range strings.FieldsSeq(list) {
		stored[number] = true
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	for _, order := range c.orders {
		if order.err == nil && !stored[order.number] {
			lost++
		}
	}
	return lost, nil
}
