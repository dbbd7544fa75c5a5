package autoscale

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Sampler asks nodes what they have counted so far.
type Sampler interface {
	// Samples asks one node what the containers of some Pods have used, by the Pods' uids.
	Samples(ctx context.Context, node string, pods []string) ([]*skeinv1.ContainerSample, error)
	// Traffic asks one node what has come through it to some Services, by NAMESPACE/NAME.
	Traffic(ctx context.Context, node string, services []string) ([]*skeinv1.ServiceTraffic, error)
	// OpenByEndpoint asks one node for the open connections that have come through it to each of
	// some addresses of Pods. A node of an earlier build answers with none of the addresses.
	OpenByEndpoint(ctx context.Context, node string, addresses []string) (map[string]int64, error)
}

// sampleTimeout is how long a node may take to answer. Its figures are missing then.
const sampleTimeout = time.Second

// windowLeast is how far apart two samples of a container are at least that are compared.
const windowLeast = 500 * time.Millisecond

// A usage is what a container used between its last two samples.
type usage struct {
	from, to  time.Time // by this agent's clock
	cpu       float64   // cores
	throttled float64   // share of the periods in which its limit held it back
	memory    float64   // bytes that the kernel cannot take back
}

// A sample is what a container had used at some time.
type sample struct {
	*skeinv1.ContainerSample
	at time.Time
}

// samples are the last ones of each container, by uid of its Pod and its name.
type samples struct {
	last       map[string]map[string]sample
	usage      map[string]map[string]usage
	containers map[string][]container // what the specs of the Pods grant them
}

func newSamples() samples {
	return samples{last: map[string]map[string]sample{}, usage: map[string]map[string]usage{}, containers: map[string][]container{}}
}

// collect asks the nodes of some Pods, and forgets all other Pods. It returns why nodes did
// not answer.
func (s *samples) collect(ctx context.Context, from Sampler, pods cache.Pods) (silent map[string]error) {
	byNode, wanted := map[string][]string{}, map[string]bool{}
	for _, p := range pods {
		byNode[p.Node], wanted[p.Uid] = append(byNode[p.Node], p.Uid), true
	}
	for uid := range s.last {
		if !wanted[uid] {
			delete(s.last, uid)
			delete(s.usage, uid)
		}
	}
	maps.DeleteFunc(s.containers, func(uid string, _ []container) bool { return !wanted[uid] })
	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	var (
		mu   sync.Mutex
		wait sync.WaitGroup
	)
	silent = map[string]error{}
	for node, uids := range byNode {
		wait.Go(func() {
			list, err := from.Samples(ctx, node, uids)
			now := time.Now()
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				silent[node] = err
				for _, uid := range uids {
					delete(s.usage, uid) // what they used before tells nothing of now
				}
				return
			}
			s.take(list, uids, now)
		})
	}
	wait.Wait()
	return silent
}

// take takes in what a node has told of some Pods.
func (s *samples) take(list []*skeinv1.ContainerSample, uids []string, now time.Time) {
	last, used := map[string]map[string]sample{}, map[string]map[string]usage{}
	for _, uid := range uids {
		last[uid], used[uid] = map[string]sample{}, map[string]usage{}
	}
	for _, c := range list {
		if last[c.GetPodUid()] == nil {
			continue // nobody asked
		}
		next := sample{c, now.Add(-time.Duration(c.GetAgeNs()))}
		before, known := s.last[c.GetPodUid()][c.GetContainer()]
		known = known && before.GetAttempt() == c.GetAttempt()
		switch {
		case known && next.at.Sub(before.at) < windowLeast:
			next = before // too close to compare, even if the container has no usage yet
			if have, ok := s.usage[c.GetPodUid()][c.GetContainer()]; ok {
				used[c.GetPodUid()][c.GetContainer()] = have
			}
		case known:
			used[c.GetPodUid()][c.GetContainer()] = usedBetween(before, next)
		}
		last[c.GetPodUid()][c.GetContainer()] = next
	}
	for _, uid := range uids {
		s.last[uid], s.usage[uid] = last[uid], used[uid]
	}
}

func usedBetween(a, b sample) usage {
	u := usage{from: a.at, to: b.at, memory: float64(b.GetUnreclaimedBytes())}
	u.cpu = float64(max(0, b.GetCpuNs()-a.GetCpuNs())) / float64(max(b.at.Sub(a.at), time.Millisecond))
	if periods := b.GetPeriods() - a.GetPeriods(); periods > 0 {
		u.throttled = min(1, float64(max(0, b.GetThrottled()-a.GetThrottled()))/float64(periods))
	}
	return u
}
