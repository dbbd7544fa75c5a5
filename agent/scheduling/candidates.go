package scheduling

import (
	"maps"
	"reflect"
	"slices"
)

// candidate is a node that passes the filters that do not change in a pass.
type candidate struct {
	slot    int32
	missing uint8  // of the images, as sizeStep has it
	against uint16 // it, see [Shape.objections]
}

// shape is what Pods of one shape share in a pass.
type shape struct {
	*Shape
	key     string
	refused *Refusal // once one is, all are: what is left only shrinks
	survey  survey
	filtered
}

// filtered is what follows from the filters that do not change in a pass. It takes a look at every
// node, so it is kept for the next shape if that has the same constraints.
type filtered struct {
	by         *constraints
	candidates []candidate
	labelled   []filterSet // by slot, see [Shape.byLabels]; empty where the shape asks for no label
	rejected   survey      // of the nodes that are no candidates
	domains    []*domains  // of the spreads that were asked for so far
}

// constraints are a Shape without what has no bearing on which nodes are its candidates.
type constraints struct {
	shape Shape
	rules Rules
}

func (s *Shape) constraints() *constraints {
	c := &constraints{shape: *s}
	if s.Rules != nil {
		c.rules = *s.Rules
	}
	c.shape.CPU, c.shape.Memory, c.shape.Disk, c.shape.fresh = 0, 0, 0, 0
	c.shape.Ports, c.shape.Images, c.shape.Takes, c.shape.Rules = nil, nil, nil, nil
	c.rules.Near, c.rules.Apart, c.rules.Liked, c.rules.Spreads, c.rules.key = nil, nil, nil, nil, ""
	return c
}

// enter takes up a class, and its shape if it is another than the last one's.
func (c *chooser) enter(k class) {
	last := c.shape.Shape
	if last != nil && len(last.Claims) > 0 {
		clear(c.rooms) // a claim that was taken on one node leaves no room on any
	}
	if last != nil && c.shape.key == k.key {
		return
	}
	s := shape{Shape: c.view.withFresh(c.pods[k.pods[0]].Shape), key: k.key, filtered: c.shape.filtered}
	same := reflect.DeepEqual(s.by, s.constraints())
	if !same {
		s.filtered, c.cells.valid = c.filter(s.Shape), false
	}
	if last != nil && !sameSize(last, s.Shape) {
		clear(c.rooms)
	}
	if !same || !slices.Equal(last.Images, s.Images) {
		images := c.view.wants(s.Images)
		for i := range s.candidates {
			k := &s.candidates[i]
			k.missing = c.view.lacks(&c.view.nodes[k.slot], images)
		}
	}
	s.survey = s.rejected
	c.shape = s
}

// sameSize tells whether two shapes take the same room on a node.
func sameSize(a, b *Shape) bool {
	return a.CPU == b.CPU && a.Memory == b.Memory && a.Disk == b.Disk && slices.Equal(a.Ports, b.Ports) && slices.Equal(a.Claims, b.Claims)
}

// filter finds the candidates of a shape, in the memory of the last one's.
func (c *chooser) filter(s *Shape) filtered {
	f := filtered{by: s.constraints(), candidates: slices.Grow(c.shape.candidates[:0], len(c.view.nodes)), labelled: c.labelled(s)}
	for i := range c.view.nodes {
		n := &c.view.nodes[i]
		if !n.known {
			continue
		}
		f.rejected.nodes++
		if failed := c.view.suitsLabelsAside(n, s) | f.byLabelsAt(i); failed != 0 {
			f.rejected.refuse(failed)
			continue
		}
		f.candidates = append(f.candidates, candidate{slot: int32(i), against: s.objections(&n.Node)})
	}
	return f
}

// labelled applies [Shape.byLabels] to all nodes. Looking up labels is a large part of a pass, so the
// answers for the last shape are kept if this one asks for the same.
func (c *chooser) labelled(s *Shape) []filterSet {
	if last := c.shape.Shape; last != nil && maps.Equal(last.Selector, s.Selector) && reflect.DeepEqual(last.Rules.affinity(), s.Rules.affinity()) {
		return c.shape.labelled
	}
	out := c.shape.labelled[:0]
	if len(s.Selector) > 0 || s.Rules.affinity() != nil {
		for i := range c.view.nodes {
			out = append(out, s.byLabels(&c.view.nodes[i].Node))
		}
	}
	return out
}

func (f *filtered) byLabelsAt(slot int) filterSet {
	if len(f.labelled) == 0 {
		return 0
	}
	return f.labelled[slot]
}

// domains are the parts of the cluster that a spread compares, and the nodes that count in them.
type domains struct {
	axes                []*axis // the spread's own, then those whose labels a node must have too
	allNodes, tolerated bool

	counted axis   // the spread's own, without the nodes that do not count
	in      []bool // by part: a node of it counts
	n       int32  // of those
}

// domains returns those of a spread of the shape at hand.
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
	d := &domains{axes: axes, allNodes: spread.AllNodes, tolerated: spread.Tolerated, in: make([]bool, axes[0].parts)}
	d.counted = axis{of: slices.Clone(axes[0].of), parts: axes[0].parts}
	for slot, part := range d.counted.of {
		switch {
		case slices.ContainsFunc(axes, func(a *axis) bool { return a.of[slot] < 0 }),
			!spread.compares(&c.view.nodes[slot].Node, s, c.shape.byLabelsAt(slot)):
			d.counted.of[slot] = -1
		case !d.in[part]:
			d.in[part] = true
			d.n++
		}
	}
	c.shape.domains = append(c.shape.domains, d)
	return d
}
