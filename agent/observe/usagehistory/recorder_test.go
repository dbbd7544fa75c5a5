package usagehistory

import (
	"context"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/skein-dev/skein/agent/observe/usageseries"
	"github.com/skein-dev/skein/internal/network/routestats"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// steadyNode returns a node with two Pods of workload web and one of db. Each uses 100 millicores
// and 1 MiB. Service web gets 10 requests per second, of which one fails. The containers and the
// router have run for an hour.
func steadyNode(dir string) Config {
	started := time.Now().Add(-time.Hour)
	return Config{
		Dir: dir, Now: time.Now, Logger: slog.New(slog.DiscardHandler),
		Owners:  func() map[string]string { return map[string]string{"a": "web", "b": "web", "c": "db"} },
		Service: func(_, name string) string { return "service-" + name },
		Samples: func(context.Context, ...string) (out []*skeinv1.ContainerSample, _ error) {
			for _, pod := range []string{"a", "b", "c"} {
				out = append(out, &skeinv1.ContainerSample{PodUid: pod, CpuNs: int64(time.Since(started) / 10), WorkingSetBytes: 1 << 20})
			}
			return out, nil
		},
		Routes: func(context.Context) (routestats.Stats, error) {
			n := uint64(time.Since(started).Seconds())
			return routestats.Stats{Started: started, Routes: []routestats.Route{{Service: "web", Requests: map[int]uint64{200: 8 * n, 404: n, 502: n}}}}, nil
		},
	}
}

func record(t *testing.T, cfg Config, d time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	if err := New(cfg).Run(ctx); err != nil {
		t.Fatal(err)
	}
}

// wantSteps checks the newest steps of web. In pattern, x is a step with data and a dot is a gap.
// All earlier steps must be gaps.
func wantSteps(t *testing.T, cfg Config, pattern string) {
	t.Helper()
	start := usageseries.Start(time.Now())
	got, err := New(cfg).Read(&skeinv1.NodeUsageHistoryRequest{StartUnix: start.Unix(), Owners: []string{"web"}, Services: []string{"service-web"}})
	if err != nil {
		t.Fatal(err)
	}
	for i := range usageseries.Steps {
		want := []float64{math.NaN(), math.NaN(), math.NaN(), math.NaN()}
		if at := i - usageseries.Steps + len(pattern); at >= 0 && pattern[at] == 'x' {
			want = []float64{200, 2 << 20, 10, 1}
		}
		values := []float64{got.GetCpuMilli()[i], got.GetMemoryBytes()[i], got.GetRequests()[i], got.GetErrors()[i]}
		if !cmp.Equal(want, values, cmpopts.EquateNaNs(), cmpopts.EquateApprox(1e-4, 0)) {
			t.Errorf("step %d: got %v, want %v", i, values, want)
		}
	}
}

func TestHistorySurvivesRestartAndExpires(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		cfg := steadyNode(dir)
		record(t, cfg, 7*time.Minute+time.Second)
		time.Sleep(8 * time.Minute)
		record(t, cfg, 3*time.Minute)
		wantSteps(t, cfg, "xx.x")

		time.Sleep(24*time.Hour - 2*Step) // the ring reuses the file of the second step
		record(t, cfg, 2*time.Minute-time.Millisecond)
		start := "x" + string(make([]byte, usageseries.Steps-3))
		wantSteps(t, cfg, start+"x.")
	})
}

func TestRouterRestart(t *testing.T) {
	t.Parallel()
	r := New(steadyNode(""))
	got := step{series: map[seriesID]totals{}}
	for _, sample := range []struct{ started, count int64 }{{1, 100}, {1, 105}, {2, 200}, {2, 3}} {
		route := routestats.Route{Service: "web", Requests: map[int]uint64{200: uint64(sample.count)}}
		r.addRequests(got, &routestats.Stats{Started: time.Unix(sample.started, 0), Routes: []routestats.Route{route}})
	}
	if n := got.series[idOf("service-web")].requests; n != 5+200+3 {
		t.Errorf("counted %v requests, want 208", n)
	}
}

func TestUnwritableDirectoryLeavesGap(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "usage")
	if err := os.WriteFile(dir, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		cfg := steadyNode(dir)
		time.AfterFunc(Step+time.Second, func() { _ = os.Remove(dir) })
		record(t, cfg, 8*time.Minute+time.Second)
		wantSteps(t, cfg, ".x")
	})
}

func TestFileIsBounded(t *testing.T) {
	t.Parallel()
	s := step{seconds: 60, series: map[seriesID]totals{idOf("busy"): {cpu: 2}}}
	for i := range 3 * maxSeries {
		s.add(idOf(strconv.Itoa(i)), totals{cpu: 1})
	}
	got := decode(7, encode(7, s), nil)
	if len(got.series) != maxSeries || got.series[idOf("busy")].cpu != 2 {
		t.Errorf("kept %d series, and %v of the busiest", len(got.series), got.series[idOf("busy")])
	}
}

// FuzzDecode checks that a damaged file counts as empty.
func FuzzDecode(f *testing.F) {
	f.Add(uint(20), byte(1), []byte{})
	f.Add(uint(0), byte(0), []byte{1})
	f.Fuzz(func(t *testing.T, at uint, flip byte, tail []byte) {
		data := append(encode(7, step{seconds: 60, series: map[seriesID]totals{1: {cpu: 1}}}), tail...)
		data[at%uint(len(data))] ^= flip
		if got := decode(7, data, nil); (len(got.series) == 1) != (flip == 0 && len(tail) == 0) {
			t.Errorf("decoded %v", got)
		}
	})
}
