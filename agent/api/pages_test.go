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
	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// withPages gives a server a page for each role that there is, and one of the leader's.
func withPages(w *apitest.World) {
	for _, role := range []backend.Role{backend.RoleMetrics, backend.RoleAdmin} {
		w.Server.AddPage(api.Page{Path: "/" + role.String(), Role: role, Handler: says(w.Server.Cfg.Name + " " + role.String())})
	}
	w.Server.AddPage(api.Page{Path: "/cluster", Role: backend.RoleMetrics, Leader: true, Handler: says("the leader")})
}

func says(text string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, text) })
}

// read asks for a page, and returns its status and text.
func readPage(t *testing.T, h http.Handler, path, token string) (int, string) {
	t.Helper()
	r, w := httptest.NewRequest(http.MethodGet, path, nil), httptest.NewRecorder()
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	h.ServeHTTP(w, r)
	return w.Code, w.Body.String()
}

func createToken(w *apitest.World, role string) *skeinv1.CreateTokenResponse {
	w.T.Helper()
	made, err := w.Root.CreateToken(w.T.Context(), &skeinv1.CreateTokenRequest{Role: role})
	if err != nil {
		w.T.Fatal(err)
	}
	return made
}

func TestPagesTakeTheirRole(t *testing.T) {
	w := apitest.New(t)
	withPages(w)
	people := w.Server.People()
	for role, want := range map[string]map[string]int{
		"metrics": {"/metrics": 200, "/cluster": 200, "/admin": 403},
		"edit":    {"/metrics": 200, "/cluster": 200, "/admin": 403},
		"admin":   {"/metrics": 200, "/cluster": 200, "/admin": 200},
		"":        {"/metrics": 401, "/cluster": 401, "/admin": 401}, // one to join with
	} {
		token := createToken(w, role).GetToken()
		for path, code := range want {
			if got, text := readPage(t, people, path, token); got != code {
				t.Errorf("%s with a token of role %q: %d, want %d: %s", path, role, got, code, text)
			}
		}
	}
	for _, path := range []string{"/metrics", "/cluster", "/admin"} {
		if got, _ := readPage(t, people, path, ""); got != http.StatusUnauthorized {
			t.Errorf("%s without a token: %d", path, got)
		}
	}
}

// A node without a vote has no tokens: the leader says whose one is, and for a while its
// word holds also when nobody answers.
func TestANodeWithoutAVoteAsksWhoseATokenIs(t *testing.T) {
	leader, asked := apitest.New(t), apitest.Start(t)
	withPages(leader)
	asked.Server.Cfg.Name = "n9"
	withPages(asked)
	asked.Consensus.SetLeader("n1")
	asLeader := leader.Server
	mux := http.NewServeMux()
	mux.Handle(api.PathCaller, asLeader.CallerHandler())
	mux.Handle("/", asLeader.People())
	srv := httptest.NewServer(mux)
	t.Cleanup(srv.Close)
	asked.Server.Cfg.Peers = &others{handlers: map[string]*httptest.Server{"n1": srv}, base: http.DefaultTransport}
	now := time.Now()
	asked.Server.Cfg.Now = func() time.Time { return now }
	scraper, nobody := createToken(leader, "metrics"), createToken(leader, "")
	people := asked.Server.People()
	check := func(when, path, token string, code int, text string) {
		t.Helper()
		if got, body := readPage(t, people, path, token); got != code || !strings.Contains(body, text) {
			t.Errorf("%s: %s: %d %s, want %d %s", when, path, got, body, code, text)
		}
	}
	check("at first", "/metrics", scraper.GetToken(), 200, "n9 metrics")
	check("at first", "/cluster", scraper.GetToken(), 200, "the leader")
	check("of a lesser role", "/admin", scraper.GetToken(), 403, "admin")
	check("to join with", "/metrics", nobody.GetToken(), 401, "")
	if _, err := leader.Root.RevokeToken(t.Context(), &skeinv1.RevokeTokenRequest{Id: scraper.GetId()}); err != nil {
		t.Fatal(err)
	}
	now = now.Add(api.JudgementFresh + time.Second)
	check("revoked", "/metrics", scraper.GetToken(), 401, "")

	other := createToken(leader, "metrics").GetToken()
	check("before the leader is gone", "/metrics", other, 200, "n9 metrics")
	srv.Close()
	now = now.Add(api.JudgementStale - time.Second)
	check("while nobody answers", "/metrics", other, 200, "n9 metrics")
	now = now.Add(2 * time.Second)
	check("long after", "/metrics", other, 503, "no voter")
}
