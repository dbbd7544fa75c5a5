package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"
)

const (
	// maxBody limits the bodies of requests and responses, which are held in memory.
	maxBody = 8 << 20
	// attemptTimeout limits one attempt at a request. The next attempt may reach another Pod.
	attemptTimeout = 2 * time.Second
	// retryDelay is the delay between attempts.
	retryDelay = 100 * time.Millisecond
)

// newClient returns a client that opens a new connection for each plain HTTP request. A Service
// therefore picks a current Pod every time, and no request waits on a connection to a node that is
// down. HTTPS connections are reused, because they go to the router, and the router picks a Pod for
// each request. limit is the timeout for one complete response.
func newClient(limit time.Duration) *http.Client {
	dialer := &net.Dialer{Timeout: limit / 2} // a lost SYN is retransmitted after a second
	plain := &http.Transport{
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			if host, port, _ := net.SplitHostPort(address); strings.HasSuffix(host, ".localhost") { // as browsers do
				address = net.JoinHostPort("127.0.0.1", port)
			}
			return dialer.DialContext(ctx, network, address)
		},
		DisableKeepAlives: true,
	}
	plain.RegisterProtocol("https", &http.Transport{DialContext: plain.DialContext, ForceAttemptHTTP2: true})
	return &http.Client{Timeout: limit, Transport: plain}
}

// reply is a fully read response.
type reply struct {
	status int
	header http.Header
	body   []byte
}

// doRequest sends one request and reads the whole response.
func doRequest(ctx context.Context, client *http.Client, method, url string, body []byte) (*reply, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	res, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	data, err := io.ReadAll(io.LimitReader(res.Body, maxBody+1))
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", method, url, err)
	}
	if len(data) > maxBody {
		return nil, fmt.Errorf("%s %s: response is larger than %d bytes", method, url, maxBody)
	}
	return &reply{status: res.StatusCode, header: res.Header, body: data}, nil
}

// doWithRetry repeats a request until it gets a status below 500 or ctx is done. The request must
// be idempotent.
func doWithRetry(ctx context.Context, client *http.Client, method, url string, body []byte) (*reply, error) {
	for {
		r, err := doRequest(ctx, client, method, url, body)
		if err == nil && r.status < http.StatusInternalServerError {
			return r, nil
		}
		select {
		case <-ctx.Done():
			return r, err
		case <-time.After(retryDelay):
		}
	}
}
