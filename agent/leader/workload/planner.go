// Package workload contains the logic shared by all controllers that create Pods. A Planner decides
// what happens when a Pod is deleted, is evicted or is on a lost node. The subpackages implement
// how each kind creates and replaces its Pods.
package workload

import (
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/consensus/state"
)

// Cause is the reason why a Pod has to leave its node.
type Cause int

const (
	NodeLost    Cause = iota // the node is lost
	NodeRemoved              // the node was removed from the cluster
	NodeDrained              // the node is draining, shutting down or failing, but still runs the Pod
)

// Planner manages the Pods of one workload kind. It decides what happens when a Pod is deleted, is
// evicted or is on a lost node. All methods except Plan are called with the cache locked and only
// read from memory.
type Planner interface {
	// WorkloadOf returns the workload that owns p. ok is false if the workload was deleted.
	WorkloadOf(p *cache.Pod) (workload state.Key, ok bool)
	// Replicas returns the desired number of Pods of a workload.
	Replicas(workload state.Key) int
	// Leaves reports whether p must leave its node for the given cause.
	//
	// If it returns true, the Pod is deleted, unless the node is still running it. In that case the
	// Pod is marked as evicted, and Plan replaces it according to the workload's strategy.
	//
	// If it returns false, the Pod stays in the store unchanged. The Pod may be tied to its node,
	// or its data may exist only on that node.
	Leaves(p *cache.Pod, why Cause) bool
	// Plan proposes the next step of a workload, assuming that the same transaction deletes the
	// Pods in gone. If a Pod is recreated under the same name, its write is conditional on the
	// version of the deleted Pod. Plan returns nil if the workload was deleted.
	Plan(workload state.Key, gone map[state.Key]bool, now time.Time) (*Proposal, error)
	// Images calls each with the images that the workloads' Pod templates refer to, even if no Pod
	// uses those images.
	Images(each func(names []string))
}

// Planners maps the kind of a Pod's controller to its Planner. Pods without a Planner are not
// recreated.
type Planners map[string]Planner

// Owns reports whether p has a Planner that would recreate it.
func (all Planners) Owns(p *cache.Pod) bool { return all[p.OwnerKind] != nil }

func (all Planners) Leaves(p *cache.Pod, why Cause) bool {
	owner := all[p.OwnerKind]
	return owner != nil && owner.Leaves(p, why)
}

func (all Planners) WorkloadOf(p *cache.Pod) (workload state.Key, ok bool) {
	if owner := all[p.OwnerKind]; owner != nil {
		return owner.WorkloadOf(p)
	}
	return workload, false
}

// PlacedKeys converts Pod keys to the form that the scheduler uses.
func PlacedKeys(pods map[state.Key]bool) []string {
	out := make([]string, 0, len(pods))
	for key := range pods {
		out = append(out, key.Namespace+"/"+key.Name)
	}
	return out
}
