package scheduling

import (
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/text/bytesize"
)

// Claim is the scheduler's description of a PersistentVolumeClaim.
type Claim struct {
	Node      string // the node with its data; if empty, there is no data yet and any node is allowed
	Waits     string // why the claim cannot be used now; empty if it can
	Exclusive bool   // only one Pod may use it at a time
	Size      int64  // bytes that a new volume needs on its node's disk; [View.Disks] counts existing ones
	Unsized   bool   // a new volume reserves nothing for its files, but prefers an emptier disk
	Image     bool   // a new volume allocates these bytes at once
	Mirror    bool   // a new volume needs as many on another node
	ThinSize  int64  // if not 0, a new volume is probably thin, and can start with these bytes if Size fits nowhere
	Reach     *Reach // the nodes that can access its data or its candidate volumes; nil means all
}

// OwnClaim is the key suffix of a claim that is created for a single Pod. The Pod cannot use
// another claim with the same name.
const OwnClaim = " of its own"

// PutClaim adds or replaces a claim. Pods that use it are placed where its data is.
func (v *View) PutClaim(key string, c Claim) {
	if existing, ok := v.claims[key]; ok && existing.same(c) {
		return
	}
	v.claims[key] = c
	v.generation++
}

// RemoveClaim removes a claim. Pods that use it become unschedulable.
func (v *View) RemoveClaim(key string) {
	delete(v.claims, key)
}

// claimFilters applies the filters that depend on the state and location of a shape's claims.
func (v *View) claimFilters(n *node, s *Shape) (failed filterSet) {
	for _, key := range s.Claims {
		switch c, ok := v.claims[key]; {
		case !ok, c.Waits != "":
			failed |= 1 << Unclaimed
		case c.Node != "" && c.Node != n.Name, !c.Reach.has(&n.Node):
			failed |= 1 << Elsewhere
		}
	}
	return failed
}

// anchored reports whether n stores a volume that the shape claims, in which case Pods of the
// shape cannot run elsewhere.
func (v *View) anchored(n *node, s *Shape) bool {
	return s.Anchored || slices.ContainsFunc(s.Claims, func(key string) bool { return v.claims[key].Node == n.Name })
}

// inUse reports whether another Pod uses one of the claims that allow only one Pod.
func (v *View) inUse(claims []string) bool {
	return slices.ContainsFunc(claims, func(key string) bool { return v.users[key] > 0 && v.claims[key].Exclusive })
}

// use adds delta to the user count of each claim.
func (v *View) use(claims []string, delta int32) {
	for _, key := range claims {
		v.users[key] += delta
		if v.users[key] == 0 {
			delete(v.users, key)
		}
	}
}

// claimDetail describes the claims of a shape that fail filter f.
func (v *View) claimDetail(f Filter, s *Shape) string {
	var out []string
	for _, key := range s.Claims {
		c, ok := v.claims[key]
		switch {
		case f == Unclaimed && !ok:
			out = append(out, v.missing(key))
		case f == Unclaimed && c.Waits != "":
			out = append(out, "persistentvolumeclaim "+key+" "+c.Waits)
		case f == Space && c.Node == "" && c.Mirror && s.newMirrorBytes > 0:
			out = append(out, "persistentvolumeclaim "+key+" requests "+bytesize.BinaryFloor(c.Size)+" on each of two nodes")
		case f == Space && c.Node == "" && c.Size > 0 && c.Unsized:
			out = append(out, "persistentvolumeclaim "+key+" needs "+bytesize.BinaryFloor(c.Size)+" for its file system")
		case f == Space && c.Node == "" && c.Size > 0:
			out = append(out, "persistentvolumeclaim "+key+" requests "+bytesize.BinaryFloor(c.Size))
		case f == Elsewhere && c.Reach != nil:
			out = append(out, "persistentvolumeclaim "+key+" is only accessible from nodes with "+c.Reach.Text)
		case f == Elsewhere && c.Node != "":
			text := "persistentvolumeclaim " + key + " is on " + c.Node
			if i, ok := v.byName[c.Node]; !ok || !v.nodes[i].known {
				text += ", which is not in the cluster"
			} else if !v.nodes[i].Ready {
				text += ", which is not ready"
			}
			out = append(out, text)
		}
	}
	return strings.Join(out, ", ")
}

// inUseDetail names the Pods that use p's ReadWriteOncePod claims and suggests a fix.
func (v *View) inUseDetail(p Pod) string {
	var out []string
	for _, key := range p.Shape.Claims {
		if !v.inUse([]string{key}) {
			continue
		}
		user := ""
		for name, other := range v.pods {
			if slices.Contains(other.claims, key) && (user == "" || name < user) {
				user = name
			}
		}
		text := "persistentvolumeclaim " + key + " is ReadWriteOncePod, and pod " + user + " uses it; "
		if p.Labels.sameDeployment(v.pods[user].labels) {
			text += "a Deployment with this claim needs one replica and the Recreate strategy"
		} else {
			namespace, name, _ := strings.Cut(key, "/")
			text += "to share the claim, run: skein patch pvc " + name + " -n " + namespace + ` -p '{"spec":{"accessModes":["ReadWriteOnce"]}}'`
		}
		out = append(out, text)
	}
	return strings.Join(out, ", ")
}

// sameDeployment reports whether two Pods have the same labels apart from the template hash, which
// means that they belong to the same Deployment.
func (l *Labels) sameDeployment(other *Labels) bool {
	if l == nil || other == nil || l.Namespace != other.Namespace || len(l.Set) == 0 || len(l.Set) != len(other.Set) {
		return false
	}
	for name, value := range l.Set {
		if existing, ok := other.Set[name]; !ok || existing != value && name != labelTemplateHash {
			return false
		}
	}
	return true
}

const labelTemplateHash = "pod-template-hash"

// missing explains why there is no claim with the given key.
func (v *View) missing(key string) string {
	name, own := strings.CutSuffix(key, OwnClaim)
	if !own {
		return "persistentvolumeclaim " + key + " not found"
	}
	if _, other := v.claims[name]; other {
		return "persistentvolumeclaim " + name + " exists but is not owned by the Pod: delete it, or rename the volume"
	}
	return "persistentvolumeclaim " + name + " has not been created yet"
}

// Reach selects, by name and labels, the nodes that can access a claim's data.
type Reach struct {
	Text string // description; values with equal Text are equivalent
	From func(node string, labels map[string]string) bool
}

func (r *Reach) has(n *Node) bool { return r == nil || r.From(n.Name, n.Labels) }

// same reports whether two claims are equivalent for scheduling.
func (c Claim) same(other Claim) bool {
	if a, b := c.Reach, other.Reach; a != nil && b != nil && a.Text == b.Text {
		c.Reach = b
	}
	return c == other
}
