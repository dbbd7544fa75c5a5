package inspect

import (
	"cmp"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	maxHeaderBytes = 256 << 10
	// A body is read within these limits, so that the program logs no broken connection.
	maxBodyBytes = 4 << 20
	maxBodyTime  = 200 * time.Millisecond
	// maxSummaryTime replaces maxBodyTime for a summary. A program may send its headers before it renders the page.
	maxSummaryTime = 3 * time.Second
)

// RequestPage sends one request to a Pod's own address, because a program may listen only there.
func (i *Inspector) RequestPage(ctx context.Context, req *skeinv1.RequestPageRequest) (*skeinv1.RequestPageResponse, error) {
	limited, cancel := context.WithTimeout(ctx, time.Duration(req.GetTimeoutMs())*time.Millisecond)
	defer cancel()

	host := cmp.Or(i.Address(req.GetPodUid()), netip.AddrFrom4([4]byte{127, 0, 0, 1}))
	address := netip.AddrPortFrom(host, uint16(req.GetPort())).String()
	scheme := "http://"
	if req.GetTls() {
		scheme = "https://"
	}
	request, err := http.NewRequestWithContext(limited, http.MethodGet, scheme+address+req.GetUri(), nil)
	if err != nil {
		return nil, err
	}
	request.Host = req.GetHost()
	for name, value := range req.GetHeaders() {
		request.Header.Set(name, value)
	}
	if req.GetSummarize() {
		request.Header.Set("Accept-Encoding", "gzip") // without the header, a server may use any encoding
	}

	serverName := (&url.URL{Host: req.GetHost()}).Hostname()
	transport := &http.Transport{
		DialContext: func(context.Context, string, string) (net.Conn, error) {
			return i.Sandboxes.Dial(limited, req.GetPodUid(), "tcp", address)
		},
		TLSClientConfig: &tls.Config{ServerName: serverName, InsecureSkipVerify: true}, //nolint:gosec // G402: as for the router, a Pod may have any certificate
		Protocols:       protocolsOf(req), DisableKeepAlives: true, DisableCompression: true, MaxResponseHeaderBytes: maxHeaderBytes,
	}
	defer transport.CloseIdleConnections()
	response, err := transport.RoundTrip(request)
	if err != nil {
		return &skeinv1.RequestPageResponse{}, ctx.Err()
	}
	defer func() { _ = response.Body.Close() }()
	if response.StatusCode == http.StatusSwitchingProtocols { // cancel would not interrupt a read of its body
		return &skeinv1.RequestPageResponse{Status: http.StatusSwitchingProtocols}, nil
	}

	out := &skeinv1.RequestPageResponse{Status: int32(response.StatusCode), Location: strings.ToValidUTF8(response.Header.Get("Location"), "")}
	for _, cookie := range response.Header.Values("Set-Cookie") {
		out.Cookies = append(out.Cookies, strings.ToValidUTF8(cookie, "")) // or the message would not encode
	}

	timer := time.AfterFunc(bodyTime(req, response), cancel)
	defer timer.Stop()
	if req.GetSummarize() {
		out.Content = summarize(response, req.GetText())
	} else {
		_, _ = io.CopyN(io.Discard, response.Body, maxBodyBytes) // only the status counts
	}
	return out, nil
}

func bodyTime(req *skeinv1.RequestPageRequest, response *http.Response) time.Duration {
	kind := mediaType(response.Header.Get("Content-Type"))
	isStream := kind == "text/event-stream" || kind == "multipart/x-mixed-replace"
	if req.GetSummarize() && !isStream {
		return maxSummaryTime
	}
	return maxBodyTime
}

func protocolsOf(req *skeinv1.RequestPageRequest) *http.Protocols {
	p := &http.Protocols{}
	p.SetHTTP1(!req.GetHttp2())
	p.SetHTTP2(req.GetHttp2() && req.GetTls())
	p.SetUnencryptedHTTP2(req.GetHttp2() && !req.GetTls())
	return p
}
