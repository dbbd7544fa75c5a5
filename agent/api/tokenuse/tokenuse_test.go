package tokenuse_test

import (
	"context"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestLastUse(t *testing.T) {
	w := apitest.New(t)
	advance := w.StopClock()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	go func() { _ = w.Server.TokenUse.Run(ctx) }()

	create := func() *skeinv1.CreateTokenResponse {
		token, err := w.Root.CreateToken(ctx, &skeinv1.CreateTokenRequest{Role: "view"})
		if err != nil {
			t.Fatal(err)
		}
		return token
	}
	use := func(token *skeinv1.CreateTokenResponse) {
		if _, err := w.Client(w.Server.ClientHandler(), token.GetToken()).Status(ctx, &skeinv1.StatusRequest{}); err != nil {
			t.Fatal(err)
		}
	}
	watch := w.Consensus.Store().Changed(state.Selector{Kind: object.KindToken})
	defer watch.Close()
	await := func(token *skeinv1.CreateTokenResponse, want string) {
		t.Helper()
		for {
			resp, err := w.Root.ListTokens(ctx, &skeinv1.ListTokensRequest{})
			if err != nil {
				t.Fatalf("the last use is not %q: %v", want, err)
			}
			for _, row := range resp.GetTable().GetRows() {
				if row.GetKey() == token.GetId() && row.GetCells()[2] == want {
					return
				}
			}
			select {
			case <-watch.C():
			case <-ctx.Done():
			}
		}
	}

	first := create()
	second := create()
	use(first)
	await(first, "<1h")
	await(second, "-")

	// Uses are recorded in order, so the second token's record shows that the first one's was skipped.
	advance(50 * time.Minute)
	use(first)
	use(second)
	await(second, "<1h")
	advance(80 * time.Minute)
	await(first, "2h")

	use(first)
	await(first, "<1h")
}
