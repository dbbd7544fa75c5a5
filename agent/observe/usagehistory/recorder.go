// Package usagehistory keeps one day of the resource usage and requests of a node's workloads, for
// the dashboard's charts. The history is stored on the node's disk, outside the Raft log.
package usagehistory

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/skein-dev/skein/internal/network/routestats"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// sampleInterval is how often the counters are read. A container that starts and exits between two
// samples is not recorded.
const sampleInterval = time.Minute

// Config holds the dependencies of a Recorder.
type Config struct {
	Dir     string
	Samples func(ctx context.Context, pods ...string) ([]*skeinv1.ContainerSample, error)
	Routes  func(ctx context.Context) (routestats.Stats, error)
	// Owners returns the owner under which each Pod of the node is recorded, by the Pod's UID.
	Owners func() map[string]string
	// Service returns the UID of a Service, or "" if it does not exist.
	Service func(namespace, name string) string
	Now     func() time.Time
	Logger  *slog.Logger
}

// A Recorder samples the node's counters and adds their increase to the history.
type Recorder struct {
	cfg Config

	// The counters at the previous sample. sampled is zero before the first one.
	sampled       time.Time
	cpu           map[containerID]int64
	routerStarted time.Time
	routes        map[routeID]requestCount
}

type containerID struct {
	pod, name string
	attempt   int32
}

type routeID struct{ namespace, ingress, host, path, service string }

type requestCount struct{ all, failed uint64 }

// New returns a Recorder.
func New(cfg Config) *Recorder { return &Recorder{cfg: cfg} }

// Run records until ctx is done. A failure leaves a gap in the history.
func (r *Recorder) Run(ctx context.Context) error {
	for failing := false; ; {
		// All nodes sample at the same time, so that their newest steps can be added up.
		now := r.cfg.Now()
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(now.Add(time.Second).Truncate(sampleInterval).Add(sampleInterval).Sub(now)):
		}
		err := r.sample(ctx)
		if err != nil && !failing && ctx.Err() == nil {
			r.cfg.Logger.Warn("cannot record usage history", "err", err)
		}
		failing = err != nil
	}
}

func (r *Recorder) sample(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, sampleInterval/4)
	defer cancel()
	owners := r.cfg.Owners()
	var samples []*skeinv1.ContainerSample
	if len(owners) > 0 {
		var err error
		if samples, err = r.cfg.Samples(ctx); err != nil {
			return fmt.Errorf("read container usage: %w", err)
		}
	}
	elapsed := time.Since(r.sampled)
	added := step{seconds: float32(elapsed.Seconds()), series: map[seriesID]totals{}}
	r.addContainers(added, samples, owners)
	// If the router does not respond, its requests are counted at the next sample.
	if stats, err := r.cfg.Routes(ctx); err == nil {
		r.addRequests(added, &stats)
	}
	r.sampled = time.Now()
	if elapsed > Step || len(added.series) == 0 { // the first sample after a gap is only a baseline
		return nil
	}
	return r.add(stepNumber(r.cfg.Now().Add(-elapsed/2)), added)
}

func (r *Recorder) addContainers(to step, samples []*skeinv1.ContainerSample, owners map[string]string) {
	current := make(map[containerID]int64, len(samples))
	for _, s := range samples {
		id := containerID{s.GetPodUid(), s.GetContainer(), s.GetAttempt()}
		current[id] = s.GetCpuNs()
		if owner := owners[id.pod]; owner != "" {
			to.add(idOf(owner), totals{cpu: float32(max(0, s.GetCpuNs()-r.cpu[id])) / 1e6, memory: float32(s.GetWorkingSetBytes()) * to.seconds})
		}
	}
	r.cpu = current
}

func (r *Recorder) addRequests(to step, stats *routestats.Stats) {
	previous := r.routes
	r.routes = make(map[routeID]requestCount, len(stats.Routes))
	restarted := !stats.Started.Equal(r.routerStarted)
	r.routerStarted = stats.Started
	for i := range stats.Routes {
		route := &stats.Routes[i]
		var now requestCount
		for code, n := range route.Requests {
			now.all += n
			if code >= 500 {
				now.failed += n
			}
		}
		id := routeID{route.Namespace, route.Owner(), route.Host, route.Path, route.ServiceName()}
		r.routes[id] = now
		before := previous[id]
		if restarted || before.all > now.all || before.failed > now.failed {
			before = requestCount{}
		}
		if previous == nil || now == before {
			continue
		}
		if uid := r.cfg.Service(cmp.Or(route.ServiceNamespace, route.Namespace), route.Service); uid != "" {
			to.add(idOf(uid), totals{requests: float32(now.all - before.all), errors: float32(now.failed - before.failed)})
		}
	}
}
