package s3bucket

import (
	"net/http"
	"time"

	"github.com/skein-dev/skein/internal/network/outward"
)

// RemoteTransport returns a transport that refuses loopback and link-local addresses, because the
// endpoint comes from a user's Secret.
func RemoteTransport() http.RoundTripper {
	return &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: outward.Dial, TLSHandshakeTimeout: outward.Timeout,
		MaxIdleConnsPerHost: 16, IdleConnTimeout: time.Minute, ForceAttemptHTTP2: true,
		DisableCompression: true, // objects must arrive as they were written
		// Without pings, retries would reuse an HTTP/2 connection that is dead.
		HTTP2: &http.HTTP2Config{SendPingTimeout: 30 * time.Second, PingTimeout: 25 * time.Second},
	}
}
