package scheduling

// An axis divides the nodes by a label.
type axis struct {
	of     []int32 // part by slot; -1: the node is in none
	parts  int
	single bool // no part has two nodes
	byName map[string]int32
}

// axis returns how a label divides the nodes.
func (v *View) axis(label string) *axis {
	if a := v.axes[label]; a != nil && len(a.of) == len(v.slots) {
		return a
	}
	a := &axis{of: make([]int32, len(v.slots)), byName: map[string]int32{}, single: true}
	for i := range v.nodes {
		a.of[i] = -1
		value, there := v.nodes[i].Labels[label]
		if !there || !v.nodes[i].known {
			continue
		}
		part, known := a.byName[value]
		if !known {
			part = int32(a.parts)
			a.byName[value] = part
			a.parts++
		}
		a.single = a.single && !known
		a.of[i] = part
	}
	if v.axes == nil {
		v.axes = map[string]*axis{}
	}
	v.axes[label] = a
	return a
}
