package scheduling

import "slices"

// Outlook describes the effect of preemption for an unschedulable Pod: which Pods are preempted, or
// why none are.
type Outlook struct {
	Priority int32 // the Pod's priority
	Never    bool  // the Pod's PriorityClass has preemptionPolicy Never
	// Node is where the Pod fits once the victims have exited. It is empty if there is no such
	// node.
	Node    string
	Victims []Victim
	Ending  bool     // the victims are already terminating
	Kept    bool     // the victims' capacity is reserved for the Pod
	Budgets []string // PodDisruptionBudgets that protect the victims
	// Without explains why the Pod would not fit even if all lower-priority Pods were removed. It
	// is nil if there are no such Pods.
	Without *Refusal
}

// Victim is a Pod that is preempted for another.
type Victim struct {
	Pod      string // the Pod's key
	Priority int32
}

// Victims returns the given placed Pods with their priorities, in the same order.
func (v *View) Victims(keys []string) []Victim {
	out := make([]Victim, len(keys))
	for i, key := range keys {
		out[i] = Victim{Pod: key, Priority: v.pods[key].priority}
	}
	return out
}

// ExplainNoPreemption fills in out with the reasons why preemption cannot make room for p.
func (v *View) ExplainNoPreemption(p Pod, out *Outlook) {
	var lower []string
	for key, at := range v.pods {
		if at.priority < out.Priority && !at.terminating {
			lower = append(lower, key)
		}
	}
	if len(lower) > 0 {
		slices.Sort(lower)
		v.Without(lower, func() { out.Without = v.Refuse(p) })
	}
	if out.Without != nil {
		out.Without.Change = "" // the suggestion would apply only with the lower-priority Pods removed
	}
}
