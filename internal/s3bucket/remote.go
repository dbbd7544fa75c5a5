package s3bucket

import (
	"errors"
	"net"
	"net/http"
	"net/netip"
	"syscall"
	"time"
)

var errLocalAddress = errors.New("the bucket has a loopback or link-local address; use an address that other nodes can reach")

func checkRemote(address string) error {
	addr, err := netip.ParseAddrPort(address)
	if err != nil {
		return err
	}
	if ip := addr.Addr().Unmap(); ip.IsLoopback() || ip.IsLinkLocalUnicast() || ip.IsUnspecified() || ip.IsMulticast() {
		return errLocalAddress
	}
	return nil
}

// RemoteTransport returns a transport that refuses loopback and link-local addresses. The endpoint
// comes from a user's Secret, so it must not be able to direct an agent to services on the agent's
// own host or to a cloud metadata service.
func RemoteTransport() http.RoundTripper {
	const dialTimeout = 15 * time.Second
	dialer := &net.Dialer{Timeout: dialTimeout, Control: func(_, address string, _ syscall.RawConn) error { return checkRemote(address) }}
	return &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: dialer.DialContext, TLSHandshakeTimeout: dialTimeout,
		MaxIdleConnsPerHost: 16, IdleConnTimeout: time.Minute, ForceAttemptHTTP2: true,
		DisableCompression: true, // objects must arrive as they were written
		// Without pings, retries would reuse an HTTP/2 connection that is dead.
		HTTP2: &http.HTTP2Config{SendPingTimeout: 30 * time.Second, PingTimeout: 25 * time.Second},
	}
}
