package restore

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
)

// A fit rates how well a node suits a restore; lower is better. A restore proceeds even if no node
// fits well, because getting the data back matters more and a volume can be moved afterwards.
type fit int

const (
	fitFully     fit = iota // the scheduler would place the Pods and their volumes there now
	fitDisk                 // the Pods would fit if the node had more free CPU and memory
	fitRules                // the Pods would fit if the node also had more free disk space
	fitPermitted            // selectors, node affinity and taints permit the Pods there
	fitNode                 // the node is ready and not cordoned
)

// pendingClaim stands for the restored volumes in the view. No real claim can have this key.
const pendingClaim = "(restore)"

// A chooser evaluates nodes for one request. The cache must be locked while it is used.
type chooser struct {
	cache   *cache.Cache
	ns      *namespace
	req     *Request
	users   []*user  // users of the restored and related claims
	related []string // sorted
}

func newChooser(c *cache.Cache, ns *namespace, req *Request) *chooser {
	out := &chooser{cache: c, ns: ns, req: req}
	out.users, out.related = ns.group(req.Claims)
	return out
}

// simulate calls do while the view shows the cluster as it will be after the restore. The view
// excludes the Pods that are being placed, and includes future Pods whose volumes already tie them
// to a node.
func (c *chooser) simulate(do func()) {
	var keys []string
	for _, u := range c.users {
		keys = append(keys, u.key)
	}
	view := c.cache.View
	view.Without(keys, func() {
		view.Suppose(func(put func(scheduling.Pod)) {
			for _, u := range c.ns.users {
				if nodes := c.nodesOf(u.claims); !u.placed && len(nodes) > 0 && !slices.Contains(c.users, u) {
					pod := c.pod(u)
					pod.Node = nodes[0]
					put(pod)
				}
			}
			do()
		})
	})
}

// pod returns the next Pod that u would run, without its claims.
func (c *chooser) pod(u *user) scheduling.Pod {
	spec := *u.spec
	if u.placed {
		spec.NodeName = "" // chosen by the scheduler
	}
	shape := c.cache.ShapeNew(c.req.Namespace, &spec)
	shape.Claims = nil
	shape.Takes = nil
	return scheduling.Pod{Key: u.key + "/restored", Owner: u.owner, Shape: shape, Labels: &scheduling.Labels{Namespace: c.req.Namespace, Set: u.labels}, Replacement: true}
}

func (c *chooser) ready(node string) bool {
	n := c.cache.Nodes[node]
	return n != nil && n.Place.Ready
}

func (c *chooser) permitted(node string) bool {
	return !slices.ContainsFunc(c.users, func(u *user) bool { return !c.cache.View.Belongs(node, c.pod(u).Shape) })
}

// need returns how many more bytes a node must reserve for the restored and the related claims.
func (c *chooser) need(node string) (bytes int64) {
	for _, name := range slices.Concat(c.related, slices.Collect(maps.Keys(c.req.Claims))) {
		if c.ns.claims[name].node == node {
			continue
		}
		size := c.ns.claims[name].size
		if existing := c.cache.Claims[state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: c.req.Namespace, Name: name}]; existing != nil {
			size = existing.Size
		}
		bytes += size
	}
	return bytes
}

// bestNodes returns the best fit of any node, and all nodes with that fit.
func (c *chooser) bestNodes() (best fit, nodes []string) {
	names := slices.Sorted(maps.Keys(c.cache.Nodes))
	for best = fitFully; best <= fitNode; best++ {
		for _, name := range names {
			if c.fits(name, best) {
				nodes = append(nodes, name)
			}
		}
		if len(nodes) > 0 {
			break
		}
	}
	return best, nodes
}

func (c *chooser) fits(node string, level fit) bool {
	switch {
	case !c.ready(node):
		return false
	case level < fitPermitted:
		return c.refusal(node, level) == ""
	}
	return !c.cache.Nodes[node].Place.Cordoned && (level == fitNode || c.permitted(node))
}

// refusal returns the scheduler's reason to refuse the Pods on a node, or "" if there is none.
func (c *chooser) refusal(node string, level fit) string {
	for _, choice := range c.schedule(node, level) {
		if choice.Refused == nil {
			continue
		}
		for _, reason := range choice.Refused.Reasons {
			if reason.Filter > scheduling.Pinned { // the earlier filters may have refused other nodes
				return strings.TrimSuffix(`the scheduler reports "`+reason.Filter.String()+"\": "+reason.Detail, ": ")
			}
		}
		if n := c.cache.Nodes[node]; n != nil && n.Place.Cordoned {
			return "the node is cordoned"
		}
		return "the node cannot currently run the Pods"
	}
	return ""
}

// schedulersChoice returns the node that the scheduler prefers for the Pods, or "".
func (c *chooser) schedulersChoice() string { return c.schedule("", fitFully)[0].Node }

// schedule asks the scheduler to place the Pods on a node, or anywhere if node is empty.
func (c *chooser) schedule(node string, level fit) []scheduling.Choice {
	users := c.users
	if len(users) == 0 {
		users = []*user{{spec: &corev1.PodSpec{}}}
	}
	var pods []scheduling.Pod
	for _, u := range users {
		pod := c.pod(u)
		if node != "" {
			if pod.Shape.Pin != "" && pod.Shape.Pin != node {
				return []scheduling.Choice{{Refused: &scheduling.Refusal{}}}
			}
			pod.Shape.Pin = node
		}
		if level >= fitDisk {
			pod.Shape.CPU = 0
			pod.Shape.Memory = 0
		}
		pods = append(pods, pod)
	}
	if level < fitRules {
		c.cache.View.PutClaim(pendingClaim, scheduling.Claim{Size: c.need(node)})
		defer c.cache.View.RemoveClaim(pendingClaim)
		pods[0].Shape.Claims = []string{pendingClaim}
	}
	return scheduling.Choose(c.cache.View, pods)
}
