package lab

import (
	"errors"
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyPublishedPortWaitsForHeldConnection(t *testing.T) {
	published := &proxy{target: func(*node) string { return "" }}
	for name, tt := range map[string]struct {
		proxy *proxy
		err   error
		want  time.Duration
	}{
		"held":    {published, syscall.ETIMEDOUT, holdTimeout},
		"refused": {published, syscall.ECONNREFUSED, dialTimeout},
		"API":     {&proxy{}, syscall.ETIMEDOUT, dialTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			_, _, err := tt.proxy.retryHeld(func() (net.Conn, *node, error) {
				time.Sleep(dialTimeout)
				return nil, nil, errors.Join(&net.OpError{Op: "dial", Err: tt.err})
			})
			if took := time.Since(start); took != tt.want || !errors.Is(err, tt.err) {
				t.Errorf("%s: got %v after %s, want the error after %s", name, err, took, tt.want)
			}
		})
	}
}
