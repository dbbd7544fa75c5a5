package releasewatch

import (
	"context"
	"fmt"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectinprocess"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// A largeRelease has written 300 services, which become ready after a minute.
type largeRelease struct {
	skeinv1connect.UnimplementedRolloutServiceHandler
	skeinv1connect.UnimplementedClusterServiceHandler
	ready time.Time

	mu                  sync.Mutex
	open, peak, awaited int // streams of Await
}

const largeServices = 300

func (r *largeRelease) WatchRelease(_ context.Context, _ *skeinv1.WatchReleaseRequest, stream skeinv1connect.RolloutServiceWatchReleaseServerStream) error {
	progress := &skeinv1.ReleaseProgress{Id: "1", Written: true}
	for i := range largeServices {
		name := fmt.Sprint("s", i)
		progress.Services = append(progress.Services, &skeinv1.ReleaseService{Name: name, Workload: &skeinv1.ObjectRef{Kind: "deployment", Name: name}})
	}
	if err := stream.Send(progress); err != nil {
		return err
	}

	time.Sleep(time.Until(r.ready))
	return stream.Send(&skeinv1.ReleaseProgress{Id: "1", Written: true, Done: true, Services: progress.GetServices()})
}

func (r *largeRelease) Await(_ context.Context, _ *skeinv1.AwaitRequest, stream skeinv1connect.ClusterServiceAwaitServerStream) error {
	r.mu.Lock()
	r.open++
	r.awaited++
	r.peak = max(r.peak, r.open)
	r.mu.Unlock()

	time.Sleep(time.Until(r.ready))

	r.mu.Lock()
	r.open--
	r.mu.Unlock()
	return stream.Send(&skeinv1.AwaitResponse{Done: true})
}

func TestWatchStaysBelowTheLimitOfStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := &largeRelease{ready: time.Now().Add(time.Minute)}
		server := connect.NewServer()
		skeinv1connect.RegisterRolloutServiceHandler(server, release)
		skeinv1connect.RegisterClusterServiceHandler(server, release)
		rpc := connect.NewClient(connectinprocess.New(server))
		cluster := &client.Cluster{RolloutServiceClient: skeinv1connect.NewRolloutServiceClient(rpc), ClusterServiceClient: skeinv1connect.NewClusterServiceClient(rpc)}

		waiter, err := wait.Options{Quiet: true}.NewWaiter(&cmdutil.Session{Stderr: io.Discard, Now: time.Now}, cluster)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := Watch(t.Context(), Options{Waiter: waiter, ID: "1"}); err != nil {
			t.Fatal(err)
		}
		if release.peak > wait.MaxWaits || release.awaited != largeServices {
			t.Errorf("%d services were awaited, %d of them at once; want %d and at most %d", release.awaited, release.peak, largeServices, wait.MaxWaits)
		}
	})
}
