package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// fakeCluster reports a node's readiness as a function of the time since start.
type fakeCluster struct {
	skeinv1connect.ClusterServiceClient
	start time.Time
	ready func(time.Duration) (bool, error)
}

func (v *fakeCluster) Get(_ context.Context, req *skeinv1.GetRequest) (*skeinv1.GetResponse, error) {
	ready, err := v.ready(time.Since(v.start))
	status := map[bool]string{true: "True", false: "Unknown"}[ready]
	return &skeinv1.GetResponse{Document: fmt.Appendf(nil, `{"metadata":{"name":%q},"status":{"conditions":[{"type":"Ready","status":%q}]}}`, req.GetName(), status)}, err
}

func TestWaitNodeReady(t *testing.T) {
	for name, tt := range map[string]struct {
		ready            func(time.Duration) (bool, error)
		minTime, maxTime time.Duration
		want             string
	}{
		"always ready": {func(time.Duration) (bool, error) { return true, nil }, readyStableTime, 2 * time.Second, ""},
		"absence recorded late": {func(d time.Duration) (bool, error) {
			return d < 500*time.Millisecond || d > 3*time.Second, nil
		}, 4 * time.Second, 5 * time.Second, ""},
		"never ready":        {func(time.Duration) (bool, error) { return false, nil }, readyTimeout, readyTimeout, "node n1 is not ready after 30s: its status is NotReady"},
		"there is no leader": {func(time.Duration) (bool, error) { return false, errors.New("no leader") }, readyTimeout, readyTimeout, "no leader"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				var out strings.Builder
				waitNodeReady(t.Context(), &fakeCluster{start: start, ready: tt.ready}, "n1", &out)
				if took := time.Since(start); took < tt.minTime || took > tt.maxTime || !strings.Contains(out.String(), tt.want) || tt.want == "" && out.Len() > 0 {
					t.Errorf("waitNodeReady returned after %s with output %q; want %s to %s and %q", took, out.String(), tt.minTime, tt.maxTime, tt.want)
				}
			})
		})
	}
}

func TestSocketFromArgs(t *testing.T) {
	for line, want := range map[string]string{
		"skeind run --name n1":            "",
		"skeind run --socket /a --init":   "/a",
		"skeind run --init --socket=/b":   "/b",
		"skeind run --socket-like /a":     "",
		"skeind run --data-dir x -socket": "",
	} {
		if got := socketFromArgs(strings.Fields(line)); got != want {
			t.Errorf("socketFromArgs(%s) = %q, want %q", line, got, want)
		}
	}
}
