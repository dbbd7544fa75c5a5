package api_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/api"
	"github.com/skein-dev/skein/agent/api/apitest"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// withPages adds a metrics page, an admin page and a leader page to the server.
func withPages(w *apitest.World) {
	for _, name := range []string{"metrics", "admin"} {
		w.Server.AddPage(api.Page{Path: "/" + name, Handler: textHandler(w.Server.Cfg.Name + " " + name)})
	}
	w.Server.AddPage(api.Page{Path: "/metrics/cluster", Leader: true, Handler: textHandler("the leader")})
}

func textHandler(text string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, text) })
}

// readPage requests a page and returns its status code and body.
func readPage(t *testing.T, h http.Handler, path, token string) (int, string) {
	t.Helper()
	r := httptest.NewRequest(http.MethodGet, path, nil)
	w := httptest.NewRecorder()
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	h.ServeHTTP(w, r)
	return w.Code, w.Body.String()
}

func createToken(w *apitest.World, role string) *skeinv1.CreateTokenResponse {
	w.T.Helper()
	token, err := w.Root.CreateToken(w.T.Context(), &skeinv1.CreateTokenRequest{Role: role})
	if err != nil {
		w.T.Fatal(err)
	}
	return token
}

func TestPagesRequireRole(t *testing.T) {
	w := apitest.New(t)
	withPages(w)
	handler := w.Server.ClientHandler()
	for role, want := range map[string]map[string]int{
		"metrics": {"/metrics": 200, "/metrics/cluster": 200, "/admin": 403},
		"edit":    {"/metrics": 200, "/metrics/cluster": 200, "/admin": 403},
		"admin":   {"/metrics": 200, "/metrics/cluster": 200, "/admin": 200},
		"":        {"/metrics": 401, "/metrics/cluster": 401, "/admin": 401}, // a join token
	} {
		token := createToken(w, role).GetToken()
		for path, code := range want {
			if got, text := readPage(t, handler, path, token); got != code {
				t.Errorf("%s with role %q: got %d, want %d: %s", path, role, got, code, text)
			}
		}
	}
	for _, path := range []string{"/metrics", "/metrics/cluster", "/admin"} {
		if got, _ := readPage(t, handler, path, ""); got != http.StatusUnauthorized {
			t.Errorf("%s without a token: got %d, want 401", path, got)
		}
	}
}

// A non-voter has no tokens. It asks the leader for a token's role and keeps using the cached role
// for a while if the leader stops responding.
func TestNonVoterLooksUpTokenRole(t *testing.T) {
	leader := apitest.New(t)
	follower := apitest.Start(t)
	withPages(leader)
	follower.Server.Cfg.Name = "n9"
	withPages(follower)
	follower.Consensus.SetLeader("n1")
	leaderServer := leader.Server
	mux := http.NewServeMux()
	mux.Handle(api.PathCaller, leaderServer.CallerHandler())
	mux.Handle("/", leaderServer.ClientHandler())
	srv := httptest.NewServer(mux)
	t.Cleanup(srv.Close)
	follower.Server.Cfg.Peers = &fakePeers{handlers: map[string]*httptest.Server{"n1": srv}, base: http.DefaultTransport}
	now := time.Now()
	follower.Server.Cfg.Now = func() time.Time { return now }
	scraper, joinToken := createToken(leader, "metrics"), createToken(leader, "")
	handler := follower.Server.ClientHandler()
	check := func(when, path, token string, code int, text string) {
		t.Helper()
		if got, body := readPage(t, handler, path, token); got != code || !strings.Contains(body, text) {
			t.Errorf("%s: %s: got %d %s, want %d %s", when, path, got, body, code, text)
		}
	}
	check("initially", "/metrics", scraper.GetToken(), 200, "n9 metrics")
	check("initially", "/metrics/cluster", scraper.GetToken(), 200, "the leader")
	check("insufficient role", "/admin", scraper.GetToken(), 403, "admin")
	check("join token", "/metrics", joinToken.GetToken(), 401, "")
	if _, err := leader.Root.RevokeToken(t.Context(), &skeinv1.RevokeTokenRequest{Id: scraper.GetId()}); err != nil {
		t.Fatal(err)
	}
	now = now.Add(api.RoleCacheTTL + time.Second)
	check("revoked", "/metrics", scraper.GetToken(), 401, "")

	other := createToken(leader, "metrics").GetToken()
	check("leader up", "/metrics", other, 200, "n9 metrics")
	srv.Close()
	now = now.Add(api.RoleCacheMaxStale - time.Second)
	check("leader down", "/metrics", other, 200, "n9 metrics")
	now = now.Add(2 * time.Second)
	check("cache expired", "/metrics", other, 503, "no voter")
}

func TestRootShowsVersion(t *testing.T) {
	w := apitest.New(t)
	w.Server.Cfg.Versions = &skeinv1.VersionResponse{Version: "v1.2.3"}
	if _, text := readPage(t, w.Server.SocketHandler(), "/", ""); !strings.HasPrefix(text, "skein v1.2.3, node n1.") {
		t.Errorf("GET / = %q, want the version and the node", text)
	}
}

func TestLocalPageRequiresSocket(t *testing.T) {
	w := apitest.New(t)
	w.Server.AddPage(api.Page{Path: "/local", Local: true, Handler: textHandler("local")})
	if got, text := readPage(t, w.Server.ClientHandler(), "/local", createToken(w, "admin").GetToken()); got != http.StatusForbidden {
		t.Errorf("with an administrator's token: got %d, want 403: %s", got, text)
	}
	if got, text := readPage(t, w.Server.SocketHandler(), "/local", ""); text != "local" {
		t.Errorf("on the socket: got %d, want the page: %s", got, text)
	}
}
