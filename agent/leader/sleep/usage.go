package sleep

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/kind"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Sampler fetches the use of Services from nodes.
type Sampler interface {
	Activity(ctx context.Context, node string, req *skeinv1.ServiceActivityRequest) (*skeinv1.ServiceActivityResponse, error)
}

const (
	pollTimeout = 2 * time.Second
	// failureGrace is how long a node may fail to respond before the status reports it.
	failureGrace = 10 * time.Second
	// agentGoneTimeout is how long a lost node is still polled if only its agent was down. Its
	// router and its Service table keep forwarding requests.
	agentGoneTimeout = time.Hour
)

// A usage is what this leader has seen of a running target. Anything unknown counts as use.
type usage struct {
	last      time.Time            // the target may have been in use until then
	polled    time.Time            // start of the last poll
	revisions map[[2]string]string // from the last poll, by node and Service
}

type failure struct {
	since time.Time
	text  string // the first error
}

// idle reports whether the last poll showed that a target has been unused for its idle timeout.
func (c *Controller) idle(t *target) bool {
	u := c.usage[string(t.UID)]
	return u != nil && u.polled.Sub(u.last) >= autoscaling.IdleTimeout(t.hpa)
}

func serviceName(s *corev1.Service) string { return s.Namespace + "/" + s.Name }

// poll updates the usage of the targets. Nodes respond once they have applied the given log index.
func (c *Controller) poll(ctx context.Context, targets []*target, index uint64) {
	req := &skeinv1.ServiceActivityRequest{WaitIndex: index}
	for _, t := range targets {
		for _, s := range t.services {
			req.Services = append(req.Services, serviceName(s))
		}
	}
	start := time.Now()
	responses := c.fetch(ctx, req)
	for _, t := range targets {
		used := len(c.failures) > 0
		revisions := map[[2]string]string{}
		for node, response := range responses {
			for _, s := range t.services {
				activity := response.GetServices()[serviceName(s)]
				revisions[[2]string{node, s.Name}] = activity.GetRevision()
				used = used || activity == nil || activity.GetOpen() > 0
			}
		}
		u := c.usage[string(t.UID)]
		if used || !maps.Equal(revisions, u.revisions) {
			u.last = time.Now()
		}
		u.polled = start
		u.revisions = revisions
	}
}

// fetch sends req to all nodes that may have clients, and records the failures.
func (c *Controller) fetch(ctx context.Context, req *skeinv1.ServiceActivityRequest) map[string]*skeinv1.ServiceActivityResponse {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	var (
		mu sync.Mutex
		wg sync.WaitGroup
	)
	responses := map[string]*skeinv1.ServiceActivityResponse{}
	failures := map[string]failure{}
	for _, node := range c.nodes() {
		wg.Go(func() {
			response, err := c.sampler.Activity(ctx, node, req)
			mu.Lock()
			defer mu.Unlock()
			if earlier, failing := c.failures[node]; err == nil {
				responses[node] = response
			} else if failing {
				failures[node] = earlier
			} else {
				failures[node] = failure{time.Now(), kind.ClipTo(kind.OneLine(err.Error()), 200)}
			}
		})
	}
	wg.Wait()
	c.failures = failures
	return responses
}

// nodes returns the nodes that may forward traffic.
func (c *Controller) nodes() (names []string) {
	c.Cache.Lock()
	defer c.Cache.Unlock()
	maps.DeleteFunc(c.agentGone, func(name string, at time.Time) bool {
		n := c.Cache.Nodes[name]
		return n == nil || n.Ready == corev1.ConditionTrue || time.Since(at) >= agentGoneTimeout
	})
	for name, n := range c.Cache.Nodes {
		if n.Reason == object.ReasonAgentGone {
			c.agentGone[name] = time.Now()
		}
		if _, hostUp := c.agentGone[name]; n.Known && (hostUp || !n.Lost()) {
			names = append(names, name)
		}
	}
	return names
}

// shared reports whether each Service that could wake a target would still have ready endpoints
// without it.
func (c *Controller) shared(t *target) bool {
	return !slices.ContainsFunc(t.wakers, func(s *corev1.Service) bool {
		index := object.LabelIndex(object.LabelServiceName, s.Name)
		all, err := list[discoveryv1.EndpointSlice](c.Store, object.KindEndpointSlice, s.Namespace, index)
		ready := int32(0)
		for _, slice := range all {
			for i := range slice.Endpoints {
				if r := slice.Endpoints[i].Conditions.Ready; r != nil && *r {
					ready++
				}
			}
		}
		return err == nil && ready <= t.Status.Replicas
	})
}
