package router

import (
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/internal/network/route"
)

// loginPod starts a backend that remembers a login for as long as the connection is open. It reports
// the user in the User header, and counts its authenticated connections in open.
func (f *fixture) loginPod(open *atomic.Int32) netip.AddrPort {
	return f.rawPod(func(c *wire, header string) {
		for user := ""; header != ""; header = c.header() {
			if _, rest, ok := strings.Cut(header, "Authorization: "); ok && user == "" {
				user = strings.Fields(rest)[1]
				open.Add(1)
				defer open.Add(-1)
			}
			fmt.Fprintf(c, "HTTP/1.1 204 No Content\r\nUser: %s\r\n\r\n", user)
		}
	})
}

func TestLoginStaysWithItsClient(t *testing.T) {
	forBothProtocols(t, func(t *testing.T, f *fixture, alice *http.Transport) {
		var open atomic.Int32
		f.expose(route.Options{}, f.loginPod(&open), f.loginPod(&open))
		for _, scheme := range []string{"NTLM", "negotiate"} {
			f.want(readReply(alice.RoundTrip(newRequest("GET", "/", nil, "Authorization: "+scheme+" alice"))), 204, "User: alice")
			for range 4 {
				f.want(f.get("/"), 204, "User: ")
				f.want(f.get("/", "Authorization: "+scheme+" bob"), 204, "User: bob")
				f.want(readReply(alice.RoundTrip(newRequest("GET", "/", nil))), 204, "User: alice")
			}
			time.Sleep(10 * time.Second)
			f.want(readReply(alice.RoundTrip(newRequest("GET", "/", nil))), 204, "User: alice")
			synctest.Wait()
			alice.CloseIdleConnections()
			time.Sleep(time.Second)
			if open.Load() != 0 {
				t.Errorf("%s: %d authenticated connections outlive their clients", scheme, open.Load())
			}
		}
	})
}

func TestLoginBehindTrustedProxy(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	f.apply(Update{Settings: &Settings{TrustedProxies: prefixes("127.0.0.1/32")}})
	f.expose(route.Options{}, f.loginPod(new(atomic.Int32)))
	proxy := f.open(rawGet("/", "X-Forwarded-For: 192.0.2.1", "Authorization: NTLM alice"))
	f.want(proxy.reply(), 204, "User: alice")
	proxy.send(rawGet("/", "X-Forwarded-For: 192.0.2.2"))
	f.want(proxy.reply(), 204, "User: ")
	proxy.send(rawGet("/", "X-Forwarded-For: 192.0.2.1"))
	f.want(proxy.reply(), 204, "User: alice")
}

func TestLoginEndsWithItsEndpoint(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		var open atomic.Int32
		f.expose(route.Options{}, f.loginPod(&open))
		alice := f.open(rawGet("/", "Authorization: NTLM alice"))
		f.want(alice.reply(), 204, "User: alice")
		f.setBackend(Backend{Endpoints: []netip.AddrPort{f.loginPod(&open)}})
		synctest.Wait()
		if open.Load() != 0 {
			t.Error("the connection to the removed endpoint is still open")
		}
		alice.send(rawGet("/"))
		f.want(alice.reply(), 204, "User: ")
	})
}
