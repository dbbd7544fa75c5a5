package api_test

import (
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/identity"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestInvalidTokensAreRejected(t *testing.T) {
	w := apitest.New(t)
	advance := w.StopClock()
	issue := func(req *skeinv1.CreateTokenRequest) *skeinv1.CreateTokenResponse {
		out, err := w.Root.CreateToken(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	join := issue(&skeinv1.CreateTokenRequest{})
	short := issue(&skeinv1.CreateTokenRequest{Role: "view", TtlMs: 1})
	advance(time.Second)
	revoked := issue(&skeinv1.CreateTokenRequest{Role: "admin"})
	if _, err := w.Root.RevokeToken(t.Context(), &skeinv1.RevokeTokenRequest{Id: revoked.GetId()}); err != nil {
		t.Fatal(err)
	}
	other, err := identity.NewToken(true, time.Now().Add(time.Hour), w.CA.Certificate(), strings.NewReader(strings.Repeat("x", 4096)))
	if err != nil {
		t.Fatal(err)
	}
	for name, token := range map[string]string{
		"none": "", "malformed": "skein1-x", "join token": join.GetToken(), "expired": short.GetToken(),
		"revoked": revoked.GetToken(), "never issued": other.String(),
	} {
		_, err := w.Client(w.Server.ClientHandler(), token).Get(t.Context(), &skeinv1.GetRequest{Kind: "pods"})
		t.Run(name, func(t *testing.T) { apitest.WantError(t, err, connect.CodeUnauthenticated, backend.ExitDenied) })
	}
}

func TestUnknownTokenWithoutLeaderIsUnavailable(t *testing.T) {
	w := apitest.New(t)
	other, err := identity.NewToken(true, time.Now().Add(time.Hour), w.CA.Certificate(), strings.NewReader(strings.Repeat("x", 4096)))
	if err != nil {
		t.Fatal(err)
	}
	w.Consensus.SetLeader("")
	_, err = w.Client(w.Server.ClientHandler(), other.String()).Get(t.Context(), &skeinv1.GetRequest{Kind: "pods"})
	apitest.WantError(t, err, connect.CodeUnavailable, backend.ExitNoLeader)
}
