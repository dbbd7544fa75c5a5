package api_test

import (
	"encoding/binary"
	"encoding/json"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/internal/protocol/websession"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A browserSession is a browser that has signed in on the client port.
type browserSession struct {
	t            *testing.T
	client       *http.Client
	origin, base string
}

func requestLink(t *testing.T, h http.Handler, token string) *httptest.ResponseRecorder {
	t.Helper()
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, websession.PathSession, http.NoBody)
	w := httptest.NewRecorder()
	r.Header.Set("Authorization", "Bearer "+token)
	h.ServeHTTP(w, r)
	return w
}

// signInBrowser requests a link from issuer and opens it on the client port of w.
func signInBrowser(t *testing.T, w *apitest.World, issuer http.Handler, token string) *browserSession {
	t.Helper()
	var link websession.Link
	if body := requestLink(t, issuer, token).Body.Bytes(); json.Unmarshal(body, &link) != nil || link.Path == "" {
		t.Fatalf("no link: %s", body)
	}
	server := httptest.NewServer(w.Server.ClientHandler())
	t.Cleanup(server.Close)
	b := &browserSession{t: t, client: server.Client(), origin: server.URL}
	b.client.Jar, _ = cookiejar.New(nil)
	path, ticket, _ := strings.Cut(link.Path, "#")
	_, b.base = b.do(http.MethodPost, path, ticket)
	return b
}

func (b *browserSession) do(method, path, body string) (int, string) {
	b.t.Helper()
	r, err := http.NewRequestWithContext(b.t.Context(), method, b.origin+path, strings.NewReader(body))
	if err != nil {
		b.t.Fatal(err)
	}
	r.Header.Set("Origin", b.origin)
	resp, err := b.client.Do(r)
	if err != nil {
		b.t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		b.t.Fatal(err)
	}
	return resp.StatusCode, string(text)
}

// shell starts a shell in Pod web. It returns a function that reads until the output has a text.
func (b *browserSession) shell() (await func(text string)) {
	b.t.Helper()
	dialer := websocket.Dialer{Jar: b.client.Jar}
	conn, resp, err := dialer.DialContext(b.t.Context(), "ws"+strings.TrimPrefix(b.origin, "http")+b.base+"shell", http.Header{"Origin": {b.origin}})
	if err != nil {
		b.t.Fatal(err)
	}
	_ = resp.Body.Close()
	b.t.Cleanup(func() { _ = conn.Close() })
	_ = conn.SetReadDeadline(time.Now().Add(time.Minute))
	for _, message := range []string{`{"start":{"pod":{"kind":"pod","name":"web"},"command":["sh"],"stdin":true,"tty":true}}`, `{"stdin":"eA=="}`} {
		if err := conn.WriteMessage(websocket.BinaryMessage, append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...)); err != nil {
			b.t.Fatal(err)
		}
	}
	var output []byte
	return func(text string) {
		b.t.Helper()
		for !strings.Contains(string(output), text) {
			_, data, err := conn.ReadMessage()
			output = append(output, data...)
			if err != nil {
				b.t.Fatalf("the output %q lacks %q: %v", output, text, err)
			}
		}
	}
}

func TestBrowserSessionEndsWithToken(t *testing.T) {
	t.Parallel()
	for _, node := range []string{"leader", "non-voter"} {
		t.Run(node, func(t *testing.T) {
			leader := apitest.New(t)
			leader.RunPod("web")
			w := leader
			token := createToken(leader, "edit")
			if node != "leader" {
				w = newFollower(leader)
				w.Server.Cfg.Name = "n9"
				(&kubeCluster{leader: leader, peers: w.Server.Cfg.Peers.(*fakePeers)}).addPeer("n2", leader.Server.ClientHandler())
			}
			b := signInBrowser(t, w, w.Server.ClientHandler(), token.GetToken())
			if status, _ := b.do(http.MethodGet, b.base+"terminal.js", ""); status != http.StatusOK {
				t.Errorf("before the revocation: status %d", status)
			}
			await := b.shell()
			await(`"eA=="`) // the echo of the input
			if _, err := leader.Root.RevokeToken(t.Context(), &skeinv1.RevokeTokenRequest{Id: token.GetId()}); err != nil {
				t.Fatal(err)
			}
			await("unauthenticated")
			if status, page := b.do(http.MethodGet, b.base, ""); status != http.StatusUnauthorized || !strings.Contains(page, "skein open") {
				t.Errorf("after the revocation: status %d, page %q", status, page)
			}
			if got := requestLink(t, w.Server.ClientHandler(), token.GetToken()).Code; got != http.StatusUnauthorized {
				t.Errorf("link for a revoked token: status %d", got)
			}
		})
	}
}

func TestBrowserSessionHasCallersPermissions(t *testing.T) {
	w := apitest.New(t)
	w.RunPod("web")
	signInBrowser(t, w, w.Server.ClientHandler(), createToken(w, "view").GetToken()).shell()("permission_denied")
	signInBrowser(t, w, w.Server.SocketHandler(), "").shell()(`"eA=="`)
}

func TestLinkCannotImpersonate(t *testing.T) {
	w := apitest.New(t)
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, websession.PathSession, http.NoBody)
	response := httptest.NewRecorder()
	r.Header.Set("Authorization", "Bearer "+createToken(w, "admin").GetToken())
	r.Header.Set("Impersonate-User", "guest")
	w.Server.ClientHandler().ServeHTTP(response, r)
	if response.Code != http.StatusBadRequest {
		t.Errorf("status %d, want %d", response.Code, http.StatusBadRequest)
	}
}
