package restore

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/leader/cache"
)

// A chooser evaluates nodes for one request. The cache must be locked while it is used.
type chooser struct {
	cache *cache.Cache
	ns    *namespace
	req   *Request

	users   []*claimUser // users of the restored and related claims
	related []string     // the other claims of those users, sorted
}

func newChooser(leaderCache *cache.Cache, ns *namespace, req *Request) *chooser {
	users, related := ns.group(req.Claims)
	return &chooser{cache: leaderCache, ns: ns, req: req, users: users, related: related}
}

// restoredClaims returns the names of the claims in the request, in any order.
func (c *chooser) restoredClaims() []string { return slices.Collect(maps.Keys(c.req.Claims)) }

// choose returns the best node, or "" if no node is available.
func (c *chooser) choose() string {
	bestFit, candidates := c.bestNodes()

	// Prefer a node that has the related claims, unless the Pods may not run there but may run on
	// another node.
	permittedNowhere := bestFit > fitPermitted
	for _, node := range c.nodesOf(c.related) {
		if c.permitted(node) || permittedNowhere {
			return node
		}
	}

	// A mirrored volume needs its whole size, even beside the volume that it replaces.
	tooFull := func(node string) bool { return !c.fitsImages(node) }
	anyFits := slices.ContainsFunc(candidates, c.fitsImages)
	if anyFits {
		candidates = slices.DeleteFunc(candidates, tooFull)
	}

	// Then prefer a node that has the restored claims already, unless another suits the Pods better.
	anyNodeWillDo := len(c.users) == 0 || len(candidates) == 0
	for _, node := range c.nodesOf(c.restoredClaims()) {
		if anyFits && tooFull(node) {
			continue
		}
		if anyNodeWillDo || slices.Contains(candidates, node) {
			return node
		}
	}

	if len(candidates) == 0 {
		return ""
	}
	for _, node := range c.preferredNodes() {
		if slices.Contains(candidates, node) && c.room(node) >= c.bytesNeeded(node) {
			return node
		}
	}
	return slices.MaxFunc(candidates, func(a, b string) int {
		return cmp.Compare(c.room(a), c.room(b))
	})
}

// preferredNodes returns the nodes to try first if no existing data decides the choice.
func (c *chooser) preferredNodes() []string {
	if len(c.users) > 0 {
		return []string{c.schedulersChoice()}
	}
	return c.nodesOf(c.ns.possiblyRelated(c.req.Claims))
}

// nodesOf returns the ready nodes that store the claims' data. The node that most recently
// received a volume comes first, because it reflects the latest decision of the user or of an
// earlier restore.
func (c *chooser) nodesOf(claims []string) []string {
	newestFirst := slices.Sorted(slices.Values(claims))
	slices.SortStableFunc(newestFirst, func(a, b string) int {
		return c.ns.claims[b].compareAge(c.ns.claims[a])
	})

	var nodes []string
	for _, name := range newestFirst {
		if node := c.ns.claims[name].node; c.ready(node) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// warnings explains why the Pods that use the restored claims may not start on a node.
func (c *chooser) warnings(node string) []string {
	var warnings, missing []string
	for _, name := range c.related {
		other := c.ns.claims[name]
		if other.node == node {
			continue
		}

		if c.ready(other.node) {
			warnings = append(warnings, fmt.Sprintf(
				"the same Pods use persistentvolumeclaim/%s, which is on node %s: "+
					`restore it too, or run "skein volume move %s --to %s -n %s"`,
				name, other.node, name, node, c.req.Namespace))
		} else if other.bound {
			missing = append(missing, "persistentvolumeclaim/"+name)
		}
	}

	if len(missing) > 0 {
		warnings = append(warnings, fmt.Sprintf(
			"the Pods also wait for the data of %s; a restore will place it on node %s too",
			strings.Join(missing, ", "), node))
	}

	if len(c.users) > 0 {
		if refusal := c.refusal(node, fitFully); refusal != "" {
			warnings = append(warnings, fmt.Sprintf(
				"the Pods that use the data may not start on node %s: %s", node, refusal))
		}
	}
	return warnings
}
