package autoscale

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object"
)

// connectionsLast is for how long planners go by a count of connections. They remove Pods at
// once; a rollout that comes later must not go by what was open then.
const connectionsLast = 10 * time.Second

// A countedPod is one whose connections the cache has.
type countedPod struct {
	*cache.Pod
	at time.Time
}

// countConnections tells the cache which Pods are busy, of workloads that are about to lose
// some. A connection counts on the node through which it came, so all nodes are asked. What
// those tell that answer in time is the least that a Pod has.
func (c *Controller) countConnections(ctx context.Context, looks []*look) {
	var (
		pods      []*cache.Pod
		addresses []string
	)
	for _, l := range looks {
		for _, p := range l.pods {
			if p.Addr.IsValid() && l.target.key.Kind != object.KindStatefulSet { // which loses its last Pods
				pods, addresses = append(pods, p), append(addresses, p.Addr.String())
			}
		}
	}
	if len(pods) == 0 {
		return
	}
	byNode := askForConnections(ctx, c.sampler, c.nodes, addresses)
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

// askForConnections returns the answers of the nodes that give one in time.
func askForConnections(ctx context.Context, from Sampler, nodes, addresses []string) map[string]map[string]int64 {
	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	var (
		mu   sync.Mutex
		wait sync.WaitGroup
	)
	byNode := map[string]map[string]int64{}
	for _, node := range nodes {
		wait.Go(func() {
			if open, err := from.OpenByEndpoint(ctx, node, addresses); err == nil {
				mu.Lock()
				defer mu.Unlock()
				byNode[node] = open
			}
		})
	}
	wait.Wait()
	return byNode
}

// forgetConnections has the cache forget the counts that are of some age.
func (c *Controller) forgetConnections(age time.Duration) {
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
