package ports

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skein-dev/skein/runtime/firewall"
)

// A Firewall examines the host's packet filters.
type Firewall interface {
	Detect() (firewall.Host, error)
	// Closed returns the ports that, judging by the rules, are closed to other hosts even though
	// Pods can reach them.
	Closed(ports ...uint16) ([]uint16, error)
	// Reaches reports whether a connection from the Pod network gets through the filters. It
	// returns an error if the result is inconclusive.
	Reaches(ctx context.Context, to netip.AddrPort) (bool, error)
}

const (
	firewallInterval = 15 * time.Second
	// firewallRecheck is the delay before the first check, and before the check that follows a
	// failed one.
	firewallRecheck = 2 * time.Second
	connectTimeout  = 1500 * time.Millisecond
)

// A blockage is the result of a firewall check.
type blockage struct {
	listeners []Listener // what was checked
	text      string     // empty if nothing is blocked
}

// watchFirewall checks the planned listeners periodically. It reports a blocked port only after two
// consecutive checks agree, because a single probe may be lost for other reasons.
func (p *Planner) watchFirewall(ctx context.Context, results chan<- blockage) {
	if p.cfg.Firewall == nil {
		return
	}
	previous := ""
	wait := firewallRecheck
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		}
		plan := p.Plan()
		if plan == nil {
			continue
		}
		text, err := p.checkFirewall(ctx, plan)
		if err != nil && ctx.Err() == nil {
			p.cfg.Logger.Debug("failed to check the host firewall", "err", err)
		}
		if text == "" || text == previous {
			select {
			case results <- blockage{plan.Listeners, text}:
			case <-ctx.Done():
			}
		}

		previous = text
		wait = firewallInterval
		if text != "" {
			wait = firewallRecheck
		}
	}
}

// checkFirewall describes the ports that the firewall blocks and the commands that allow them.
func (p *Planner) checkFirewall(ctx context.Context, plan *Plan) (string, error) {
	host, err := p.cfg.Firewall.Detect()
	if len(host.Input) == 0 || plan.Excluded {
		return "", err
	}
	target := p.cfg.Address
	if plan.Address.IsValid() {
		target = plan.Address
	}
	var public []string
	var local []uint16 // listener ports, which are what the firewall sees
	for _, l := range plan.Listeners {
		if !l.Addr.Addr().Is4() {
			continue
		}
		blocked, err := p.blocks(ctx, host, netip.AddrPortFrom(cmp.Or(l.Public, target), l.Port), l.Addr.Port())
		if err != nil {
			return "", err
		}
		if blocked {
			public = append(public, strconv.Itoa(int(l.Port)))
			local = append(local, l.Addr.Port())
		}
	}
	if len(local) == 0 {
		return "", nil
	}
	fix := host.AllowTCP(local...)
	var managers []string
	for _, m := range fix.Managers {
		managers = append(managers, string(m))
	}
	ports := "port "
	if len(public) > 1 {
		ports = "ports "
	}
	where := p.cfg.Node
	if fix.Volatile {
		where += ", and add to the rules that it loads at boot"
	}
	return fmt.Sprintf("the host firewall (%s) blocks the router's %s; run as root on %s: %s",
		strings.Join(managers, ", "), ports+strings.Join(public, " and "), where, strings.Join(fix.Commands, " && ")), nil
}

func (p *Planner) blocks(ctx context.Context, host firewall.Host, to netip.AddrPort, local uint16) (bool, error) {
	if slices.Contains(host.Input, firewall.Filter{Manager: firewall.Firewalld}) {
		if closed, err := p.cfg.Firewall.Closed(local); err != nil || len(closed) > 0 {
			return err == nil, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	reached, err := p.cfg.Firewall.Reaches(ctx, to)
	return err == nil && !reached, err
}
