package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/skein-dev/skein/agent/node/shutdown"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func TestHostShuttingDown(t *testing.T) {
	for name, tt := range map[string]struct {
		state, jobs string
		want        bool
	}{
		"service stops":        {"running\n", " 812 skein.service stop running\n", false},
		"degraded system":      {"degraded\n", "", false},
		"host stops":           {"stopping\n", "", true},
		"shutdown is queued":   {"running\n", " 812 skein.service stop running\n 700 shutdown.target start waiting\n", true},
		"shutdown is canceled": {"running\n", " 700 shutdown.target stop waiting\n", false},
		"no systemd":           {"", "", false},
	} {
		t.Run(name, func(t *testing.T) {
			got := hostShuttingDown(t.Context(), func(_ context.Context, args ...string) string {
				if args[0] == "is-system-running" {
					return tt.state
				}
				return tt.jobs
			})
			if got != tt.want {
				t.Errorf("shutting down = %t, want %t", got, tt.want)
			}
		})
	}
}

func TestHandoverWithoutAgent(t *testing.T) {
	for _, flag := range []string{"--timeout=1m", "--timeout=0", "--stop-timeout=0"} {
		err := app().RunContext(t.Context(), []string{"skeind", "handover", "--now", flag, "--socket", t.TempDir() + "/none"})
		if !errors.Is(err, errNoAgent) {
			t.Errorf("handover %s without an agent = %v, want a connection error", flag, err)
		}
	}
}

// handoverCluster has one Compose project, and answers each drain with drainErr.
type handoverCluster struct {
	skeinv1connect.UnimplementedClusterServiceHandler
	drainErr error
}

func (handoverCluster) Get(_ context.Context, req *skeinv1.GetRequest) (*skeinv1.GetResponse, error) {
	items := ""
	if req.GetKind() == "deployments" {
		items = `{"metadata": {"namespace": "shop", "labels": {"app": "web"}, "annotations": {"compose.skein.dev/depends-on": "db"}}}`
	}
	return &skeinv1.GetResponse{Document: fmt.Appendf(nil, `{"items": [%s]}`, items)}, nil
}

func (c handoverCluster) Drain(_ context.Context, _ *skeinv1.DrainRequest, stream skeinv1connect.ClusterServiceDrainServerStream) error {
	if c.drainErr != nil {
		return c.drainErr
	}
	return stream.Send(&skeinv1.AwaitResponse{Done: true})
}

// handlerTransport serves requests in memory.
type handlerTransport struct{ http.Handler }

func (h handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w.Result(), nil
}

func TestHandoverStopsRemainingPods(t *testing.T) {
	for name, tt := range map[string]struct {
		moveTimeout time.Duration
		drainErr    error
		wantErr     bool
	}{
		"moved":           {moveTimeout: time.Minute},
		"moving disabled": {},
		"no leader":       {moveTimeout: time.Minute, drainErr: connect.NewError(connect.CodeUnavailable, "no leader")},
		"timeout":         {moveTimeout: time.Second, drainErr: connect.NewError(connect.CodeUnavailable, "no leader")},
		"drain refused":   {moveTimeout: time.Minute, drainErr: connect.NewError(connect.CodeFailedPrecondition, "old node"), wantErr: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				mux := http.NewServeMux()
				server := connect.NewServer()
				skeinv1connect.RegisterClusterServiceHandler(server, handoverCluster{drainErr: tt.drainErr})
				connecthttp.Mount(mux, server)
				mux.Handle(shutdown.Path, shutdown.Handler(func(_ context.Context, req shutdown.Request, progress func(string)) {
					if req.Timeout != time.Minute || !req.ClosePorts || !slices.Equal(req.Dependents["shop/db"], []string{"shop/web"}) {
						t.Errorf("request = %+v, want a minute, closed ports, and web as a dependent of db", req)
					}
					progress("stopped")
				}))
				var out strings.Builder
				start := time.Now()
				err := handover{agent: &http.Client{Transport: handlerTransport{mux}}, out: &out, moveTimeout: tt.moveTimeout, stopTimeout: time.Minute, closePorts: true}.run(t.Context())
				if (err != nil) != tt.wantErr || !strings.HasSuffix(out.String(), "stopped\n") {
					t.Errorf("handover = %v with output %q, want the Pods stopped and error %t", err, out.String(), tt.wantErr)
				}
				if took := time.Since(start); took > leaderTimeout+retryInterval {
					t.Errorf("the Pods were stopped after %v; those with a lease would have been frozen", took)
				}
			})
		})
	}
}
