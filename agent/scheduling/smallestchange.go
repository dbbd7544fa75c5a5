package scheduling

import (
	"cmp"
	"math/bits"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/text/bytesize"
)

// changeFinder finds the smallest change that would make a Pod fit on some node. In order of
// preference, the changes are: uncordon the node, request less, add a toleration, add a label, wait
// for the node, relax a rule. A toleration comes before a label because a node with the right
// labels was probably the intended one.
type changeFinder struct {
	view  *View
	shape *Shape

	kind      int // best change so far; 0 if none
	cost      float64
	node      string
	slot      int32
	missing   []string
	rules     filterSet // the rules to relax
	exhausted filterSet // resources that are exhausted on every node whose only problem is capacity
	full      bool      // some node's only problem is capacity
}

const (
	noChange = iota
	addUnits // of an extended resource
	dropRequest
	uncordon
	reduceRequest
	makeRoom // a resource is exhausted, and suggesting a request of zero would be useless
	dropTaint
	addLabels
	awaitReady
	relaxRules
)

func (e *changeFinder) consider(slot int32, failed filterSet) {
	n := &e.view.nodes[slot]
	at := &e.view.slots[slot]
	switch {
	case failed.only(Absent):
		e.offer(dropRequest, 0, slot)
	case failed.only(Extended):
		e.offer(addUnits, 0, slot)
	case failed.only(Cordoned):
		e.offer(uncordon, 0, slot)
	case failed.only(CPU, Memory, Disk, Space):
		lack := shortfall(at.cpu, e.shape.CPU) + shortfall(at.memory, e.shape.Memory) + shortfall(at.disk, e.shape.Disk)
		if failed.has(Space) {
			lack += shortfall(e.view.space(slot, e.shape), e.shape.newVolumeBytes)
		}
		exhausted := e.usedUp(slot)
		if e.full {
			e.exhausted &= exhausted
		} else {
			e.exhausted = exhausted
			e.full = true
		}
		if exhausted != 0 {
			e.offer(makeRoom, lack, slot)
		} else {
			e.offer(reduceRequest, lack, slot)
		}
	case failed.only(Selector):
		var missing []string
		for _, k := range sortedKeys(e.shape.Selector) {
			if got, ok := n.Labels[k]; !ok || got != e.shape.Selector[k] {
				missing = append(missing, k+"="+e.shape.Selector[k])
			}
		}
		_, byName := e.shape.Selector["kubernetes.io/hostname"] // users should not change this label
		if !byName && e.offer(addLabels, float64(len(missing)), slot) {
			e.missing = missing
		}
	case failed.only(Tainted):
		taint := e.shape.untoleratedTaint(&n.Node)
		others := slices.ContainsFunc(n.Taints, func(t Taint) bool {
			return t != *taint && t.Effect != PreferNoSchedule && !e.shape.Rules.tolerates(&t)
		})
		if !others && e.offer(dropTaint, 0, slot) {
			e.missing = []string{taint.String()}
		}
	case failed.only(NotReady) && !e.view.anchored(n, e.shape): // if the node has the Pod's data, the claims explain the wait, and a replica may exist elsewhere
		e.offer(awaitReady, 0, slot)
	case failed.only(Near, Apart, Repelled, Unspread, Skewed):
		if e.offer(relaxRules, float64(bits.OnesCount32(uint32(failed))), slot) {
			e.rules = failed
		}
	}
}

// usedUp returns the resources that the Pod needs and that are exhausted on a node.
func (e *changeFinder) usedUp(slot int32) (exhausted filterSet) {
	for _, f := range []Filter{CPU, Memory, Disk} {
		if left, need, _ := e.shape.amounts(&e.view.slots[slot], f); need > 0 && left <= 0 {
			exhausted |= 1 << f
		}
	}
	if e.shape.newVolumeBytes > 0 && e.view.space(slot, e.shape) <= 0 {
		exhausted |= 1 << Space
	}
	return exhausted
}

func (e *changeFinder) offer(kind int, cost float64, slot int32) bool {
	node := e.view.nodes[slot].Name
	if e.kind != noChange && cmp.Or(cmp.Compare(e.kind, kind), cmp.Compare(e.cost, cost), strings.Compare(e.node, node)) <= 0 {
		return false
	}
	e.kind = kind
	e.cost = cost
	e.node = node
	e.slot = slot
	return true
}

func (e *changeFinder) String() string {
	switch e.kind {
	case addUnits:
		return "stop a Pod that uses the resource on " + e.node + ", or raise that node's capacity"
	case dropRequest:
		return "without that request it would fit on " + e.node
	case uncordon:
		return "uncordon " + e.node + " to make it fit"
	case reduceRequest:
		at := &e.view.slots[e.slot]
		var less []string
		if max(at.cpu, 0) < e.shape.CPU {
			less = append(less, cores(max(at.cpu, 0))+" cpu")
		}
		if max(at.memory, 0) < e.shape.Memory {
			less = append(less, bytesize.BinaryFloor(max(at.memory, 0))+" memory")
		}
		if max(at.disk, 0) < e.shape.Disk {
			less = append(less, bytesize.BinaryFloor(max(at.disk, 0))+" ephemeral-storage")
		}
		if left := max(e.view.space(e.slot, e.shape), 0); e.shape.newVolumeBytes > left {
			less = append(less, bytesize.BinaryFloor(left)+" storage in its claims")
		}
		text := "a request of " + strings.Join(less, " and ") + " would fit on " + e.node
		if left := max(e.view.space(e.slot, e.shape), 0); e.shape.newVolumeBytes > left && len(less) == 1 {
			text += e.view.shrinkClaimHint(e.shape, left)
		}
		return text
	case makeRoom:
		prefix := "no node has room"
		if e.exhausted != 0 {
			prefix = "no " + map[Filter]string{CPU: "cpu", Memory: "memory", Disk: "ephemeral-storage", Space: "disk space for volumes"}[e.exhausted.first()] + " is"
		}
		return prefix + " left: run fewer replicas, or add a node"
	case addLabels:
		return "label " + e.node + " with " + strings.Join(e.missing, ",") + " to make it fit"
	case dropTaint:
		return "add a toleration for " + e.missing[0] + " to make it fit on " + e.node + ", or remove the taint"
	case awaitReady:
		return "it would fit on " + e.node + " once that node is ready"
	case relaxRules:
		return relaxHint(e.rules, e.node)
	}
	return ""
}
