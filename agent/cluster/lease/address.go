package lease

import (
	"net/netip"
	"time"
)

// Timing of the leases on floating addresses. These leases are shorter than Pod leases, so that
// another node can take over within a second when the holder loses power. The holder renews its
// lease frequently. If a lease is not renewed, the holder's kernel stops answering at the address
// after AddressExpiry. The leader waits for the longer AddressWait before it grants the address to
// another node.
const (
	AddressRenew = 150 * time.Millisecond // interval between requests
	// AddressMaxDelay is the maximum time from a request until its response; later responses are
	// ignored. The limit is needed because the kernel's timer starts only when the response is
	// applied.
	AddressMaxDelay = 230 * time.Millisecond
	// AddressExpiry is the time from a request until the kernel has stopped answering at the
	// address.
	AddressExpiry = 800 * time.Millisecond
	// AddressWait is the time from a grant until another node may take the address.
	AddressWait = 850 * time.Millisecond
)

// A Claim is a node's request for a lease on an address that the Raft log assigns to the node.
type Claim struct {
	Addr netip.Addr
	// Generation increases whenever the address is assigned to a node. It is never reset.
	Generation uint64
	// Held is the generation of the node's last lease, or 0 if it had none. When the Claim is
	// passed to Grant, that lease may have expired. When it is passed to Release, the lease is
	// still valid.
	Held uint64
	// Conflict is the MAC address of another host that answered the node's last probe, or empty.
	Conflict string
}

// An AddressTable is the leader's record of address leases during one term.
type AddressTable struct {
	start   time.Time
	granted map[netip.Addr]addressLease
}

type addressLease struct {
	generation uint64
	freeAt     time.Time // when another node may take the address
}

// NewAddressTable returns the table for a term that starts at now. Call it after the Raft barrier.
func NewAddressTable(now time.Time) *AddressTable {
	return &AddressTable{start: now, granted: map[netip.Addr]addressLease{}}
}

// Grant grants or renews a lease if possible, and reports whether it did. The caller must have
// checked that the Raft log assigns the address to the node at that generation, and a quorum must
// have confirmed this leader after the request arrived.
func (t *AddressTable) Grant(now time.Time, c Claim) bool {
	last, known := t.granted[c.Addr]
	if !known {
		last = addressLease{freeAt: t.start.Add(AddressWait)}
		if c.Held == c.Generation { // granted by an earlier leader and not reassigned since
			last.generation = c.Generation
		}
	}
	if last.generation != c.Generation && now.Before(last.freeAt) {
		return false
	}
	t.granted[c.Addr] = addressLease{generation: c.Generation, freeAt: now.Add(AddressWait)}
	return true
}

// Release records that a node has removed the address and will not use it again under the
// generation it held. The next holder does not need to wait.
func (t *AddressTable) Release(now time.Time, c Claim) {
	if last, known := t.granted[c.Addr]; c.Held > 0 && (known && last.generation == c.Held || !known && c.Held+1 == c.Generation) {
		t.granted[c.Addr] = addressLease{generation: c.Held, freeAt: now}
	}
}

// Free reports whether an address's lease has expired. If so, the previous holder no longer answers
// at the address.
func (t *AddressTable) Free(now time.Time, addr netip.Addr) bool {
	last, known := t.granted[addr]
	if !known {
		last.freeAt = t.start.Add(AddressWait)
	}
	return !now.Before(last.freeAt)
}

// An AddressHolder is a node's record of its address leases. Times are relative to boot.
type AddressHolder struct {
	held          map[netip.Addr]heldAddress
	minGeneration map[netip.Addr]uint64 // lowest generation whose grants are still valid
}

type heldAddress struct {
	generation uint64
	expiry     time.Duration // the kernel has dropped the address by then
}

// NewAddressHolder returns an AddressHolder with no leases.
func NewAddressHolder() *AddressHolder {
	return &AddressHolder{held: map[netip.Addr]heldAddress{}, minGeneration: map[netip.Addr]uint64{}}
}

// Granted records the response to a request made at time sent, and reports whether the lease was
// extended. It ignores late responses and those for a superseded generation.
func (h *AddressHolder) Granted(now, sent time.Duration, c Claim) bool {
	if now > sent+AddressMaxDelay || c.Generation < h.minGeneration[c.Addr] {
		return false
	}
	h.held[c.Addr] = heldAddress{generation: c.Generation, expiry: sent + AddressExpiry}
	return true
}

// Held returns the generation of the node's current lease on addr, or 0 if it has none.
func (h *AddressHolder) Held(now time.Duration, addr netip.Addr) uint64 {
	if l := h.held[addr]; now < l.expiry {
		return l.generation
	}
	return 0
}

// LastHeld returns the generation of the node's last lease on addr, even if it has expired.
func (h *AddressHolder) LastHeld(addr netip.Addr) uint64 { return h.held[addr].generation }

// Drop forgets the lease on an address that was reassigned to another node at the given generation.
func (h *AddressHolder) Drop(addr netip.Addr, generation uint64) {
	delete(h.held, addr)
	h.minGeneration[addr] = generation
}
