package lease

import (
	"net/netip"
	"time"
)

// Addresses that move between nodes have leases of their own, which are short: a node that has
// lost its power is to be replaced within a second. The node asks often, its kernel answers nobody
// at an address whose lease was not renewed, and the leader waits longer than that takes.
const (
	AddressRenew = 150 * time.Millisecond // between two requests
	// AddressAnswer is how late an answer may be: the kernel counts from when it is told.
	AddressAnswer = 230 * time.Millisecond
	// AddressEnd is after the request: by then the kernel does not answer at the address.
	AddressEnd = 800 * time.Millisecond
	// AddressWait is after the answer: another may have the address.
	AddressWait = 850 * time.Millisecond
	// AddressWaitBefore is that where a node may run a build from before format 10, whose kernel
	// answers for as long as the machine has the address.
	AddressWaitBefore = 1750 * time.Millisecond
)

// A Claim is a request of a node for an address, which the log says is its.
type Claim struct {
	Addr netip.Addr
	// Generation increases whenever the log gives the address to a node. It never restarts.
	Generation uint64
	// Held is the generation of the node's last lease, 0 if it had none. Who asks for an address
	// may let it have run out; who lets an address go has it.
	Held uint64
	// Conflict is the MAC address of another host that answered the node's last probe, or empty.
	Conflict string
}

// An AddressTable is what a leader knows of the leases of addresses in one term.
type AddressTable struct {
	Wait    time.Duration // after an answer, until another may have the address
	began   time.Time
	granted map[netip.Addr]addressLease
}

type addressLease struct {
	generation uint64
	free       time.Time // another may have the address
}

// NewAddressTable returns that of a term which begins now, after its barrier.
func NewAddressTable(now time.Time) *AddressTable {
	return &AddressTable{Wait: AddressWait, began: now, granted: map[netip.Addr]addressLease{}}
}

// Ask answers whether a node has an address from now on. The caller has looked into the log,
// which gives the node the address with that generation, and a quorum has confirmed this leader
// after the request came.
func (t *AddressTable) Ask(now time.Time, c Claim) bool {
	last, known := t.granted[c.Addr]
	if !known {
		last = addressLease{free: t.began.Add(t.Wait)}
		if c.Held == c.Generation { // an earlier leader has granted it, and nobody else had it since
			last.generation = c.Generation
		}
	}
	if last.generation != c.Generation && now.Before(last.free) {
		return false
	}
	t.granted[c.Addr] = addressLease{generation: c.Generation, free: now.Add(t.Wait)}
	return true
}

// Release hears that the node which had an address with a generation has taken it away, and
// will not have it again by that generation. The next one need not wait.
func (t *AddressTable) Release(now time.Time, c Claim) {
	if last, known := t.granted[c.Addr]; c.Held > 0 && (known && last.generation == c.Held || !known && c.Held+1 == c.Generation) {
		t.granted[c.Addr] = addressLease{generation: c.Held, free: now}
	}
}

// Free tells whether the lease of an address has run out, so that its node does not answer.
func (t *AddressTable) Free(now time.Time, addr netip.Addr) bool {
	last, known := t.granted[addr]
	if !known {
		last.free = t.began.Add(t.Wait)
	}
	return !now.Before(last.free)
}

// An AddressHolder is what a node knows of its leases of addresses. Its times are those of one
// boot.
type AddressHolder struct {
	held  map[netip.Addr]addressHeld
	since map[netip.Addr]uint64 // the least generation of which a grant still counts
}

type addressHeld struct {
	generation uint64
	end        time.Duration // by then the kernel has taken it away
}

// NewAddressHolder returns one that holds nothing.
func NewAddressHolder() *AddressHolder {
	return &AddressHolder{held: map[netip.Addr]addressHeld{}, since: map[netip.Addr]uint64{}}
}

// Granted takes the answer to a request that was sent then. It tells whether the address may be
// kept for another while: an answer that comes too late is none, nor is one of a generation that
// is over.
func (h *AddressHolder) Granted(now, sent time.Duration, c Claim) bool {
	if now > sent+AddressAnswer || c.Generation < h.since[c.Addr] {
		return false
	}
	h.held[c.Addr] = addressHeld{generation: c.Generation, end: sent + AddressEnd}
	return true
}

// Held is the generation of the lease that the node has of an address, 0 if it has none.
func (h *AddressHolder) Held(now time.Duration, addr netip.Addr) uint64 {
	if one := h.held[addr]; now < one.end {
		return one.generation
	}
	return 0
}

// Had is the generation of the last lease that the node had of an address, which may have run out.
func (h *AddressHolder) Had(addr netip.Addr) uint64 { return h.held[addr].generation }

// Drop forgets the lease of an address that was taken away, as the log gives it to another by a
// generation.
func (h *AddressHolder) Drop(addr netip.Addr, generation uint64) {
	delete(h.held, addr)
	h.since[addr] = generation
}
