package lab

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
)

// Limits for an MTU or a black hole's threshold, as IP packet sizes in bytes.
const (
	minMTU     = 576
	defaultMTU = 1500
)

// defaultGSOSegments is the kernel's GSO_MAX_SEGS.
const defaultGSOSegments = 65535

// An Environment describes how a node's host and network differ from a plain LAN.
type Environment struct {
	// Filter makes the switch drop IP packets on the node's port unless they are from or to the
	// node's own address, as a cloud subnet does.
	Filter    bool      `json:"filter,omitempty"`
	Firewalls Firewalls `json:"firewalls,omitzero"`
	// MTU is the MTU of the node's interface; 0 means defaultMTU.
	MTU       int       `json:"mtu,omitempty"`
	BlackHole BlackHole `json:"blackHole,omitzero"`
}

// A BlackHole makes the switch drop large packets from and to a node, without an ICMP error.
type BlackHole struct {
	// Above is the size of the largest IP packet that passes; 0 means no limit.
	Above int `json:"above,omitempty"`
	// Agents applies the limit to the agents' TCP connections too. If it is false, those
	// connections work as they would behind a router that clamps the MSS, so the cluster stays
	// available and can report the problem.
	Agents bool `json:"agents,omitempty"`
}

// parseMTU parses a packet size, or "off", for which it returns 0.
func parseMTU(text string) (int, error) {
	if text == "off" {
		return 0, nil
	}
	size, err := strconv.Atoi(text)
	if err != nil || size < minMTU || size > defaultMTU {
		return 0, usageError("for example 1400", "invalid packet size %q: must be %d to %d, or off", text, minMTU, defaultMTU)
	}
	return size, nil
}

// describe returns the entries for the LINK column of "lab status".
func (e Environment) describe() []string {
	var out []string
	if e.Filter {
		out = append(out, "filters addresses")
	}
	if e.Firewalls != (Firewalls{}) {
		out = append(out, "firewall "+e.Firewalls.String())
	}
	if e.MTU > 0 {
		out = append(out, fmt.Sprintf("MTU %d", e.MTU))
	}
	if e.BlackHole.Above > 0 {
		text := fmt.Sprintf("drops packets above %d bytes", e.BlackHole.Above)
		if e.BlackHole.Agents {
			text += " (agents too)"
		}
		out = append(out, text)
	}
	return out
}

// SetEnvironment applies edit to the environment of the named nodes, or of all nodes if names is
// empty. Heal restores the environment that Up set.
func (l *Lab) SetEnvironment(ctx context.Context, names []string, edit func(*Environment)) error {
	for _, name := range names {
		if _, err := l.node(name); err != nil {
			return err
		}
	}
	for _, n := range l.Nodes {
		if len(names) > 0 && !slices.Contains(names, n.Name) {
			continue
		}
		env := n.Env
		edit(&env)
		if err := l.setHost(ctx, n, env); err != nil {
			return errors.Join(err, l.apply()) // record the nodes that did change
		}
	}
	return l.apply()
}

// setHost records env and applies the settings that take effect inside the node. The caller must
// call apply for the settings that take effect in the switch.
func (l *Lab) setHost(ctx context.Context, n *node, env Environment) error {
	if env.Firewalls != n.Env.Firewalls {
		if err := env.Firewalls.checkPrograms(); err != nil {
			return err
		}
		if err := l.loadFirewalls(ctx, n, env.Firewalls); err != nil {
			return err
		}
		n.Env.Firewalls = env.Firewalls
	}
	if env.MTU != n.Env.MTU {
		mtu := env.MTU
		if mtu == 0 {
			mtu = defaultMTU
		}
		err := l.withUplink(n, func(h *netlink.Handle, link netlink.Link) error { return h.LinkSetMTU(link, mtu) })
		if err != nil {
			return fmt.Errorf("set MTU of node %s: %w", n.Name, err)
		}
	}
	n.Env = env
	return nil
}

// setOffload turns segmentation offload off on all nodes while there is a black hole. With offload,
// a veth pair passes many TCP segments as one large packet, so the switch cannot see the size of
// each segment.
func (l *Lab) setOffload() error {
	off := slices.ContainsFunc(l.Nodes, func(n *node) bool { return n.Env.BlackHole.Above > 0 })
	segments := defaultGSOSegments
	if off {
		segments = 1
	}
	for _, n := range l.Nodes {
		if n.NoOffload == off {
			continue
		}
		err := l.withUplink(n, func(h *netlink.Handle, link netlink.Link) error { return h.LinkSetGSOMaxSegs(link, segments) })
		if err != nil {
			return fmt.Errorf("set segmentation offload of node %s: %w", n.Name, err)
		}
		n.NoOffload = off
	}
	return nil
}

func (l *Lab) withUplink(n *node, do func(*netlink.Handle, netlink.Link) error) error {
	return withNetlink(l.namespace(n), func(h *netlink.Handle, _ netns.NsHandle) error {
		link, err := h.LinkByName(uplink)
		if err != nil {
			return err
		}
		return do(h, link)
	})
}
