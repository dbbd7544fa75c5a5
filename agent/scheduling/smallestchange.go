package scheduling

import (
	"cmp"
	"math/bits"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/bytesize"
)

// easiest finds the smallest change after which one node would fit: lifting a
// cordon, then asking for less, then a toleration, then a label, then waiting for the node, then
// giving up a rule.
// A node that lacks labels was not meant, and one that has them and a taint was.
type easiest struct {
	view  *View
	shape *Shape

	kind  int // of the change at hand; 0: none
	cost  float64
	on    string
	slot  int32
	lacks []string
	rules filterSet // that are to be given up
	gone  filterSet // what nothing is left of on any node that lacks room alone
	full  bool      // there is such a node
}

const (
	noChange = iota
	askNothing
	uncordon
	askLess
	makeRoom // as a request of nothing is no remedy
	dropTaint
	addLabels
	awaitReady
	relaxRules
)

func (e *easiest) consider(slot int32, failed filterSet) {
	n := &e.view.nodes[slot]
	switch at := &e.view.slots[slot]; {
	case failed.only(Absent):
		e.offer(askNothing, 0, slot)
	case failed.only(Cordoned):
		e.offer(uncordon, 0, slot)
	case failed.only(CPU, Memory, Disk, Space):
		lack := short(at.cpu, e.shape.CPU) + short(at.memory, e.shape.Memory) + short(at.disk, e.shape.Disk)
		if failed.has(Space) {
			lack += short(e.view.space(slot), e.shape.fresh)
		}
		gone := e.usedUp(slot)
		if e.full {
			e.gone &= gone
		} else {
			e.gone, e.full = gone, true
		}
		if gone != 0 {
			e.offer(makeRoom, lack, slot)
		} else {
			e.offer(askLess, lack, slot)
		}
	case failed.only(Selector):
		var lacks []string
		for _, k := range sortedKeys(e.shape.Selector) {
			if have, ok := n.Labels[k]; !ok || have != e.shape.Selector[k] {
				lacks = append(lacks, k+"="+e.shape.Selector[k])
			}
		}
		_, byName := e.shape.Selector["kubernetes.io/hostname"] // which nobody should change
		if !byName && e.offer(addLabels, float64(len(lacks)), slot) {
			e.lacks = lacks
		}
	case failed.only(Tainted):
		taint := e.shape.repelled(&n.Node)
		others := slices.ContainsFunc(n.Taints, func(t Taint) bool {
			return t != *taint && t.Effect != PreferNoSchedule && !e.shape.Rules.tolerates(&t)
		})
		if !others && e.offer(dropTaint, 0, slot) {
			e.lacks = []string{taint.String()}
		}
	case failed.only(NotReady) && !e.view.anchored(n, e.shape): // else that is what its claims say, and a copy may be elsewhere
		e.offer(awaitReady, 0, slot)
	case failed.only(Near, Apart, Repelled, Unspread, Skewed):
		if e.offer(relaxRules, float64(bits.OnesCount32(uint32(failed))), slot) {
			e.rules = failed
		}
	}
}

// usedUp tells of what the Pod needs, and a node has nothing left.
func (e *easiest) usedUp(slot int32) (gone filterSet) {
	for _, f := range []Filter{CPU, Memory, Disk} {
		if left, need, _ := e.shape.amounts(&e.view.slots[slot], f); need > 0 && left <= 0 {
			gone |= 1 << f
		}
	}
	if e.shape.fresh > 0 && e.view.space(slot) <= 0 {
		gone |= 1 << Space
	}
	return gone
}

func (e *easiest) offer(kind int, cost float64, slot int32) bool {
	on := e.view.nodes[slot].Name
	if e.kind != noChange && cmp.Or(cmp.Compare(e.kind, kind), cmp.Compare(e.cost, cost), strings.Compare(e.on, on)) <= 0 {
		return false
	}
	e.kind, e.cost, e.on, e.slot = kind, cost, on, slot
	return true
}

func (e *easiest) String() string {
	switch e.kind {
	case askNothing:
		return "without asking for that it would fit on " + e.on
	case uncordon:
		return "uncordon " + e.on + " to make it fit"
	case askLess:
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
		if left := max(e.view.space(e.slot), 0); e.shape.fresh > left {
			less = append(less, bytesize.BinaryFloor(left)+" storage by its claims")
		}
		text := "a request of " + strings.Join(less, " and ") + " would fit on " + e.on
		if left := max(e.view.space(e.slot), 0); e.shape.fresh > left && len(less) == 1 {
			text += e.view.askLessOf(e.shape, left)
		}
		return text
	case makeRoom:
		what := "no node has room"
		if e.gone != 0 {
			what = "no " + map[Filter]string{CPU: "cpu", Memory: "memory", Disk: "ephemeral-storage", Space: "disk for volumes"}[e.gone.first()] + " is"
		}
		return what + " left: run fewer replicas, or add a node"
	case addLabels:
		return "label " + e.on + " with " + strings.Join(e.lacks, ",") + " to make it fit"
	case dropTaint:
		return "add a toleration of the taint " + e.lacks[0] + " to make it fit on " + e.on + ", or remove that taint"
	case awaitReady:
		return "it would fit on " + e.on + " once that is ready"
	case relaxRules:
		return relaxed(e.rules, e.on)
	}
	return ""
}
