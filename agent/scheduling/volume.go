package scheduling

import (
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/bytesize"
)

// A Claim is what placement knows of a PersistentVolumeClaim.
type Claim struct {
	Node  string // that has its data; empty: there is none yet, and any node will do
	Waits string // why no node will do; empty: one may
	Alone bool   // one Pod at a time may use it
	Size  int64  // bytes that its volume takes, or will, on a node's disk; 0: none
	Reach *Reach // which nodes reach its data, or the volumes that it can get; nil: all
}

// OwnClaim is behind the key of a claim that is made for one Pod alone: another of that name is not
// for it.
const OwnClaim = " of its own"

// PutClaim adds a claim or replaces what was known of it. Pods that use it go where its data
// is.
func (v *View) PutClaim(key string, c Claim) {
	if have, there := v.claims[key]; there && have.same(c) {
		return
	}
	v.promise(v.claims[key], -1)
	v.promise(c, 1)
	v.claims[key] = c
	v.gained++
}

// RemoveClaim forgets a claim. Pods that use it fit nowhere.
func (v *View) RemoveClaim(key string) {
	v.promise(v.claims[key], -1)
	delete(v.claims, key)
}

// claimed applies the filters that follow from where the data of a shape's claims is.
func (v *View) claimed(n *node, s *Shape) (failed filterSet) {
	for _, key := range s.Claims {
		switch c, there := v.claims[key]; {
		case !there, c.Waits != "":
			failed |= 1 << Unclaimed
		case c.Node != "" && c.Node != n.Name, !c.Reach.has(&n.Node):
			failed |= 1 << Elsewhere
		}
	}
	return failed
}

// anchored tells whether a node has data of a shape's claims: its Pods can run nowhere else.
func (v *View) anchored(n *node, s *Shape) bool {
	return slices.ContainsFunc(s.Claims, func(key string) bool { return v.claims[key].Node == n.Name })
}

// inUse tells whether another Pod has a claim that one at a time may use.
func (v *View) inUse(claims []string) bool {
	return slices.ContainsFunc(claims, func(key string) bool { return v.users[key] > 0 && v.claims[key].Alone })
}

// use counts the Pods that use claims.
func (v *View) use(claims []string, by int32) {
	for _, key := range claims {
		if v.users[key] += by; v.users[key] == 0 {
			delete(v.users, key)
		}
	}
}

// claimDetail says which claims of a shape a filter is about, and why.
func (v *View) claimDetail(f Filter, s *Shape) string {
	var out []string
	for _, key := range s.Claims {
		c, there := v.claims[key]
		switch {
		case f == Unclaimed && !there:
			out = append(out, v.missing(key))
		case f == Unclaimed && c.Waits != "":
			out = append(out, "persistentvolumeclaim "+key+" "+c.Waits)
		case f == Space && c.Node == "" && c.Size > 0:
			out = append(out, "persistentvolumeclaim "+key+" asks for "+bytesize.BinaryFloor(c.Size))
		case f == Elsewhere && c.Reach != nil:
			out = append(out, "persistentvolumeclaim "+key+" has it on nodes with "+c.Reach.Text)
		case f == Elsewhere && c.Node != "":
			text := "persistentvolumeclaim " + key + " has it on " + c.Node
			if i, there := v.byName[c.Node]; !there || !v.nodes[i].known {
				text += ", which is not in the cluster"
			} else if !v.nodes[i].Ready {
				text += ", which is not ready"
			}
			out = append(out, text)
		}
	}
	return strings.Join(out, ", ")
}

// inUseDetail says which Pods have the claims that another one may not use beside them, and what to
// do about it.
func (v *View) inUseDetail(p Pod) string {
	var out []string
	for _, key := range p.Shape.Claims {
		if !v.inUse([]string{key}) {
			continue
		}
		by := ""
		for name, other := range v.pods {
			if slices.Contains(other.claims, key) && (by == "" || name < by) {
				by = name
			}
		}
		text := "persistentvolumeclaim " + key + " is ReadWriteOncePod, and pod " + by + " uses it; "
		if p.Labels.alike(v.pods[by].labels) {
			text += "a Deployment needs one replica and the strategy Recreate with it"
		} else {
			namespace, name, _ := strings.Cut(key, "/")
			text += "to share it: skein patch pvc " + name + " -n " + namespace + ` -p '{"spec":{"accessModes":["ReadWriteOnce"]}}'`
		}
		out = append(out, text)
	}
	return strings.Join(out, ", ")
}

// alike tells whether two Pods have the same labels, but for the version of their template: they are
// of the same Deployment then.
func (l *Labels) alike(other *Labels) bool {
	if l == nil || other == nil || l.Namespace != other.Namespace || len(l.Set) == 0 || len(l.Set) != len(other.Set) {
		return false
	}
	for name, value := range l.Set {
		if have, there := other.Set[name]; !there || have != value && name != labelTemplateHash {
			return false
		}
	}
	return true
}

const labelTemplateHash = "pod-template-hash"

// missing says why there is no claim of a key.
func (v *View) missing(key string) string {
	name, own := strings.CutSuffix(key, OwnClaim)
	if !own {
		return "there is no persistentvolumeclaim " + key
	}
	if _, other := v.claims[name]; other {
		return "there is a persistentvolumeclaim " + name + ", which is not the Pod's own: delete that, or rename the volume"
	}
	return "persistentvolumeclaim " + name + " is about to be made for it"
}

// A Reach says by their names and labels which nodes reach the data of a claim.
type Reach struct {
	Text string // in words; what says the same is the same
	From func(node string, labels map[string]string) bool
}

func (r *Reach) has(n *Node) bool { return r == nil || r.From(n.Name, n.Labels) }

// same tells whether a Pod fits as before.
func (c Claim) same(other Claim) bool {
	if a, b := c.Reach, other.Reach; a != nil && b != nil && a.Text == b.Text {
		c.Reach = b
	}
	return c == other
}
