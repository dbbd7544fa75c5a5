package lab

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// renumberOffset is the distance between a node's two addresses. It is therefore also the largest
// number of nodes that can be renumbered.
const renumberOffset = 100

// Renumber power cycles all nodes at once and gives each a different address, as can happen after a
// power outage in a DHCP network. Each node is restarted with the new address of only one peer, as
// an operator would do it.
func (l *Lab) Renumber(ctx context.Context) error {
	if len(l.Nodes) < 2 || len(l.Nodes) > renumberOffset {
		return usageError("", "lab %q has %d nodes; renumbering needs 2 to %d", l.Name, len(l.Nodes), renumberOffset)
	}
	for _, n := range l.Nodes {
		if n.Killed {
			continue
		}
		if err := l.Kill(ctx, n.Name); err != nil {
			return err
		}
	}
	for _, n := range l.Nodes {
		if !poll(ctx, killTimeout, func() bool { return l.shimExited(n) }) {
			return hintError("", "the shim of node %s did not exit", n.Name)
		}
		if err := l.removeAddress(n); err != nil {
			return err
		}
		n.Moved = !n.Moved
		if err := l.plug(n); err != nil {
			return err
		}
		n.Killed = false
	}
	if err := l.apply(); err != nil {
		return err
	}
	var g errgroup.Group
	for i, n := range l.Nodes {
		if !n.Joined || l.removed(n) {
			continue // not a member; "lab up" will join it
		}
		peer := l.Nodes[0]
		if i == 0 {
			peer = l.Nodes[1]
		}
		w, err := l.start(n, "--join", l.advertise(peer))
		if err != nil {
			return errors.Join(err, g.Wait())
		}
		g.Go(func() error { return l.awaitAPI(ctx, w) })
	}
	return g.Wait()
}

// shimExited reports whether the lock of n's shim is free. Checking the process is not enough: a
// killed multithreaded process looks dead shortly before its last thread releases the lock.
func (l *Lab) shimExited(n *node) bool {
	f, err := os.Open(filepath.Join(l.shimDir(n), "lock"))
	if err != nil {
		return true // the shim never ran
	}
	defer f.Close()
	return unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) == nil
}

// removeAddress removes n's address from its interface.
func (l *Lab) removeAddress(n *node) error {
	err := withNetlink(l.namespace(n), func(h *netlink.Handle, _ netns.NsHandle) error {
		link, err := h.LinkByName(uplink)
		if err != nil {
			return err
		}
		err = h.AddrDel(link, &netlink.Addr{IPNet: &net.IPNet{IP: n.addr().AsSlice(), Mask: mask()}})
		if errors.Is(err, unix.EADDRNOTAVAIL) {
			return nil
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("remove address of node %s: %w", n.Name, err)
	}
	return nil
}
