package backup

import (
	"errors"
	"net"
	"net/http"
	"net/netip"
	"syscall"
	"time"
)

// errInward refuses an address by which a Secret would have this agent, which is root, talk to what
// listens for this machine alone, or to what a cloud tells its machines.
var errInward = errors.New("the address of the bucket is of this machine alone: give one by which other machines reach it, too")

// outside refuses an address of this machine's own.
func outside(address string) error {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return err
	}
	if ip := at.Addr().Unmap(); ip.IsLoopback() || ip.IsLinkLocalUnicast() || ip.IsUnspecified() || ip.IsMulticast() {
		return errInward
	}
	return nil
}

// How long a store may take to answer. What it sends and takes has no end of its own.
const (
	dialPatience   = 15 * time.Second
	answerPatience = 2 * time.Minute
)

// outward returns a transport that reaches other machines.
func outward() http.RoundTripper {
	dialer := &net.Dialer{Timeout: dialPatience, Control: func(_, address string, _ syscall.RawConn) error { return outside(address) }}
	return &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: dialer.DialContext, TLSHandshakeTimeout: dialPatience, ResponseHeaderTimeout: answerPatience,
		MaxIdleConnsPerHost: 2, IdleConnTimeout: time.Minute, ForceAttemptHTTP2: true, DisableCompression: true, // bodies are as they were written
	}
}
