package scheduling

import (
	"maps"
	"net/netip"

	"github.com/skein-dev/skein/agent/scheduling/ledger"
	"github.com/skein-dev/skein/agent/scheduling/usage"
)

// Node is the scheduler's description of a node.
type Node struct {
	Name   string
	Zone   string // the empty string is a zone like any other
	Labels map[string]string
	Taints []Taint

	CPU    int64 // allocatable millicores
	Memory int64 // allocatable bytes
	Disk   int64 // allocatable bytes of ephemeral storage
	Pods   int64 // maximum number of Pods

	Extended map[string]int64 // units of extended resources

	Ready    bool
	Cordoned bool     // by a user
	Drained  bool     // cordoned, and its Pods are being evicted
	Unfit    bool     // under resource pressure, or failing
	Problem  string   // why it is Unfit, such as "its disk is full"
	Full     bool     // Unfit only because its disk is full
	Slow     bool     // slow disk; the node gets Pods only while slow nodes outnumber healthy ones
	Leaving  bool     // about to shut down
	Users    bool     // supports user namespaces
	Flapping bool     // becomes unreachable too often
	Load     float64  // current load from 0 to 1; 0 if unknown
	Images   []string // local images, named as in Shape.Images
	Ports    []Port   // reserved for the agent

	Addresses []netip.Addr // the host's own addresses

	NoMemoryCgroup bool // it cannot run Pods with a memory limit
	NoMirrors      bool // it cannot hold a mirrored volume
}

// Shape is what a Pod requires of its node. Many Pods share one Shape, so it must not be modified
// once a Pod references it.
type Shape struct {
	CPU    int64 // thousandths of a core
	Memory int64 // bytes
	Disk   int64 // bytes
	// Extended holds the requests for extended resources, sorted by name.
	Extended []Request
	// MemoryLimit is set if one of the Pod's containers has a memory limit.
	MemoryLimit bool
	// Selector holds the labels that the node must have.
	Selector map[string]string
	Users    bool   // the Pod needs a user namespace
	Absent   string // describes a requested resource that no node has; usually empty
	Awaits   bool   // Absent describes a missing object instead, so nodes are not considered
	Pin      string // the only allowed node; empty allows any
	Ports    []Port
	Images   []string
	Claims   []string   // PersistentVolumeClaims, by their keys in [View.PutClaim]
	Rules    *Rules     // see [NewRules]; may be nil
	Takes    *usage.Pod // quota usage; may be nil
	Class    string     // PriorityClass name
	Priority *int32     // the Pod's priority when it was placed; if nil, the PriorityClass's value is used

	// Anchored treats a node as if it stored the Pod's volumes. It is for planning a failover.
	Anchored bool
	// Address is the address to which the Pod binds a host port, if any; see [View.pinToAddresses].
	Address netip.Addr

	newVolumeBytes int64 // bytes of claims without a volume yet; see [View.withNewVolumes]
	newImageBytes  int64 // those among them with Claim.Image
	newMirrorBytes int64 // those among them that get a mirror
	prefersRoom    bool  // one of those claims has Claim.Unsized
	prefersMirrors bool  // one of those claims should get a mirrored volume
}

// Pod is the scheduler's description of a Pod.
type Pod struct {
	Key   string // unique
	Owner string // Pods of one owner are spread; may be empty
	Shape *Shape
	// Labels is matched by the rules of other Pods. If nil, no rule selects the Pod.
	Labels *Labels
	Node   string // empty while the Pod is pending
	// Terminating is set while the Pod is being stopped. The Pod uses its resources until it is
	// deleted, but is not counted when other Pods of its owner are spread.
	Terminating bool
	// Replacement is set for a pending Pod that replaces a Pod that must leave its node. Quotas do
	// not block a replacement.
	Replacement bool
}

// View holds the nodes, their Pods and their free capacity. It is updated incrementally and never
// rebuilt; the cost of an update does not depend on the size of the cluster. It is not safe for
// concurrent use.
type View struct {
	// Disks has the space that the existing volumes leave on each node.
	Disks *ledger.Ledger

	slots        []slot           // hot: read for every candidate of every Pod
	nodes        []node           // indexed like slots
	free         []int32          // unused slots
	byName       map[string]int32 // slot by node name
	zones        interner
	images       interner
	imageIndex   imageIndex
	pods         map[string]placed
	owners       map[string]map[int32]int32 // Pod count by owner and slot
	claims       map[string]Claim
	users        map[string]int32 // number of placed Pods by claim
	classes      map[string]Priority
	defaultClass Priority      // for Pods without a class
	priorities   map[int32]int // number of placed Pods by priority
	// nominees holds the pending Pods that have a nominated node.
	nominees map[string]Pod
	axes     map[string]*axis // cache by node label; nil after invalidation
	neighbors
	quotas     usage.Ledger
	ranges     usage.Ranges
	generation uint64
	healthy    int // nodes that accept Pods
	slow       int // nodes that would accept Pods if their disks were not slow
}

// slot holds the data that ranks a node.
type slot struct {
	cpu, memory, disk, pods    int64   // free
	perCPU, perMemory, perPods float32 // reciprocals of the capacities
	zone                       int32
	hash                       uint32
	maxPods                    uint16
	load                       uint8 // 0 to 7
}

// node holds the data that filters a node.
type node struct {
	Node
	known          bool // false if the node is only referenced by Pods
	images         []uint64
	layers         []uint64 // layers of those images, as of index version layersAt
	layersAt       uint64
	ports          map[Port]int32
	extendedUsed   map[string]int64
	pods           int32 // Pods in this slot
	newVolumeBytes int64 // bytes of new volumes assigned in the current pass
}

type placed struct {
	slot              int32
	terminating       bool
	cpu, memory, disk int64
	newVolumeBytes    int64
	owner             string
	ports             []Port
	extended          []Request
	claims            []string
	labels            *Labels
	rules             *Rules
	quotaUsage        quotaUsage
	priority          int32
}

// NewView returns an empty view.
func NewView() *View {
	v := &View{
		byName:     map[string]int32{},
		zones:      newInterner(),
		images:     newInterner(),
		imageIndex: imageIndex{images: map[string]Image{}, version: 1},
		pods:       map[string]placed{},
		owners:     map[string]map[int32]int32{},
		claims:     map[string]Claim{},
		users:      map[string]int32{},
		classes:    map[string]Priority{}, priorities: map[int32]int{}, nominees: map[string]Pod{},
		neighbors: neighbors{epoch: epochs.Add(1), namespaces: map[string]map[string]string{}, byKey: map[string]*group{}, rules: map[ruleKey]*boundRules{}},
	}
	v.Disks = ledger.New(v.noteRoom)
	return v
}

// Generation counts the changes that may make an unschedulable Pod fit or change the reason why it
// does not.
func (v *View) Generation() uint64 { return v.generation }

// Len returns the number of nodes and placed Pods.
func (v *View) Len() (nodes, pods int) {
	for i := range v.nodes {
		if v.nodes[i].known {
			nodes++
		}
	}
	return nodes, len(v.pods)
}

// PutNode adds or replaces a node. Its Pods are kept.
func (v *View) PutNode(n Node) {
	i := v.slotFor(n.Name)
	s := &v.slots[i]
	old := &v.nodes[i]
	// The free amount is capacity minus usage. The capacity of an unknown node is 0.
	s.cpu += n.CPU
	s.memory += n.Memory
	s.disk += n.Disk
	s.pods += n.Pods
	if old.known {
		s.cpu -= old.CPU
		s.memory -= old.Memory
		s.disk -= old.Disk
		s.pods -= old.Pods
	}
	if !old.known || !maps.Equal(old.Labels, n.Labels) {
		v.axes = nil
	}
	v.forgetNode(i)
	old.Node = n
	old.known = true
	v.tally(&n, 1)
	s.perCPU = inverse(n.CPU)
	s.perMemory = inverse(n.Memory)
	s.perPods = inverse(n.Pods)
	s.maxPods = uint16(min(max(n.Pods, 0), 0xffff))
	s.zone = v.zones.get(n.Zone)
	s.load = loadStep(n.Load)
	for _, image := range n.Images {
		old.images = setBit(old.images, v.images.get(image))
	}
	v.generation++
}

// RemoveNode removes a node. Its Pods stay in the view until they are removed.
func (v *View) RemoveNode(name string) {
	i, ok := v.byName[name]
	if !ok || !v.nodes[i].known {
		return
	}
	n := &v.nodes[i]
	s := &v.slots[i]
	s.cpu -= n.CPU
	s.memory -= n.Memory
	s.disk -= n.Disk
	s.pods -= n.Pods
	v.forgetNode(i)
	v.release(i)
	v.axes = nil
	v.generation++
}

// PutPod adds or replaces a Pod. A pending Pod uses no resources, so putting one is the same as
// removing it.
func (v *View) PutPod(p Pod) {
	v.RemovePod(p.Key)
	if p.Node == "" {
		return
	}
	i := v.slotFor(p.Node)
	at := p.Shape.placement(i)
	at.owner = p.Owner
	at.terminating = p.Terminating
	at.labels = p.Labels
	at.quotaUsage = p.quotaUsage()
	if at.rules.affectsOthers() && at.labels != nil {
		v.bind(at.rules, at.labels)
	}
	priority, _ := v.Priority(p.Shape)
	at.priority = priority.Value
	v.countPriority(&at, 1)
	v.pods[p.Key] = at
	v.allocate(at)
	if v.updateGroups(&at, 1) {
		v.generation++
	}
	if !p.Terminating {
		v.countOwned(p.Owner, i, 1)
	}
}

// placement returns the resources that a Pod of the shape uses in a slot.
func (s *Shape) placement(slot int32) placed {
	return placed{slot: slot, cpu: s.CPU, memory: s.Memory, disk: s.Disk, newVolumeBytes: s.newVolumeBytes, ports: s.Ports, extended: s.Extended, claims: s.Claims, rules: s.Rules}
}

// RemovePod removes a Pod and frees its resources.
func (v *View) RemovePod(key string) {
	at, ok := v.pods[key]
	if !ok {
		return
	}
	delete(v.pods, key)
	v.deallocate(at)
	v.countPriority(&at, -1)
	v.updateGroups(&at, -1)
	if !at.terminating {
		v.countOwned(at.owner, at.slot, -1)
	}
	v.release(at.slot)
	v.generation++
}

func (v *View) allocate(at placed) {
	s := &v.slots[at.slot]
	n := &v.nodes[at.slot]
	s.cpu -= at.cpu
	s.memory -= at.memory
	s.disk -= at.disk
	s.pods--
	n.pods++
	n.newVolumeBytes += at.newVolumeBytes
	v.charge(at.quotaUsage, 1)
	v.use(at.claims, 1)
	n.useExtended(at.extended, 1)
	for _, port := range at.ports {
		if n.ports == nil {
			n.ports = map[Port]int32{}
		}
		n.ports[port]++
	}
}

func (v *View) deallocate(at placed) {
	s := &v.slots[at.slot]
	n := &v.nodes[at.slot]
	s.cpu += at.cpu
	s.memory += at.memory
	s.disk += at.disk
	s.pods++
	n.pods--
	n.newVolumeBytes -= at.newVolumeBytes
	v.charge(at.quotaUsage, -1)
	v.use(at.claims, -1)
	n.useExtended(at.extended, -1)
	for _, port := range at.ports {
		n.ports[port]--
		if n.ports[port] == 0 {
			delete(n.ports, port)
		}
	}
}

func (v *View) countOwned(owner string, slot, delta int32) {
	if owner == "" {
		return
	}
	counts := v.owners[owner]
	if counts == nil {
		counts = map[int32]int32{}
		v.owners[owner] = counts
	}

	counts[slot] += delta
	if counts[slot] == 0 {
		delete(counts, slot)
	}
	if len(counts) == 0 {
		delete(v.owners, owner)
	}
}

func (v *View) tally(n *Node, delta int) {
	switch {
	case !n.Ready, n.Cordoned, n.Unfit, n.Leaving:
	case n.Slow:
		v.slow += delta
	default:
		v.healthy += delta
	}
}

// Healthy returns the number of nodes that are ready, healthy and open to new Pods.
func (v *View) Healthy() int { return v.healthy }

func (v *View) slotFor(name string) int32 {
	if i, ok := v.byName[name]; ok {
		return i
	}
	var i int32
	if last := len(v.free) - 1; last >= 0 {
		i = v.free[last]
		v.free = v.free[:last]
	} else {
		i = int32(len(v.slots))
		v.slots = append(v.slots, slot{})
		v.nodes = append(v.nodes, node{})
	}
	v.slots[i] = slot{hash: hash(name)}
	v.nodes[i] = node{Node: Node{Name: name}}
	v.byName[name] = i
	return i
}

// release frees a slot that no node or Pod needs.
func (v *View) release(i int32) {
	if n := &v.nodes[i]; !n.known && n.pods == 0 {
		delete(v.byName, n.Name)
		v.free = append(v.free, i)
		*n = node{}
	}
}

func (v *View) forgetNode(i int32) {
	n := &v.nodes[i]
	if !n.known {
		return
	}
	v.tally(&n.Node, -1)
	v.zones.drop(n.Zone)
	for _, image := range n.Images {
		v.images.drop(image)
	}
	n.Node = Node{Name: n.Name}
	n.known = false
	n.images = nil
	n.layers = nil
	n.layersAt = 0
}

func inverse(n int64) float32 {
	if n <= 0 {
		return 0
	}
	return float32(1 / float64(n))
}

// hash is FNV-1a with a final mix. It is deterministic across nodes and runs, so ties are always
// broken the same way.
func hash(s string) uint32 {
	h := uint32(2166136261)
	for i := range len(s) {
		h = (h ^ uint32(s[i])) * 16777619
	}
	return mix(h)
}

func mix(h uint32) uint32 {
	h ^= h >> 16
	h *= 0x85ebca6b
	h ^= h >> 13
	h *= 0xc2b2ae35
	return h ^ h>>16
}

// SetLoad sets a node's current load, from 0 to 1. A change in load never makes an unschedulable
// Pod fit.
func (v *View) SetLoad(name string, load float64) {
	if i, ok := v.byName[name]; ok {
		v.nodes[i].Load = load
		v.slots[i].load = loadStep(load)
	}
}

// loadStep quantizes a load into eight steps. Differences of less than a step are noise.
func loadStep(load float64) uint8 { return uint8(min(max(load, 0), 1) * 7) }
