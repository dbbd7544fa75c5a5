package scheduling

import (
	"maps"
	"reflect"
	"slices"
)

// candidate is a node that passes the static filters. The results of those filters cannot change
// during a pass.
type candidate struct {
	slot    int32
	missing uint8  // missing image bytes, as a sizeStep
	penalty uint16 // see [Shape.penalty]
}

// shape is the state that Pods of one Shape share during a pass.
type shape struct {
	*Shape
	key     string
	refused *Refusal // applies to all later Pods of this shape, because free capacity only shrinks
	survey  survey
	filtered
}

// filtered is the result of the static filters. Computing the result visits every node, so the next
// shape reuses it if both shapes have the same constraints.
type filtered struct {
	appliesTo     *constraints
	candidates    []candidate
	labelFailures []filterSet // by slot, see [Shape.byLabels]; empty if the shape requires no labels
	rejected      survey      // the nodes that are not candidates
	domains       []*domains  // cached for the spreads seen so far
}

// constraints are the parts of a Shape that determine its candidates.
type constraints struct {
	shape Shape
	rules Rules
}

func (s *Shape) constraints() *constraints {
	c := &constraints{shape: *s}
	if s.Rules != nil {
		c.rules = *s.Rules
	}
	c.shape.CPU = 0
	c.shape.Memory = 0
	c.shape.Disk = 0
	c.shape.newVolumeBytes = 0
	c.shape.newImageBytes = 0
	c.shape.newMirrorBytes = 0
	c.shape.prefersRoom = false
	c.shape.prefersMirrors = false
	c.shape.Ports = nil
	c.shape.Images = nil
	c.shape.Takes = nil
	c.shape.Rules = nil
	c.rules.Near = nil
	c.rules.Apart = nil
	c.rules.Weighted = nil
	c.rules.Spreads = nil
	c.rules.key = ""
	return c
}

// enter prepares the chooser for a class. If the class's shape differs from the previous class's,
// enter also prepares the new shape.
func (c *chooser) enter(k class) {
	last := c.shape.Shape
	if last != nil && len(last.Claims) > 0 {
		clear(c.rooms) // using a claim on one node can rule out all nodes
	}
	if last != nil && c.shape.key == k.key {
		return
	}
	s := shape{Shape: c.view.withNewVolumes(c.pods[k.pods[0]].Shape), key: k.key, filtered: c.shape.filtered}
	same := reflect.DeepEqual(s.appliesTo, s.constraints())
	if !same {
		s.filtered = c.filter(s.Shape)
		c.cells.valid = false
	}
	if last != nil && !sameSize(last, s.Shape) {
		clear(c.rooms)
	}
	if !same || !slices.Equal(last.Images, s.Images) {
		images := c.view.resolveImages(s.Images)
		for i := range s.candidates {
			k := &s.candidates[i]
			k.missing = c.view.missingImageSize(&c.view.nodes[k.slot], images)
		}
	}
	s.survey = s.rejected
	c.shape = s
}

// sameSize reports whether two shapes use the same resources on a node.
func sameSize(a, b *Shape) bool {
	return a.CPU == b.CPU && a.Memory == b.Memory && a.Disk == b.Disk && slices.Equal(a.Ports, b.Ports) && slices.Equal(a.Claims, b.Claims) &&
		slices.Equal(a.Extended, b.Extended)
}

// filter computes the candidates of a shape, reusing the previous shape's memory.
func (c *chooser) filter(s *Shape) filtered {
	f := filtered{appliesTo: s.constraints(), candidates: slices.Grow(c.shape.candidates[:0], len(c.view.nodes)), labelFailures: c.labelResults(s)}
	for i := range c.view.nodes {
		n := &c.view.nodes[i]
		if !n.known {
			continue
		}
		f.rejected.nodes++
		if failed := c.view.staticFiltersExceptLabels(n, s) | f.byLabelsAt(i); failed != 0 {
			f.rejected.refuse(failed)
			continue
		}
		f.candidates = append(f.candidates, candidate{slot: int32(i), penalty: s.penalty(&n.Node)})
	}
	return f
}

// labelResults applies [Shape.byLabels] to all nodes. Label lookups account for much of the time of
// a pass, so the previous shape's results are reused if both shapes have the same label
// requirements.
func (c *chooser) labelResults(s *Shape) []filterSet {
	if last := c.shape.Shape; last != nil && maps.Equal(last.Selector, s.Selector) && reflect.DeepEqual(last.Rules.affinity(), s.Rules.affinity()) {
		return c.shape.labelFailures
	}
	out := c.shape.labelFailures[:0]
	if len(s.Selector) > 0 || s.Rules.affinity() != nil {
		for i := range c.view.nodes {
			out = append(out, s.byLabels(&c.view.nodes[i].Node))
		}
	}
	return out
}

func (f *filtered) byLabelsAt(slot int) filterSet {
	if len(f.labelFailures) == 0 {
		return 0
	}
	return f.labelFailures[slot]
}

// domains describes the topology domains that a spread constraint compares, and the nodes whose
// Pods are counted in each domain.
type domains struct {
	axes                []*axis // the spread's axis, then the axes of other spreads whose labels a node must also have
	allNodes, tolerated bool

	counted  axis   // the spread's axis without the nodes that do not count
	eligible []bool // by domain: whether the domain has a node that counts
	n        int32  // number of eligible domains
}

// domains returns the domains of one of the current shape's spreads.
func (c *chooser) domains(s *Shape, spread *Spread) *domains {
	axes := []*axis{c.view.axis(spread.Topology)}
	for i := range s.Rules.Spreads {
		if o := &s.Rules.Spreads[i]; o != spread && o.Soft == spread.Soft {
			axes = append(axes, c.view.axis(o.Topology))
		}
	}
	for _, d := range c.shape.domains {
		if slices.Equal(d.axes, axes) && d.allNodes == spread.AllNodes && d.tolerated == spread.Tolerated {
			return d
		}
	}
	d := &domains{axes: axes, allNodes: spread.AllNodes, tolerated: spread.Tolerated, eligible: make([]bool, axes[0].size)}
	d.counted = axis{domain: slices.Clone(axes[0].domain), size: axes[0].size}
	for slot, domain := range d.counted.domain {
		switch {
		case slices.ContainsFunc(axes, func(a *axis) bool { return a.domain[slot] < 0 }),
			!spread.compares(&c.view.nodes[slot].Node, s, c.shape.byLabelsAt(slot)):
			d.counted.domain[slot] = -1
		case !d.eligible[domain]:
			d.eligible[domain] = true
			d.n++
		}
	}
	c.shape.domains = append(c.shape.domains, d)
	return d
}
