package identity

import (
	"net/http"
	"net/http/httptrace"
	"sync"
	"time"
)

// sharedDialWait is how long after the start of a dial other requests wait for its connection. Later
// requests dial again, because the node may have been unreachable when that dial began.
const sharedDialWait = time.Second

// sharedDialTransport makes concurrent requests to one node wait for a single new connection.
// http.Transport would dial for each request, so a new leader would have to complete several TLS
// handshakes with every node. Its MaxConnsPerHost would block all requests behind a dial that hangs.
type sharedDialTransport struct {
	*http.Transport
	connecting sync.Map // by host: a channel that is closed when the wait is over
}

func (t *sharedDialTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	host := r.URL.Host
	done := make(chan struct{})
	if other, waiting := t.connecting.LoadOrStore(host, done); waiting {
		select {
		case <-other.(chan struct{}):
		case <-r.Context().Done(): // the transport closes the body and returns the error
		}
		return t.Transport.RoundTrip(r)
	}
	release := sync.OnceFunc(func() {
		t.connecting.Delete(host)
		close(done)
	})
	defer release()
	timer := time.AfterFunc(sharedDialWait, release)
	defer timer.Stop()
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { release() }}
	return t.Transport.RoundTrip(r.WithContext(httptrace.WithClientTrace(r.Context(), trace)))
}
