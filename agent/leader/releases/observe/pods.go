package observe

import (
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
)

// UnfinishedPods returns the matching Pods of a namespace that have not finished, sorted.
func (c *Cluster) UnfinishedPods(namespace string, match func(*cache.Pod) bool) []*cache.Pod {
	c.term.Cache.Lock()
	defer c.term.Cache.Unlock()
	return slices.DeleteFunc(c.term.Cache.ByNamespace[namespace].Sorted(), func(pod *cache.Pod) bool { return !match(pod) || pod.Finished() })
}

// KeptStopped returns the unfinished Pods that an undo with data stops.
func (c *Cluster) KeptStopped(h *release.History) []*cache.Pod {
	owners := map[string]bool{}
	for _, row := range c.term.Store.List(object.KindRevision, h.Namespace, object.OwnerIndex(string(h.DeploymentUID))) {
		owners[row.UID] = true
	}

	return c.UnfinishedPods(h.Namespace, func(pod *cache.Pod) bool {
		if h.IsProject() {
			return h.KeepsStopped(pod.Labels)
		}
		return owners[pod.Owner]
	})
}

// HasStoppingWriter reports whether a terminating Pod of a project still mounts a claim.
func (c *Cluster) HasStoppingWriter(h *release.History) bool {
	c.term.Cache.Lock()
	defer c.term.Cache.Unlock()

	for _, pod := range c.term.Cache.ByNamespace[h.Namespace] {
		inProject := h.IsProject() && pod.Labels[release.LabelProject] == h.Namespace
		if inProject && pod.Deleting && len(pod.Lasting()) > 0 && c.term.Cache.MayRun(pod) {
			return true
		}
	}
	return false
}

// HasPodSince reports whether a Pod that was created at or after a time has a node.
func (c *Cluster) HasPodSince(namespace string, since time.Time) bool {
	c.term.Cache.Lock()
	defer c.term.Cache.Unlock()
	for _, pod := range c.term.Cache.ByNamespace[namespace] {
		if pod.Node != "" && !pod.Created.Before(since) {
			return true
		}
	}
	return false
}

// ForeignUser describes a Pod outside the project that mounts one of its claims, or returns "".
func (c *Cluster) ForeignUser(namespace string, claims []string) string {
	for _, pod := range c.UnfinishedPods(namespace, func(pod *cache.Pod) bool { return pod.Labels[release.LabelProject] != namespace }) {
		for _, claim := range claims {
			if pod.Node != "" && slices.Contains(pod.Lasting(), namespace+"/"+claim) {
				return "pod " + pod.Key.Name + " also mounts persistentvolumeclaim/" + claim
			}
		}
	}
	return ""
}

// ProjectPods returns the unfinished Pods of a project.
func (c *Cluster) ProjectPods(namespace string) []*cache.Pod {
	return c.UnfinishedPods(namespace, func(pod *cache.Pod) bool { return release.InProject(namespace, pod.Labels) })
}
