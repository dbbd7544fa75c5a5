package router

import (
	"errors"
	"net/http"
	"testing"
)

func TestFailureCount(t *testing.T) {
	t.Parallel()
	var c counters
	check := func(want uint64) {
		t.Helper()
		if got := c.appendTo(nil, site, routeKey{})[0].Failures; got != want {
			t.Errorf("Failures = %d, want %d", got, want)
		}
	}
	c.finish(http.StatusBadGateway, 0, errors.New("refused"))
	c.finish(http.StatusUnauthorized, 0, nil) // the router's own response
	c.finish(http.StatusServiceUnavailable, 0, errNoEndpoints)
	c.finish(http.StatusGatewayTimeout, 0, errors.New("timeout"))
	check(2)
	c.responded()
	c.finish(http.StatusBadGateway, 0, nil) // the application's response
	check(0)
}
