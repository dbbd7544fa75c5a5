package inspect

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/agent/node/imagepull"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// sandbox has the Pod "web". Its port 80 leads to a test server.
type sandbox struct{ server string }

func (sandbox) Listeners(pod string) (listeners []netip.AddrPort, _ error) {
	if pod != "web" {
		return nil, fs.ErrNotExist
	}
	for _, address := range []string{"10.0.0.5:443", "[::]:80", "0.0.0.0:80", "127.0.0.1:9000", "[::1]:9001"} {
		listeners = append(listeners, netip.MustParseAddrPort(address))
	}
	return listeners, nil
}

func (sandbox) UDPSockets(string) ([]netip.AddrPort, error) {
	return []netip.AddrPort{netip.MustParseAddrPort("[::]:69"), netip.MustParseAddrPort("127.0.0.1:53")}, nil
}

func (s sandbox) Dial(ctx context.Context, _, network, address string) (net.Conn, error) {
	if address != "10.0.0.5:80" {
		return nil, errors.New("connection refused")
	}
	return new(net.Dialer).DialContext(ctx, network, s.server)
}

func TestOpenPorts(t *testing.T) {
	i := &Inspector{Sandboxes: sandbox{}}
	got, err := i.OpenPorts(t.Context(), &skeinv1.OpenPortsRequest{PodUids: []string{"deleted", "web"}})
	if !slices.Equal(got.GetPods()["web"].GetPorts(), []int32{80, 443}) {
		t.Errorf("OpenPorts = %v, %v, want 80 and 443", got, err)
	}
	if web := got.GetPods()["web"]; !web.GetReportsUdp() || !slices.Equal(web.GetUdpPorts(), []int32{69}) {
		t.Errorf("OpenPorts = %v, want UDP port 69", got)
	}
}

type withoutUDP struct{ sandbox }

func (withoutUDP) UDPSockets(string) ([]netip.AddrPort, error) { return nil, errors.ErrUnsupported }

func TestOpenPortsWithoutUDPSupport(t *testing.T) {
	i := &Inspector{Sandboxes: withoutUDP{}}
	got, err := i.OpenPorts(t.Context(), &skeinv1.OpenPortsRequest{PodUids: []string{"web"}})
	if web := got.GetPods()["web"]; web.GetReportsUdp() || len(web.GetPorts()) != 2 {
		t.Errorf("OpenPorts = %v, %v, want only the TCP ports", got, err)
	}
}

func echoRequest(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/silent" {
		w.Header().Set("Location", r.Proto+" "+r.Header.Get("X-Forwarded-Proto")+"://"+r.Host+r.RequestURI+"\xff")
		w.WriteHeader(http.StatusFound)
		w.(http.Flusher).Flush()
	}
	if r.URL.Path != "/" {
		<-r.Context().Done()
	}
}

func TestRequestPage(t *testing.T) {
	type request = skeinv1.RequestPageRequest
	const long = 60_000
	for name, tt := range map[string]struct {
		req  *request
		want string
	}{
		"http":         {&request{Port: 80, Uri: "/?a=b", TimeoutMs: long}, "302 HTTP/1.1 https://shop.test/?a=b"},
		"https":        {&request{Port: 80, Uri: "/", Tls: true, TimeoutMs: long}, "302 HTTP/1.1 https://shop.test/"},
		"h2c":          {&request{Port: 80, Uri: "/", Http2: true, TimeoutMs: long}, "302 HTTP/2.0 https://shop.test/"},
		"h2":           {&request{Port: 80, Uri: "/", Tls: true, Http2: true, TimeoutMs: long}, "302 HTTP/2.0 https://shop.test/"},
		"endless body": {&request{Port: 80, Uri: "/events", TimeoutMs: long}, "302 HTTP/1.1 https://shop.test/events"},
		"no response":  {&request{Port: 80, Uri: "/silent", TimeoutMs: 20}, "0 "},
		"closed port":  {&request{Port: 81, Uri: "/", TimeoutMs: long}, "0 "},
	} {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewUnstartedServer(http.HandlerFunc(echoRequest))
			server.Config.Protocols = protocolsOf(tt.req)
			server.EnableHTTP2 = tt.req.GetHttp2()
			if tt.req.GetTls() {
				server.StartTLS()
			} else {
				server.Start()
			}
			defer server.Close()

			i := &Inspector{Sandboxes: sandbox{server.Listener.Addr().String()}, Address: func(string) netip.Addr { return netip.MustParseAddr("10.0.0.5") }}
			tt.req.Host = "shop.test"
			tt.req.Headers = map[string]string{"X-Forwarded-Proto": "https"}
			response, err := i.RequestPage(t.Context(), tt.req)
			if got := fmt.Sprint(response.GetStatus(), " ", response.GetLocation()); got != tt.want || err != nil {
				t.Errorf("RequestPage = %q, %v, want %q", got, err, tt.want)
			}
		})
	}
}

func TestPrepareImages(t *testing.T) {
	for digest, want := range map[string]string{"current": "", "deleted": "another version", "private": "access denied"} {
		var kept, unpacked string
		i := &Inspector{
			Ensure: func(_ context.Context, req imagepull.Request) (string, error) {
				if req.Digest == "private" {
					return "", errors.New("access denied")
				}
				if req.Digest == "deleted" && req.Exact {
					return "", imagepull.ErrNoSubstitute
				}
				return "current", nil
			},
			Keep: func(digest string, _ time.Duration) { kept = digest },
			Unpack: func(_ context.Context, digest string) error {
				unpacked = digest
				return nil
			},
		}

		got, err := i.PrepareImages(t.Context(), &skeinv1.PrepareImagesRequest{Images: []*skeinv1.NeededImage{{Reference: "web", Digest: digest}}})
		prepared := kept == digest && unpacked == digest && got.GetProblem() == ""
		if err != nil || !strings.Contains(got.GetProblem(), want) || prepared != (want == "") {
			t.Errorf("%s: got %v, %v, kept %q and unpacked %q, want the problem %q", digest, got, err, kept, unpacked, want)
		}
	}
}

func TestPrepareImagesWaitsOutARateLimit(t *testing.T) {
	for limit, want := range map[time.Duration]string{5 * time.Minute: "", time.Hour: "429"} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			i := &Inspector{
				Ensure: func(context.Context, imagepull.Request) (string, error) {
					if time.Since(start) < limit {
						return "", &imagepull.Error{RetryAfter: time.Minute, Err: errors.New("429")}
					}
					return "current", nil
				},
				Keep:   func(string, time.Duration) {},
				Unpack: func(context.Context, string) error { return nil },
			}

			got, err := i.PrepareImages(t.Context(), &skeinv1.PrepareImagesRequest{Images: []*skeinv1.NeededImage{{Reference: "web"}}})
			if err != nil || got.GetProblem() != want {
				t.Errorf("with a limit of %s: got %v, %v, want the problem %q", limit, got, err, want)
			}
		})
	}
}
