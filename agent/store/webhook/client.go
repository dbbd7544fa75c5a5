// Package webhook calls admission webhooks and conversion webhooks, and enforces admission policies.
//
// A [Client] sends one request to a URL or to a ready endpoint of a Service. An [Admitter] selects
// the admission webhooks that match a write, calls them and applies their responses. It evaluates
// the policies before the validating webhooks. Calls take up to 30 seconds each, so callers must hold
// no lock.
package webhook

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	v1 "k8s.io/api/admissionregistration/v1"
	kubejson "k8s.io/apimachinery/pkg/util/json"

	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/outward"
)

const (
	// defaultTimeout applies to a call whose context has no deadline.
	defaultTimeout = 30 * time.Second
	idleTimeout    = 90 * time.Second
	// maxGrowth is the number of bytes by which a response may exceed twice the size of its
	// request. It fits a base64-encoded patch that adds the largest possible object.
	maxGrowth = 4 << 20
)

// ClientConfig holds the dependencies of a Client.
type ClientConfig struct {
	// State returns the state that holds Services and EndpointSlices.
	State func() *state.Store
	// Dial opens connections. Nil means [outward.Dial].
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// NodeDown reports whether a node is suspected to have failed. It may be nil.
	NodeDown func(node string) bool
}

// A Client calls webhooks. It has no connections or goroutines while it is idle.
type Client struct {
	cfg  ClientConfig
	next atomic.Uint32 // rotates calls among the endpoints of a Service

	mu         sync.Mutex
	transports map[trust]*transport
}

// A trust determines which certificates a server may present.
type trust struct {
	serverName string // empty for the host of the URL
	caBundle   string // empty for the host's root certificates
}

type transport struct {
	*http.Transport
	used time.Time
}

// NewClient returns a Client.
func NewClient(cfg ClientConfig) *Client {
	if cfg.Dial == nil {
		cfg.Dial = outward.Dial
	}
	if cfg.NodeDown == nil {
		cfg.NodeDown = func(string) bool { return false }
	}
	return &Client{cfg: cfg, transports: map[trust]*transport{}}
}

// Call posts request as JSON and decodes the response body into response. It does not follow
// redirects. If ctx has no deadline, the call times out after 30 seconds.
func (c *Client) Call(ctx context.Context, target v1.WebhookClientConfig, request, response any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return fmt.Errorf("encode the request: %w", err)
	}
	if _, limited := ctx.Deadline(); !limited {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, defaultTimeout)
		defer cancel()
	}
	var answer []byte
	switch {
	case target.Service != nil:
		answer, err = c.postToService(ctx, target, body)
	case target.URL != nil:
		answer, err = c.post(ctx, trust{caBundle: string(target.CABundle)}, *target.URL, "", body)
	default:
		err = errors.New("the webhook has neither a URL nor a Service")
	}
	if err != nil {
		return err
	}
	if err := kubejson.Unmarshal(answer, response); err != nil {
		return fmt.Errorf("decode the response: %w", err)
	}
	return nil
}

// post sends body to address and returns the response body. host overrides the Host header unless
// it is empty.
func (c *Client) post(ctx context.Context, t trust, address, host string, body []byte) ([]byte, error) {
	roundTripper, err := c.transport(t)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, address, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	if deadline, ok := ctx.Deadline(); ok { // servers use it to limit their own work
		req.URL.RawQuery = url.Values{"timeout": {strconv.Itoa(int(math.Ceil(time.Until(deadline).Seconds()))) + "s"}}.Encode()
	}
	req.Host = host
	req.Header = http.Header{
		"Content-Type": {"application/json"}, "Accept": {"application/json"}, "User-Agent": {"skein"},
		// The key is not sent. It lets the transport retry if the server has closed an idle connection.
		"Idempotency-Key": nil,
	}
	resp, err := roundTripper.RoundTrip(req)
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		// Tools recognize a timeout by the form that kube-apiserver gives it.
		called := *req.URL
		called.Host = cmp.Or(host, called.Host)
		return nil, &url.Error{Op: "Post", URL: called.String(), Err: err}
	} else if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode < http.StatusOK || resp.StatusCode >= http.StatusMultipleChoices {
		excerpt, _ := io.ReadAll(io.LimitReader(resp.Body, 200)) // the status is the error
		return nil, fmt.Errorf("the server responded with status %d: %q", resp.StatusCode, bytes.TrimSpace(excerpt))
	}
	limit := int64(2*len(body) + maxGrowth)
	answer, err := io.ReadAll(io.LimitReader(resp.Body, limit+1))
	if err != nil {
		return nil, fmt.Errorf("read the response: %w", err)
	}
	if int64(len(answer)) > limit {
		return nil, fmt.Errorf("the response is larger than %d MiB", limit>>20)
	}
	return answer, nil
}

func (c *Client) transport(t trust) (*http.Transport, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	if known, ok := c.transports[t]; ok {
		known.used = now
		return known.Transport, nil
	}
	for key, old := range c.transports { // each rotation of a CA leaves one behind
		if now.Sub(old.used) > idleTimeout {
			delete(c.transports, key)
		}
	}
	config := &tls.Config{ServerName: t.serverName, MinVersion: tls.VersionTLS12}
	if t.caBundle != "" {
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM([]byte(t.caBundle)) {
			return nil, errors.New("caBundle contains no PEM certificate")
		}
	}
	out := &http.Transport{
		DialContext: c.DialEndpoint, TLSClientConfig: config, TLSHandshakeTimeout: defaultTimeout,
		IdleConnTimeout: idleTimeout, MaxIdleConnsPerHost: 16, MaxResponseHeaderBytes: 64 << 10, DisableCompression: true,
	}
	if t.serverName == "" {
		out.DialContext = c.cfg.Dial
		out.Proxy = http.ProxyFromEnvironment
	}
	c.transports[t] = &transport{out, now}
	return out, nil
}
