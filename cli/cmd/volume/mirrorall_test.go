package volume

import (
	"context"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func directoryOf(claim string, pods ...string) *skeinv1.VolumeInfo {
	return &skeinv1.VolumeInfo{Claim: claim, Volume: "pvc-" + claim, Node: "n1", Phase: "Bound", Mine: true, Pods: pods}
}

func mirrorOf(claim string, pods ...string) *skeinv1.VolumeInfo {
	v := directoryOf(claim, pods...)
	v.Mirror = &skeinv1.VolumeMirrorInfo{}
	return v
}

// slowConversion succeeds after a second.
type slowConversion struct{}

func (slowConversion) Receive() (*skeinv1.AwaitResponse, error) {
	time.Sleep(time.Second)
	return &skeinv1.AwaitResponse{Done: true}, nil
}

func (slowConversion) Close() error { return nil }

// A conversionRun is the result of convertAll.
type conversionRun struct {
	out, errOut string
	errs        []*clierr.Failure
	requested   map[string]time.Duration // since the start, by claim
}

// runConvertAll converts volumes. The claim "scratch" is ephemeral, and the claims in refused fail.
func runConvertAll(ctx context.Context, mirrored bool, refused map[string]error, volumes ...*skeinv1.VolumeInfo) conversionRun {
	var out, errOut strings.Builder
	s := &cmdutil.Session{Stdout: &out, Stderr: &errOut, Now: time.Now}
	progress := output.NewProgress(io.Discard, false, nil)
	waiter := &wait.Waiter{Session: s, Cluster: &client.Cluster{}, Progress: progress, Timeout: time.Minute, MakesChange: true}

	run := conversionRun{requested: map[string]time.Duration{}}
	var mu sync.Mutex
	start := time.Now()
	request := func(_ context.Context, claim string, _ time.Duration) (wait.AwaitStream, error) {
		mu.Lock()
		defer mu.Unlock()
		run.requested[claim] = time.Since(start)
		return slowConversion{}, refused[claim]
	}

	conv := &converter{session: s, waiter: waiter, mirrored: mirrored, request: request}
	if err := conv.convertAll(ctx, volumes, map[string]string{"scratch": "it is deleted with its Pod"}); err != nil {
		for _, err := range clierr.Flatten(err) {
			run.errs = append(run.errs, clierr.From(err))
		}
	}
	run.out = out.String()
	run.errOut = errOut.String()
	return run
}

func (r conversionRun) wantRequested(t *testing.T, want map[string]time.Duration) {
	t.Helper()
	if diff := cmp.Diff(want, r.requested); diff != "" {
		t.Errorf("times of the requests (-want +got):\n%s", diff)
	}
}

func TestConvertAllConvertsTheClaimsOfAPodTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		run := runConvertAll(t.Context(), true, nil,
			directoryOf("data", "db"), directoryOf("dumps", "backup"), directoryOf("unused"),
			directoryOf("uploads", "web"), directoryOf("wal", "db", "backup"))

		run.wantRequested(t, map[string]time.Duration{"data": 0, "wal": 0, "dumps": 0, "unused": time.Second, "uploads": 2 * time.Second})
		if strings.Count(run.out, " is mirrored\n") != 5 || run.errs != nil {
			t.Errorf("got %q and %v, want five mirrored claims", run.out, run.errs)
		}
	})
}

func TestConvertAllSkips(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		deleted := directoryOf("deleted")
		deleted.Phase = "Terminating"
		nfs := directoryOf("nfs")
		nfs.Mine = false
		pending := &skeinv1.VolumeInfo{Claim: "new", Phase: "Pending", Mirror: &skeinv1.VolumeMirrorInfo{}}
		moving := mirrorOf("moving")
		moving.MovingTo = "n2"
		convertingBack := mirrorOf("undone")
		convertingBack.Converting = true

		run := runConvertAll(t.Context(), true, nil, deleted, mirrorOf("done"), moving, pending, nfs, directoryOf("scratch"), convertingBack)

		run.wantRequested(t, map[string]time.Duration{"undone": 0})
		const want = `persistentvolumeclaim/done is mirrored
persistentvolumeclaim/moving is mirrored
persistentvolumeclaim/undone is mirrored
skipped persistentvolumeclaim/deleted: it is being deleted
skipped persistentvolumeclaim/new: it has no volume yet
skipped persistentvolumeclaim/nfs: its volume is not a built-in one
skipped persistentvolumeclaim/scratch: it is deleted with its Pod
`
		if diff := cmp.Diff(want, run.out+run.errOut); diff != "" || run.errs != nil {
			t.Errorf("got the errors %v; output (-want +got):\n%s", run.errs, diff)
		}
	})
}

func TestConvertAllToDirectories(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		run := runConvertAll(t.Context(), false, nil, directoryOf("cache"), mirrorOf("data"))

		run.wantRequested(t, map[string]time.Duration{"data": 0})
		if strings.Count(run.out, " is not mirrored\n") != 2 {
			t.Errorf("got %q, want two claims that are not mirrored", run.out)
		}
	})
}

func TestConvertAllContinuesAfterAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refused := map[string]error{"big": connect.Errorf(connect.CodeFailedPrecondition, "no room for big; nothing was changed")}
		run := runConvertAll(t.Context(), true, refused, directoryOf("big"), directoryOf("small"))

		want := []*clierr.Failure{{Message: "no room for big", Code: clierr.ExitFailed}}
		if diff := cmp.Diff(want, run.errs); diff != "" || run.out != "persistentvolumeclaim/small is mirrored\n" {
			t.Errorf("got %q; errors (-want +got):\n%s", run.out, diff)
		}
	})
}

func TestConvertAllStops(t *testing.T) {
	wantStopped := func(t *testing.T, run conversionRun, code int) {
		t.Helper()
		_, requested := run.requested["second"]
		reported := slices.ContainsFunc(run.errs, func(f *clierr.Failure) bool { return f.Message == "1 of 2 conversions were not started" })
		if requested || !reported || run.errs[0].Code != code {
			t.Errorf("got the requests %v and the errors %v; want the code %d, and no request for the second claim", run.requested, run.errs, code)
		}
	}

	t.Run("at an interrupt", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second/2)
			defer cancel()
			wantStopped(t, runConvertAll(ctx, true, nil, directoryOf("first"), directoryOf("second")), clierr.ExitCanceled)
		})
	})
	t.Run("without a leader", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			refused := map[string]error{"first": connect.Errorf(connect.CodeUnavailable, "no leader")}
			wantStopped(t, runConvertAll(t.Context(), true, refused, directoryOf("first"), directoryOf("second")), clierr.ExitNoLeader)
		})
	})
}

func TestExcludedClaims(t *testing.T) {
	claims := []byte(`{"items": [
		{"metadata": {"name": "cache", "annotations": {"skein.dev/mirrored": "false"}}},
		{"metadata": {"name": "data-db-0", "ownerReferences": [{"kind": "StatefulSet", "controller": true}, {"kind": "Pod"}]}},
		{"metadata": {"name": "uploads"}},
		{"metadata": {"name": "web-tmp", "ownerReferences": [{"kind": "Pod", "controller": true}]}}]}`)

	for toMirrored, want := range map[bool][]string{true: {"cache", "web-tmp"}, false: {"web-tmp"}} {
		excluded, err := excludedClaims(claims, toMirrored)
		if got := slices.Sorted(maps.Keys(excluded)); err != nil || !slices.Equal(got, want) {
			t.Errorf("excludedClaims(%t) = %q, %v; want %q", toMirrored, got, err, want)
		}
	}
}
