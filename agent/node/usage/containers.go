// Package usage measures the resource usage of containers and persistent volumes on request.
package usage

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
)

// Meter measures the resource usage of this node's containers. It samples only on request. The
// first call to Read takes two samples and waits between them. A call that follows soon after
// another returns immediately, with the usage since the previous call.
type Meter struct {
	usage func(context.Context, ...string) ([]container.Usage, error)

	mu     sync.Mutex // held while sampling, so concurrent callers share the result
	last   map[container.ID]container.Usage
	at     time.Time
	result []*skeinv1.ContainerUsage
}

// The minimum, initial and maximum interval between the two samples from which a rate is computed.
const (
	minSampleInterval   = 500 * time.Millisecond
	firstSampleInterval = time.Second
	maxSampleInterval   = 15 * time.Second
)

// NewMeter returns a Meter that takes samples by calling usage.
func NewMeter(usage func(context.Context, ...string) ([]container.Usage, error)) *Meter {
	return &Meter{usage: usage}
}

// Samples returns the cumulative resource usage of the running containers of the Pods with the
// given UIDs, or of all Pods if none is given. Usage is only sampled on request.
func (m *Meter) Samples(ctx context.Context, pods ...string) ([]*skeinv1.ContainerSample, error) {
	list, err := m.usage(ctx, pods...)
	if err != nil {
		return nil, err
	}
	out := make([]*skeinv1.ContainerSample, 0, len(list))
	for _, u := range list {
		out = append(out, &skeinv1.ContainerSample{
			PodUid: u.ID.Pod, Container: u.ID.Name, Attempt: int32(u.ID.Attempt), AgeNs: time.Since(u.At).Nanoseconds(),
			CpuNs: u.CPU.Nanoseconds(), Periods: u.Periods, Throttled: u.Throttled, ThrottledNs: u.ThrottledTime.Nanoseconds(),
			WorkingSetBytes: u.MemoryBytes, ChargedBytes: u.ChargedBytes, AnonymousBytes: u.AnonymousBytes,
			FileBytes: u.FileBytes, UnreclaimedBytes: u.UnreclaimedBytes, Pids: u.PIDs, Processes: u.Processes,
		})
	}
	return out, nil
}

// Read returns the containers' current usage. CPU usage is averaged over a short interval,
// typically one to a few seconds.
func (m *Meter) Read(ctx context.Context) ([]*skeinv1.ContainerUsage, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	age := time.Since(m.at)
	if m.result != nil && age < minSampleInterval {
		return m.result, nil
	}
	if m.last == nil || age > maxSampleInterval {
		if err := m.sample(ctx); err != nil {
			return nil, err
		}
		timer := time.NewTimer(firstSampleInterval)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	before := m.last
	at := m.at
	if err := m.sample(ctx); err != nil {
		return nil, err
	}
	m.result = rates(before, m.last, m.at.Sub(at))
	return m.result, nil
}

func (m *Meter) sample(ctx context.Context) error {
	list, err := m.usage(ctx)
	if err != nil {
		return err
	}
	m.last = make(map[container.ID]container.Usage, len(list))
	m.at = time.Now()
	for _, u := range list {
		m.last[u.ID] = u
	}
	return nil
}

// rates computes usage from two samples. If a container is missing from the first sample, its usage
// is counted from the time it started.
func rates(before, now map[container.ID]container.Usage, took time.Duration) []*skeinv1.ContainerUsage {
	out := make([]*skeinv1.ContainerUsage, 0, len(now))
	for id, u := range now {
		used := max(0, u.CPU-before[id].CPU)
		out = append(out, &skeinv1.ContainerUsage{
			PodUid: id.Pod, Container: id.Name, MemoryBytes: u.MemoryBytes, Pids: u.PIDs,
			CpuMilli:          int64(1000 * float64(used) / float64(max(took, time.Millisecond))),
			ThrottledPermille: 1000 * max(0, u.Throttled-before[id].Throttled) / max(1, u.Periods-before[id].Periods),
		})
	}
	slices.SortFunc(out, func(a, b *skeinv1.ContainerUsage) int {
		if a.PodUid != b.PodUid {
			return strings.Compare(a.PodUid, b.PodUid)
		}
		return strings.Compare(a.Container, b.Container)
	})
	return out
}
