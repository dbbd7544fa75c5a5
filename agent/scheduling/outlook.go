package scheduling

import "slices"

// An Outlook says what preemption does for a Pod that no node takes: which others are stopped for it,
// or why none is.
type Outlook struct {
	Priority int32 // of the Pod
	Never    bool  // its class has preemptionPolicy Never
	// Node is where the Pod gets room once the victims have ended, empty if nowhere.
	Node    string
	Victims []Victim
	Ending  bool     // they are being stopped already
	Kept    bool     // and no other Pod gets their room
	Budgets []string // that need the victims, so that they stay
	// Without says why no node would take the Pod if there were none of a lower priority; nil: there
	// is none.
	Without *Refusal
	// Nodes were looked at. Victimless are those of them that lack room, and have no Pod of a lower
	// priority.
	Nodes, Victimless int
}

// A Victim is a Pod that makes room for another.
type Victim struct {
	Pod      string // its key
	Priority int32
}

// Victims says how important some placed Pods are, in their order.
func (v *View) Victims(keys []string) []Victim {
	out := make([]Victim, len(keys))
	for i, key := range keys {
		out[i] = Victim{Pod: key, Priority: v.pods[key].priority}
	}
	return out
}

// Futile fills in why stopping Pods gives one no room.
func (v *View) Futile(p Pod, out *Outlook) {
	var less []string
	with := make([]bool, len(v.slots)) // by slot: there is a Pod of a lower priority
	for key, at := range v.pods {
		if at.priority < out.Priority && !at.leaving {
			less = append(less, key)
			with[at.slot] = true
		}
	}
	shape := v.withFresh(p.Shape)
	for i := range v.nodes {
		if n := &v.nodes[i]; n.known {
			out.Nodes++
			if !with[i] && v.suits(n, shape) == 0 {
				out.Victimless++
			}
		}
	}
	if len(less) > 0 {
		slices.Sort(less)
		v.Without(less, func() { out.Without = v.Refuse(p) })
	}
	if out.Without != nil {
		out.Without.Change = "" // which would hold only without those Pods
	}
}
