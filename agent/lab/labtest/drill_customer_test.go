//go:build lab && hosts

package labtest

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/lab/nameserver"
	"github.com/skein-dev/skein/internal/dnsprovider"
)

const ordersURL = "https://shop.example.com/orders"

// A customer places five orders a second from the workstation. Each order resolves the shop's name
// and opens a connection, and is not retried.
type customer struct {
	l      *lab
	client *http.Client

	mu       sync.Mutex
	placed   int
	orders   []order // those that were acknowledged, in that order
	failures []failedOrder
}

var errOrderStatus = errors.New("status")

type failedOrder struct {
	sent time.Time
	err  error
}

func (l *lab) startCustomer(ns *nameserver.Server, roots *x509.CertPool) *customer {
	dial := func(ctx context.Context, network, target string) (net.Conn, error) {
		host, port, _ := net.SplitHostPort(target)
		addresses, err := ns.Query(ctx, host, dnsprovider.A)
		if len(addresses) == 0 {
			return nil, errors.Join(errors.New(host+" has no address"), err)
		}
		return workstation().Dial(ctx, network, net.JoinHostPort(addresses[0], port))
	}
	transport := &http.Transport{DialContext: dial, DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots}}
	c := &customer{l: l, client: &http.Client{Transport: transport, Timeout: 10 * time.Second}}
	l.Cleanup(sendAtRateFor(5, 40*time.Minute, c.placeOrder).stop)
	return c
}

func (c *customer) placeOrder() (*http.Response, error) {
	c.mu.Lock()
	c.placed++
	o := order{number: c.placed, sent: time.Now()}
	c.mu.Unlock()
	req, err := http.NewRequest(http.MethodPut, fmt.Sprint(ordersURL, "/", o.number), nil)
	if err != nil {
		return nil, err
	}
	resp, err := c.client.Do(req)
	failure := errors.Unwrap(err) // without the order's URL
	if err == nil && resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(resp.Body)
		failure = fmt.Errorf("%w %d: %.100q", errOrderStatus, resp.StatusCode, text)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	o.acked = time.Now()
	if failure == nil {
		c.orders = append(c.orders, o)
	} else {
		c.failures = append(c.failures, failedOrder{o.sent, failure})
	}
	return resp, err
}

// since returns the outcome of the orders that were sent after a time.
func (c *customer) since(start time.Time) ([]order, []failedOrder) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.orders), func(o order) bool { return o.sent.Before(start) }),
		slices.DeleteFunc(slices.Clone(c.failures), func(f failedOrder) bool { return f.sent.Before(start) })
}

// awaitOrders waits until a number of orders are acknowledged that were sent from now on.
func (c *customer) awaitOrders(want int) {
	c.l.Helper()
	start := time.Now()
	c.l.await(drillTimeout, "orders to be acknowledged", func() string {
		if orders, failures := c.since(start); len(orders) < want {
			return fmt.Sprintf("got %d of %d%s", len(orders), want, describeFailures(failures))
		}
		return ""
	})
}

// describeFailures returns a line for each distinct error.
func describeFailures(failures []failedOrder) string {
	times := map[string][]time.Time{}
	for _, f := range failures {
		times[f.err.Error()] = append(times[f.err.Error()], f.sent)
	}
	var lines []string
	for text, at := range times {
		lines = append(lines, fmt.Sprintf("\n%s to %s, %d orders: %s", at[0].Format(time.StampMilli), at[len(at)-1].Format(time.StampMilli), len(at), text))
	}
	slices.Sort(lines)
	return strings.Join(lines, "")
}

// measure runs an action, and waits until orders succeed. It logs the outage, which is the longest
// time without an acknowledgement, and returns the failed orders.
func (c *customer) measure(what string, action func()) []failedOrder {
	c.l.Helper()
	start := time.Now()
	action()
	c.awaitOrders(25)
	orders, failures := c.since(start)
	last := start
	var outage time.Duration
	for _, o := range orders {
		last, outage = o.acked, max(outage, o.acked.Sub(last))
	}
	c.l.Logf("%s %s: outage %.1f s; %d orders acknowledged, %d failed%s",
		start.Format(time.StampMilli), what, outage.Seconds(), len(orders), len(failures), describeFailures(failures))
	return failures
}

// verify checks that the shop has every order that it acknowledged before a time.
func (c *customer) verify(before time.Time) {
	c.l.Helper()
	stored := map[string]bool{}
	c.l.await(drillTimeout, "the list of orders", func() string {
		text, err := getBody(c.client, ordersURL)
		if err != nil {
			return err.Error()
		}
		for number := range strings.FieldsSeq(text) {
			stored[number] = true
		}
		return ""
	})
	orders, _ := c.since(time.Time{})
	orders = slices.DeleteFunc(orders, func(o order) bool { return !o.acked.Before(before) })
	for _, o := range orders {
		if !stored[strconv.Itoa(o.number)] {
			c.l.Fatalf("order %d is lost; it was acknowledged at %s", o.number, o.acked.Format(time.StampMilli))
		}
	}
	c.l.Logf("the shop has all %d acknowledged orders", len(orders))
}
