package api

import (
	"strings"
	"sync"
)

// Limits on the concurrent calls of one identity on one agent. They bound the load that a runaway
// script can cause. Each type of call is counted separately, so that forgotten watches or a busy
// port-forward do not block ordinary requests.
const (
	maxCalls   = 256  // short-lived calls
	maxStreams = 256  // watches, logs, terminals, copies and waits
	maxTunnels = 1024 // port-forward connections

	// An operator has a watch for each kind, and some operators also for each namespace.
	maxAccountStreams = 4096 // watches of a ServiceAccount
)

// callLimit counts the open calls of each identity.
type callLimit struct {
	max int

	mu   sync.Mutex
	open map[string]int
}

func newCallLimit(limit int) *callLimit { return &callLimit{max: limit, open: map[string]int{}} }

// acquire counts a new call. It returns false if the limit has been reached.
func (c *callLimit) acquire(caller string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open[caller] >= c.max {
		return false
	}
	c.open[caller]++
	return true
}

func (c *callLimit) release(caller string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.open[caller]--
	if c.open[caller] <= 0 {
		delete(c.open, caller)
	}
}

// limitFor returns the limit that applies to a call, and the hint to show when it is reached.
func (s *Server) limitFor(req call, caller string) (c *callLimit, hint string) {
	switch {
	case req.tunnel:
		return s.tunnels, `stop an unused "skein port-forward" or close some of its connections`
	case req.verb == follow && strings.HasPrefix(caller, "system:serviceaccount:"):
		return s.accountStreams, "watch all namespaces at once, or use several ServiceAccounts"
	case req.verb == follow || req.verb == podAccess:
		return s.streams, `stop an unused watch, "logs -f" or "exec"`
	}
	return s.calls, "wait for other requests to finish, then try again"
}
