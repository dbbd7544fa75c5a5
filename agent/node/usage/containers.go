// Package usage measures what containers and persistent volumes take of their node, when somebody asks.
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

// A Meter tells what the containers of this machine use. It samples only when
// it is asked: by whoever asks again soon it is answered at once, from then to
// now, and the first one waits for two samples.
type Meter struct {
	usage func(context.Context, ...string) ([]container.Usage, error)

	mu   sync.Mutex // held while sampling: who asks meanwhile gets the same
	last map[container.ID]container.Usage
	at   time.Time
	told []*skeinv1.ContainerUsage
}

// How far apart two samples are that are compared.
const (
	meterLeast = 500 * time.Millisecond
	meterFirst = time.Second
	meterMost  = 15 * time.Second
)

// NewMeter returns a Meter that samples by a function.
func NewMeter(usage func(context.Context, ...string) ([]container.Usage, error)) *Meter {
	return &Meter{usage: usage}
}

// Samples reads what the running containers of some Pods have used so far, by the Pods'
// uids; of all Pods where none is named. Nothing is sampled while nobody asks.
func (m *Meter) Samples(ctx context.Context, pods ...string) ([]*skeinv1.ContainerSample, error) {
	list, err := m.usage(ctx, pods...)
	if err != nil {
		return nil, err
	}
	out := make([]*skeinv1.ContainerSample, 0, len(list))
	for _, u := range list {
		out = append(out, &skeinv1.ContainerSample{
			PodUid: u.ID.Pod, Container: u.ID.Name, Attempt: int32(u.ID.Attempt), AgeNs: time.Since(u.At).Nanoseconds(), //nolint:gosec // small
			CpuNs: u.CPU.Nanoseconds(), Periods: u.Periods, Throttled: u.Throttled, ThrottledNs: u.ThrottledTime.Nanoseconds(),
			WorkingSetBytes: u.MemoryBytes, ChargedBytes: u.ChargedBytes, AnonymousBytes: u.AnonymousBytes,
			FileBytes: u.FileBytes, UnreclaimedBytes: u.UnreclaimedBytes, Pids: u.PIDs, Processes: u.Processes,
		})
	}
	return out, nil
}

// Read tells what the containers use now, CPU over the last second or a few.
func (m *Meter) Read(ctx context.Context) ([]*skeinv1.ContainerUsage, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	age := time.Since(m.at)
	if m.told != nil && age < meterLeast {
		return m.told, nil
	}
	if m.last == nil || age > meterMost {
		if err := m.sample(ctx); err != nil {
			return nil, err
		}
		timer := time.NewTimer(meterFirst)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	before, at := m.last, m.at
	if err := m.sample(ctx); err != nil {
		return nil, err
	}
	m.told = rates(before, m.last, m.at.Sub(at))
	return m.told, nil
}

func (m *Meter) sample(ctx context.Context) error {
	list, err := m.usage(ctx)
	if err != nil {
		return err
	}
	m.last, m.at = make(map[container.ID]container.Usage, len(list)), time.Now()
	for _, u := range list {
		m.last[u.ID] = u
	}
	return nil
}

// rates compares two samples. What has begun since the first is counted from its
// beginning.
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
