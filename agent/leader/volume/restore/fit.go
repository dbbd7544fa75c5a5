package restore

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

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
	fitNone                 // none of the above
)

// pendingClaim stands for the restored volumes in the view. No real claim can have this key.
const pendingClaim = "(restore)"

// simulate calls do while the view shows the cluster as it will be after the restore. The view
// excludes the Pods that are being placed, and includes future Pods whose volumes already tie them
// to a node.
func (c *chooser) simulate(do func()) {
	var keys []string
	for _, user := range c.users {
		keys = append(keys, user.key)
	}

	view := c.cache.View
	view.Without(keys, func() {
		view.Suppose(func(put func(scheduling.Pod)) {
			c.putFuturePods(put)
			do()
		})
	})
}

// putFuturePods calls put for each Pod that has no node yet, but whose volumes tie it to one. It
// skips the Pods that are being placed.
func (c *chooser) putFuturePods(put func(scheduling.Pod)) {
	for _, user := range c.ns.users {
		if user.placed || slices.Contains(c.users, user) {
			continue
		}
		if nodes := c.nodesOf(user.claims); len(nodes) > 0 {
			pod := c.nextPod(user)
			pod.Node = nodes[0]
			put(pod)
		}
	}
}

// nextPod returns the next Pod that a user would run, without its claims.
func (c *chooser) nextPod(user *claimUser) scheduling.Pod {
	spec := *user.spec
	if user.placed {
		spec.NodeName = "" // chosen by the scheduler
	}

	shape := c.cache.ShapeNew(c.req.Namespace, &spec)
	shape.Claims = nil
	shape.Takes = nil

	return scheduling.Pod{
		Key:         user.key + "/restored",
		Owner:       user.owner,
		Shape:       shape,
		Labels:      &scheduling.Labels{Namespace: c.req.Namespace, Set: user.labels},
		Replacement: true,
	}
}

func (c *chooser) ready(node string) bool {
	cached := c.cache.Nodes[node]
	return cached != nil && cached.Place.Ready
}

func (c *chooser) cordoned(node string) bool {
	cached := c.cache.Nodes[node]
	return cached != nil && cached.Place.Cordoned
}

// permitted reports whether selectors, node affinity and taints permit all of the Pods on a node.
func (c *chooser) permitted(node string) bool {
	for _, user := range c.users {
		if !c.cache.View.Belongs(node, c.nextPod(user).Shape) {
			return false
		}
	}
	return true
}

// bytesNeeded returns how many more bytes a node must have for the restored and the related
// claims.
func (c *chooser) bytesNeeded(node string) int64 {
	var total int64
	for _, name := range slices.Concat(c.related, c.restoredClaims()) {
		if c.ns.claims[name].node != node {
			total += c.spaceOf(name)
		}
	}
	return total
}

// spaceOf returns the disk space that a claim needs after the restore.
func (c *chooser) spaceOf(name string) int64 {
	existing := c.cache.Claims[claimKey(c.req.Namespace, name)]
	switch {
	case existing == nil:
		return c.ns.claims[name].size
	case existing.Size == 0:
		return max(c.cache.SpaceOf(existing), c.req.Claims[name])
	}
	return c.cache.SpaceOf(existing)
}

func claimKey(namespace, name string) state.Key {
	return state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name}
}

// bestNodes returns the best fit of any node, and all nodes with that fit.
func (c *chooser) bestNodes() (fit, []string) {
	names := slices.Sorted(maps.Keys(c.cache.Nodes))
	for level := fitFully; level < fitNone; level++ {
		var nodes []string
		for _, name := range names {
			if c.fits(name, level) {
				nodes = append(nodes, name)
			}
		}
		if len(nodes) > 0 {
			return level, nodes
		}
	}
	return fitNone, nil
}

func (c *chooser) fits(node string, level fit) bool {
	if !c.ready(node) {
		return false
	}

	switch level {
	case fitNode:
		return !c.cordoned(node)
	case fitPermitted:
		return !c.cordoned(node) && c.permitted(node)
	default:
		return c.refusal(node, level) == ""
	}
}

// refusal returns the scheduler's reason to refuse the Pods on a node, or "" if there is none.
func (c *chooser) refusal(node string, level fit) string {
	for _, choice := range c.schedule(node, level) {
		if choice.Refused != nil {
			return c.describeRefusal(node, choice.Refused)
		}
	}
	return ""
}

func (c *chooser) describeRefusal(node string, refusal *scheduling.Refusal) string {
	for _, reason := range refusal.Reasons {
		if reason.Filter > scheduling.Pinned { // the earlier filters may have refused other nodes
			text := `the scheduler reports "` + reason.Filter.String() + `": ` + reason.Detail
			return strings.TrimSuffix(text, ": ") // Detail may be empty
		}
	}

	if c.cordoned(node) {
		return "the node is cordoned"
	}
	return "the node cannot currently run the Pods"
}

// schedulersChoice returns the node that the scheduler prefers for the Pods, or "".
func (c *chooser) schedulersChoice() string { return c.schedule("", fitFully)[0].Node }

// schedule asks the scheduler to place the Pods on a node, or anywhere if node is empty. It returns
// at least one choice.
func (c *chooser) schedule(node string, level fit) []scheduling.Choice {
	users := c.users
	if len(users) == 0 {
		users = []*claimUser{{spec: &corev1.PodSpec{}}} // an empty Pod carries the volumes
	}

	var pods []scheduling.Pod
	for _, user := range users {
		pod := c.nextPod(user)
		if node != "" {
			pinnedElsewhere := pod.Shape.Pin != "" && pod.Shape.Pin != node
			if pinnedElsewhere {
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
		c.cache.View.PutClaim(pendingClaim, scheduling.Claim{Size: c.bytesNeeded(node)})
		defer c.cache.View.RemoveClaim(pendingClaim)
		pods[0].Shape.Claims = []string{pendingClaim}
	}
	return scheduling.Choose(c.cache.View, pods)
}
