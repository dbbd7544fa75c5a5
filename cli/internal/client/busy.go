package client

import (
	"net/http"
	"strconv"
	"time"
)

// maxBusyWait limits the total time that a call waits for a busy agent.
const maxBusyWait = 30 * time.Second

// busyTransport repeats a request that an agent refused with status 429 and a Retry-After header.
type busyTransport struct{ base http.RoundTripper }

func (t busyTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	for waited := time.Duration(0); ; {
		resp, err := t.base.RoundTrip(r)
		if err != nil || resp.StatusCode != http.StatusTooManyRequests || r.GetBody == nil {
			return resp, err
		}
		seconds, _ := strconv.Atoi(resp.Header.Get("Retry-After")) // 0 if it is missing
		delay := time.Duration(seconds) * time.Second
		waited += delay
		if delay <= 0 || waited > maxBusyWait {
			return resp, nil
		}
		_ = resp.Body.Close() // the response is not used
		markUnsent(r.Context())
		select {
		case <-time.After(delay):
		case <-r.Context().Done():
			return nil, r.Context().Err()
		}
		r = r.Clone(r.Context())
		if r.Body, err = r.GetBody(); err != nil {
			return nil, err
		}
	}
}
