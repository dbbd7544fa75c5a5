package autoscale

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object"
)

// connectionCountTTL is how long planners may use a connection count. It is short because planners
// remove Pods immediately after a scale-down, and a later rollout must not use stale counts.
const connectionCountTTL = 10 * time.Second

// A countedPod is a Pod whose connection count is in the cache.
type countedPod struct {
	*cache.Pod
	at time.Time
}

// countConnections caches the connection counts of the Pods of workloads that are about to scale
// down. A connection is counted on the node where it entered the cluster, so all nodes are polled.
// If some nodes do not respond in time, the counts are lower bounds.
func (c *Controller) countConnections(ctx context.Context, evals []*evaluation) {
	var (
		pods      []*cache.Pod
		addresses []string
	)
	for _, e := range evals {
		for _, p := range e.pods {
			if p.Addr.IsValid() && e.target.key.Kind != object.KindStatefulSet { // a StatefulSet always removes its highest ordinals
				pods = append(pods, p)
				addresses = append(addresses, p.Addr.String())
			}
		}
	}
	if len(pods) == 0 {
		return
	}
	byNode := fetchConnections(ctx, c.sampler, c.nodes, addresses)
	c.Cache.Lock()
	defer c.Cache.Unlock()
	for i, p := range pods {
		var sum cache.Connections
		for _, open := range byNode {
			sum.Open += open[addresses[i]]
		}
		_, sum.Counted = byNode[p.Node][addresses[i]]
		c.Cache.SetConnections(p, sum)
		c.counts[p.Uid] = countedPod{p, time.Now()}
	}
}

// fetchConnections returns the connection counts of the nodes that respond in time.
func fetchConnections(ctx context.Context, sampler Sampler, nodes, addresses []string) map[string]map[string]int64 {
	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	var (
		mu sync.Mutex
		wg sync.WaitGroup
	)
	byNode := map[string]map[string]int64{}
	for _, node := range nodes {
		wg.Go(func() {
			if open, err := sampler.OpenByEndpoint(ctx, node, addresses); err == nil {
				mu.Lock()
				defer mu.Unlock()
				byNode[node] = open
			}
		})
	}
	wg.Wait()
	return byNode
}

// expireConnections clears cached connection counts that are at least age old.
func (c *Controller) expireConnections(age time.Duration) {
	c.Cache.Lock()
	defer c.Cache.Unlock()
	maps.DeleteFunc(c.counts, func(_ string, p countedPod) bool {
		old := time.Since(p.at) >= age
		if old {
			c.Cache.SetConnections(p.Pod, cache.Connections{})
		}
		return old
	})
}
