// Package podip allocates IP addresses to a node's Pods.
package podip

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/skein-dev/skein/runtime/container"
)

// reuseDelay is how long a released address stays unassigned, so that clients of the old Pod do not
// reach a different Pod.
const reuseDelay = time.Minute

// Pool allocates addresses from this node's blocks. The blocks belong to this node alone, so no
// coordination is needed. Existing allocations are restored from the node's sandboxes.
type Pool struct {
	now func() time.Time

	mu         sync.Mutex
	blocks     []netip.Prefix
	restored   bool // existing allocations have been restored
	byPod      map[string]netip.Addr
	byAddr     map[netip.Addr]string
	reusableAt map[netip.Addr]time.Time // when each released address may be reused
	last       netip.Addr               // last allocated address; the search continues after it
}

// New returns an empty Pool.
func New() *Pool {
	return &Pool{now: time.Now, byPod: map[string]netip.Addr{}, byAddr: map[netip.Addr]string{}, reusableAt: map[netip.Addr]time.Time{}}
}

// ErrNoBlock is returned if the node has no address block yet.
var ErrNoBlock = errors.New("the leader has not assigned a Pod address range to this node yet")

// Restore records the addresses of the sandboxes that an earlier agent created. Only the first call
// has an effect.
func (p *Pool) Restore(list []container.Sandbox) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.restored {
		return
	}
	p.restored = true
	for _, s := range list {
		if s.Address.IsValid() {
			p.byPod[s.Pod] = s.Address
			p.byAddr[s.Address] = s.Pod
			if p.last.Less(s.Address) {
				p.last = s.Address
			}
		}
	}
}

// SetBlocks sets the node's address blocks. If a block is removed, the Pods that have an address
// from it keep their address.
func (p *Pool) SetBlocks(blocks []netip.Prefix) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.blocks = blocks
}

// Allocate returns a Pod's address, allocating one if necessary. The address does not change until
// it is released.
func (p *Pool) Allocate(pod string) (netip.Addr, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if addr, ok := p.byPod[pod]; ok {
		return addr, nil
	}
	if !p.restored || len(p.blocks) == 0 {
		return netip.Addr{}, ErrNoBlock
	}
	now := p.now()
	for addr, until := range p.reusableAt {
		if !now.Before(until) {
			delete(p.reusableAt, addr)
		}
	}
	addr, ok := p.nextFree()
	if !ok {
		return netip.Addr{}, fmt.Errorf("no free address in %s: %d are in use and %d were released less than a minute ago", formatBlocks(p.blocks), len(p.byAddr), len(p.reusableAt))
	}
	p.byPod[pod] = addr
	p.byAddr[addr] = pod
	p.last = addr
	return addr, nil
}

// nextFree returns the next unused address. The caller must hold mu.
func (p *Pool) nextFree() (netip.Addr, bool) {
	start := 0
	for i, b := range p.blocks {
		if b.Contains(p.last) {
			start = i
		}
	}
	for i := range len(p.blocks) + 1 { // the first block is scanned twice: after last, then before it
		b := p.blocks[(start+i)%len(p.blocks)]
		addr := b.Addr().Next() // the first address belongs to the node
		if i == 0 && b.Contains(p.last) {
			addr = p.last.Next()
		}
		for ; b.Contains(addr) && b.Contains(addr.Next()); addr = addr.Next() { // skip the last address, traditionally the broadcast address
			if _, used := p.byAddr[addr]; used {
				continue
			}
			if _, recent := p.reusableAt[addr]; !recent {
				return addr, true
			}
		}
	}
	return netip.Addr{}, false
}

// Lookup returns a Pod's address, or the zero address if it has none.
func (p *Pool) Lookup(pod string) netip.Addr {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.byPod[pod]
}

// Release frees a Pod's address. It is called after the Pod has been cleaned up.
func (p *Pool) Release(pod string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if addr, ok := p.byPod[pod]; ok {
		delete(p.byPod, pod)
		delete(p.byAddr, addr)
		p.reusableAt[addr] = p.now().Add(reuseDelay)
	}
}

func formatBlocks(blocks []netip.Prefix) string {
	var out []string
	for _, b := range blocks {
		out = append(out, b.String())
	}
	return strings.Join(out, ", ")
}
