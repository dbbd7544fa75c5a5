//go:build lab && hosts

package labtest

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"
)

const ownerCookie = "session=owner"

// stackPorts has the port on which each project in agent/lab/hosts/docker/stacks is reached.
var stackPorts = map[string]string{"shop": "80", "gallery": "80", "notes": "8081", "player": "8082", "studio": "8083", "library": "8084"}

// requestStack sends a request from the workstation to a project's site. After an error, it returns
// status 0 and the error's text.
func requestStack(host, project, method, path, cookie string) (status int, body string) {
	req, err := http.NewRequest(method, "http://"+publicAddress(host)+":"+stackPorts[project]+path, nil)
	if err != nil {
		return 0, err.Error()
	}
	req.Host = project + ".example.test"
	req.Header.Set("Cookie", cookie)

	client := &http.Client{Transport: &http.Transport{DialContext: workstation().Dial, DisableKeepAlives: true}, Timeout: 2 * time.Second}
	res, err := client.Do(req)
	if err != nil {
		return 0, err.Error()
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		return 0, err.Error()
	}
	return res.StatusCode, string(text)
}

// stackVisitor keeps placing orders, which the site writes to each of its stores.
type stackVisitor struct {
	s       *dockerServer
	project string

	mu       sync.Mutex
	host     string
	orders   []string // acknowledged
	lastAck  time.Time
	outage   time.Duration // the longest since the last call of verify
	response string        // the latest
}

// startVisitor visits notes, shop, gallery or studio until the test ends. It returns after the first order.
func (s *dockerServer) startVisitor(project string) *stackVisitor {
	s.Helper()
	v := &stackVisitor{s: s, project: project, host: "h1"}
	var visiting sync.WaitGroup
	visiting.Go(func() {
		for id := 1; s.Context().Err() == nil; id++ {
			v.order(strconv.Itoa(id))
			time.Sleep(100 * time.Millisecond)
		}
	})
	s.Cleanup(visiting.Wait)
	v.awaitOrder()
	return v
}

// switchTo sends further requests to another host.
func (v *stackVisitor) switchTo(host string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.host = host
}

func (v *stackVisitor) request(method, path string) (status int, body string) {
	v.mu.Lock()
	host := v.host
	v.mu.Unlock()
	return requestStack(host, v.project, method, path, ownerCookie)
}

func (v *stackVisitor) order(id string) {
	status, body := v.request(http.MethodPost, "/orders/"+id)

	v.mu.Lock()
	defer v.mu.Unlock()
	v.response = fmt.Sprint(status, " ", body)
	if status != http.StatusCreated {
		return
	}
	if len(v.orders) > 0 {
		v.outage = max(v.outage, time.Since(v.lastAck))
	}
	v.lastAck = time.Now()
	v.orders = append(v.orders, id)
}

// awaitOrder waits until the site has acknowledged another order, and returns all such orders.
func (v *stackVisitor) awaitOrder() (orders []string) {
	v.s.Helper()
	start := time.Now()
	v.s.await(moveTimeout, v.project+" to accept an order", func() string {
		v.mu.Lock()
		defer v.mu.Unlock()
		if v.lastAck.Before(start) {
			return "last response: " + v.response
		}
		orders = slices.Clone(v.orders)
		return ""
	})
	return orders
}

// get waits until the site serves a path, and returns the body.
func (v *stackVisitor) get(path string) (body string) {
	v.s.Helper()
	v.s.await(moveTimeout, v.project+" to serve "+path, func() string {
		var status int
		status, body = v.request(http.MethodGet, path)
		if status != http.StatusOK {
			return fmt.Sprint(status, " ", body)
		}
		return ""
	})
	return body
}

// verify waits until the site works, and checks that each store has every acknowledged order. It
// returns the longest outage since the previous call.
func (v *stackVisitor) verify(after string) time.Duration {
	v.s.Helper()
	orders := v.awaitOrder()
	var stores map[string][]string
	v.s.check(json.Unmarshal([]byte(v.get("/orders")), &stores))
	if len(stores) == 0 {
		v.s.Fatalf("after %s, %s has no stores", after, v.project)
	}
	for store, stored := range stores {
		if lost := absentOrders(orders, stored); len(lost) > 0 {
			v.s.Errorf("after %s, %s of %s lacks %d of %d orders, from %s to %s",
				after, store, v.project, len(lost), len(orders), lost[0], lost[len(lost)-1])
		}
	}

	v.mu.Lock()
	defer v.mu.Unlock()
	outage := v.outage
	v.outage = 0
	v.s.Logf("after %s, %s has %d orders; longest outage %.1f s", after, v.project, len(orders), outage.Seconds())
	return outage
}

func (v *stackVisitor) expectVersion(want string) {
	v.s.Helper()
	if got := v.get("/version"); got != want {
		v.s.Errorf("%s runs version %s, want %s", v.project, got, want)
	}
}

// absentOrders returns the orders that are not stored.
func absentOrders(orders, stored []string) []string {
	sorted := slices.Sorted(slices.Values(stored))
	return slices.DeleteFunc(slices.Clone(orders), func(id string) bool {
		_, found := slices.BinarySearch(sorted, id)
		return found
	})
}
