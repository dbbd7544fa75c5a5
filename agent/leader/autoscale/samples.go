package autoscale

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Sampler fetches cumulative counters from nodes.
type Sampler interface {
	// Samples returns the container usage of the Pods with the given UIDs on one node.
	Samples(ctx context.Context, node string, pods []string) ([]*skeinv1.ContainerSample, error)
	// Traffic returns one node's traffic counters for the given Services, named NAMESPACE/NAME.
	Traffic(ctx context.Context, node string, services []string) ([]*skeinv1.ServiceTraffic, error)
	// Requests returns the number of requests that one node's router has received for the given
	// Ingresses and Services, named NAMESPACE/KIND/NAME.
	Requests(ctx context.Context, node string, objects []string) (map[string]int64, error)
	// OpenByEndpoint returns the number of open connections through one node to each Pod address.
	OpenByEndpoint(ctx context.Context, node string, addresses []string) (map[string]int64, error)
}

// sampleTimeout is how long a node has to respond before its metrics count as missing.
const sampleTimeout = time.Second

// minSampleWindow is the minimum time between two samples that are compared.
const minSampleWindow = 500 * time.Millisecond

// A usage is what a container used between its last two samples.
type usage struct {
	from, to  time.Time // by this agent's clock
	cpu       float64   // cores
	throttled float64   // fraction of CPU periods that were throttled
	memory    float64   // bytes that the kernel cannot reclaim
}

// A sample is a container's cumulative usage at one time.
type sample struct {
	*skeinv1.ContainerSample
	at time.Time
}

// samples holds the latest sample of each container, by Pod UID and container name.
type samples struct {
	last       map[string]map[string]sample
	usage      map[string]map[string]usage
	containers map[string][]container // resources from the Pod specs
}

func newSamples() samples {
	return samples{last: map[string]map[string]sample{}, usage: map[string]map[string]usage{}, containers: map[string][]container{}}
}

// collect samples the given Pods and forgets all others. It returns the errors of the nodes that
// did not respond.
func (s *samples) collect(ctx context.Context, sampler Sampler, pods cache.Pods) (nodeErrs map[string]error) {
	byNode := map[string][]string{}
	requested := map[string]bool{}
	for _, p := range pods {
		byNode[p.Node] = append(byNode[p.Node], p.Uid)
		requested[p.Uid] = true
	}
	for uid := range s.last {
		if !requested[uid] {
			delete(s.last, uid)
			delete(s.usage, uid)
		}
	}
	maps.DeleteFunc(s.containers, func(uid string, _ []container) bool { return !requested[uid] })
	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	var (
		mu sync.Mutex
		wg sync.WaitGroup
	)
	nodeErrs = map[string]error{}
	for node, uids := range byNode {
		wg.Go(func() {
			list, err := sampler.Samples(ctx, node, uids)
			now := time.Now()
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				nodeErrs[node] = err
				for _, uid := range uids {
					delete(s.usage, uid) // earlier usage is stale
				}
				return
			}
			s.update(list, uids, now)
		})
	}
	wg.Wait()
	return nodeErrs
}

// update stores a node's samples for the given Pods.
func (s *samples) update(list []*skeinv1.ContainerSample, uids []string, now time.Time) {
	last := map[string]map[string]sample{}
	used := map[string]map[string]usage{}
	for _, uid := range uids {
		last[uid] = map[string]sample{}
		used[uid] = map[string]usage{}
	}
	for _, c := range list {
		if last[c.GetPodUid()] == nil {
			continue // not requested
		}
		next := sample{c, now.Add(-time.Duration(c.GetAgeNs()))}
		before, known := s.last[c.GetPodUid()][c.GetContainer()]
		known = known && before.GetAttempt() == c.GetAttempt()
		switch {
		case known && next.at.Sub(before.at) < minSampleWindow:
			next = before // too soon to compute usage; keep the earlier sample
			if prev, ok := s.usage[c.GetPodUid()][c.GetContainer()]; ok {
				used[c.GetPodUid()][c.GetContainer()] = prev
			}
		case known:
			used[c.GetPodUid()][c.GetContainer()] = usedBetween(before, next)
		}
		last[c.GetPodUid()][c.GetContainer()] = next
	}
	for _, uid := range uids {
		s.last[uid] = last[uid]
		s.usage[uid] = used[uid]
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
