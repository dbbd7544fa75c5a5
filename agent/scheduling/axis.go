package scheduling

// axis partitions the nodes into topology domains by the value of a label.
type axis struct {
	domain []int32 // domain by slot; -1 if the node lacks the label
	size   int
	single bool // every domain has a single node
	byName map[string]int32
}

// axis returns the partition of the nodes by label.
func (v *View) axis(label string) *axis {
	if a := v.axes[label]; a != nil && len(a.domain) == len(v.slots) {
		return a
	}
	a := &axis{domain: make([]int32, len(v.slots)), byName: map[string]int32{}, single: true}
	for i := range v.nodes {
		a.domain[i] = -1
		value, ok := v.nodes[i].Labels[label]
		if !ok || !v.nodes[i].known {
			continue
		}
		domain, known := a.byName[value]
		if !known {
			domain = int32(a.size)
			a.byName[value] = domain
			a.size++
		}
		a.single = a.single && !known
		a.domain[i] = domain
	}
	if v.axes == nil {
		v.axes = map[string]*axis{}
	}
	v.axes[label] = a
	return a
}
