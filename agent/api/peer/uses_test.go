package peer_test

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/peer"
	"github.com/skein-dev/skein/consensus"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func joinRequest(t *testing.T, name, token string) *skeinv1.JoinRequest {
	t.Helper()
	key, _, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKIXPublicKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return &skeinv1.JoinRequest{Name: name, Token: token, PublicKey: der, Advertise: "192.0.2.9:7373", FormatVersion: thisFormat}
}

func createToken(t *testing.T, w *apitest.World, req *skeinv1.CreateTokenRequest) *skeinv1.CreateTokenResponse {
	t.Helper()
	token, err := w.Root.CreateToken(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	return token
}

// slowLog delays and counts commits.
type slowLog struct {
	*apitest.Consensus
	delay   time.Duration
	commits atomic.Int64
}

func (l *slowLog) Commit(ctx context.Context, txn *logv1.Txn) (uint64, error) {
	l.commits.Add(1)
	time.Sleep(l.delay)
	return l.Consensus.Commit(ctx, txn)
}

// joinAtOnce sends n concurrent joins in virtual time, and returns the errors and the number of
// commits. Each admitted node reports at once.
func joinAtOnce(t *testing.T, w *apitest.World, token string, n int, commitDelay time.Duration) ([]error, int64) {
	t.Helper()
	log := &slowLog{Consensus: w.Consensus, delay: commitDelay}
	errs := make([]error, n)
	synctest.Test(t, func(t *testing.T) {
		cfg := w.Backend.Cfg
		cfg.Consensus = log
		server := peer.New(&backend.Server{Cfg: cfg, Log: w.Backend.Log}, nil, nil)
		var wg sync.WaitGroup
		for i := range n {
			req := joinRequest(t, fmt.Sprintf("m%d", i), token)
			wg.Go(func() {
				_, errs[i] = server.Enroll(t.Context(), req)
				if errs[i] == nil {
					errs[i] = server.ApplyReport(t.Context(), req.GetName(), &skeinv1.ReportRequest{})
				}
			})
		}
		wg.Wait()
	})
	return errs, log.commits.Load()
}

func TestConcurrentJoinsCommitOnceEach(t *testing.T) {
	w := apitest.New(t)
	token := createToken(t, w, &skeinv1.CreateTokenRequest{})
	errs, commits := joinAtOnce(t, w, token.GetToken(), 50, 10*time.Millisecond)
	if err := errors.Join(errs...); err != nil || commits != 50 {
		t.Errorf("50 joins took %d commits with error %v; want 50 commits and no error", commits, err)
	}
	list, err := w.Root.ListTokens(t.Context(), &skeinv1.ListTokensRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range list.GetTable().GetRows() {
		if row.GetKey() == token.GetId() && row.GetCells()[2] != "50 of any number" {
			t.Errorf("got %q, want 50 uses", row.GetCells()[2])
		}
	}
}

func TestJoinsThatWaitTooLongFailTemporarily(t *testing.T) {
	w := apitest.New(t)
	errs, commits := joinAtOnce(t, w, createToken(t, w, &skeinv1.CreateTokenRequest{}).GetToken(), 10, 2*time.Second)
	busy := 0
	for _, err := range errs {
		if backend.HasCode(err, connect.CodeResourceExhausted) {
			busy++
		}
	}
	if busy != 7 || commits != 3 {
		t.Errorf("got %d commits and %d rejections, want 3 and 7: %v", commits, busy, errs)
	}
}

func TestRepeatedJoinWithSingleUseToken(t *testing.T) {
	t.Parallel()
	w := apitest.Start(t)
	server := peerServer(w)
	token := createToken(t, w, &skeinv1.CreateTokenRequest{Uses: 1}).GetToken()
	req := joinRequest(t, "m1", token)
	for attempt := range 2 {
		if _, err := server.Enroll(t.Context(), req); err != nil {
			t.Fatalf("attempt %d: %v", attempt, err)
		}
	}
	for _, name := range []string{"m1", "m2"} {
		if _, err := server.Enroll(t.Context(), joinRequest(t, name, token)); !backend.HasCode(err, connect.CodePermissionDenied) {
			t.Errorf("%s with another key: got %v, want permission denied", name, err)
		}
	}
}

func TestRepeatedJoinUsesTheTokenOnce(t *testing.T) {
	t.Parallel()
	w := apitest.Start(t)
	server := peerServer(w)
	token := createToken(t, w, &skeinv1.CreateTokenRequest{Uses: 2}).GetToken()
	first := joinRequest(t, "m1", token)
	for _, req := range []*skeinv1.JoinRequest{first, first, joinRequest(t, "m2", token)} {
		if _, err := server.Enroll(t.Context(), req); err != nil {
			t.Fatalf("Enroll(%s): %v", req.GetName(), err)
		}
	}
}

func TestTokenRejectionRequiresQuorum(t *testing.T) {
	t.Parallel()
	w, other := apitest.Start(t), apitest.Start(t)
	req := joinRequest(t, "m1", createToken(t, other, &skeinv1.CreateTokenRequest{}).GetToken())
	if _, err := peerServer(w).Enroll(t.Context(), req); !backend.HasCode(err, connect.CodePermissionDenied) {
		t.Errorf("leader: got %v, want permission denied", err)
	}
	w.Consensus.NoQuorum = true
	if _, err := peerServer(w).Enroll(t.Context(), req); !errors.Is(err, consensus.ErrNotLeader) {
		t.Errorf("leader without a quorum: got %v, want ErrNotLeader", err)
	}
}
