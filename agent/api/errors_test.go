package api_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/consensus"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// faultyConsensus is a Consensus whose Commit runs a test hook instead of committing.
type faultyConsensus struct {
	*apitest.Consensus
	commit func() error
}

func (f faultyConsensus) Commit(context.Context, *logv1.Txn) (uint64, error) { return 0, f.commit() }

func TestCommitErrorsReportOutcome(t *testing.T) {
	w := apitest.New(t)
	for name, tt := range map[string]struct {
		err  error
		code connect.Code
		exit int32
		want string
	}{
		"uncertain":      {fmt.Errorf("%w: leadership lost", consensus.ErrUncertain), connect.CodeUnavailable, backend.ExitNoLeader, "may or may not have been applied"},
		"too large":      {fmt.Errorf("%w: 5000000 bytes, at most 4194304 fit", consensus.ErrInvalid), connect.CodeInvalidArgument, backend.ExitUsage, "nothing was changed"},
		"voters changed": {consensus.ErrMembersChanged, connect.CodeAborted, backend.ExitFailed, "nothing was changed"},
	} {
		w.Server.Cfg.Consensus = faultyConsensus{w.Consensus, func() error { return tt.err }}
		w.Server.Store = w.Server.NewStore()
		_, err := w.Client(w.Server.SocketHandler(), "").Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(apitest.WebManifest)})
		info := apitest.WantError(t, err, tt.code, tt.exit)
		if !strings.Contains(err.Error(), tt.want) || info.GetHint() == "" {
			t.Errorf("%s: got %v (hint %q), want it to contain %q", name, err, info.GetHint(), tt.want)
		}
	}
}

func TestPanicIsReportedAndLogged(t *testing.T) {
	w := apitest.New(t)
	var log bytes.Buffer
	w.Server.Log = slog.New(slog.NewTextHandler(&log, nil))
	w.Server.Cfg.Consensus = faultyConsensus{w.Consensus, func() error { panic("a bug") }}
	w.Server.Store = w.Server.NewStore()
	_, err := w.Client(w.Server.SocketHandler(), "").Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(apitest.WebManifest)})
	apitest.WantError(t, err, connect.CodeInternal, backend.ExitFailed)
	if !strings.Contains(err.Error(), "internal error in the agent on node n1") {
		t.Errorf("got %v, want an internal error that names the node", err)
	}
	if text := log.String(); !strings.Contains(text, "level=ERROR") || !strings.Contains(text, "a bug") || !strings.Contains(text, "errors_test.go") || strings.Count(text, "\n") != 1 {
		t.Errorf("got log %q, want one error with the cause and the stack", text)
	}

	// A panic in a plain HTTP handler aborts the request and is logged in the same way.
	log.Reset()
	defer func() {
		if err, ok := recover().(error); !ok || !errors.Is(err, http.ErrAbortHandler) || !strings.Contains(log.String(), "level=ERROR") {
			t.Errorf("got panic %v and log %q, want ErrAbortHandler and an error entry", err, log.String())
		}
	}()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "/", http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	w.Server.Recovered(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic("another") })).ServeHTTP(nil, r)
}
