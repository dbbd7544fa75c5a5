package bootstrap

import (
	"fmt"
	"net/netip"
	"net/url"
	"strings"

	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/runtime/overlay"
)

// The names of the ranges in a cluster's settings. They are absent if both ranges are the default.
const (
	settingPods     = "pod-cidr"
	settingServices = "service-cidr"
)

// RangesOf returns the address ranges in a cluster's settings.
func RangesOf(settings url.Values) (networking.Ranges, error) {
	var pods, services netip.Prefix
	for name, p := range map[string]*netip.Prefix{settingPods: &pods, settingServices: &services} {
		if err := p.UnmarshalText([]byte(settings.Get(name))); err != nil {
			return networking.Ranges{}, fmt.Errorf("read the cluster's %s: %w", name, err)
		}
	}
	return networking.NewRanges(pods, services)
}

func settingsFor(r networking.Ranges) url.Values {
	if r == (networking.Ranges{}) {
		return nil
	}
	return url.Values{settingPods: {r.Pods().String()}, settingServices: {r.Services().String()}}
}

// newRanges returns the ranges of the cluster that e would create.
func (e *Enrollment) newRanges() (networking.Ranges, error) {
	r, err := networking.NewRanges(e.PodCIDR, e.ServiceCIDR)
	if err != nil {
		return r, &UsageError{Text: err.Error(), Hint: "set both --pod-cidr and --service-cidr, to separate ranges"}
	}
	if err := networking.CheckAddresses(e.Pool, r); len(e.Pool) > 0 && err != nil {
		return r, &UsageError{Text: "--addresses: " + err.Error(), Hint: "use a form such as 192.0.2.7, 192.0.2.50-59 or 192.0.2.64/28"}
	}
	return r, nil
}

// checkNewRanges is like newRanges, but also checks the ranges against this host.
func (e *Enrollment) checkNewRanges() (networking.Ranges, error) {
	r, err := e.newRanges()
	if err != nil {
		return r, err
	}
	const hint = "choose ranges that your network does not use, such as --pod-cidr 172.24.0.0/14 --service-cidr 172.28.0.0/16"
	if err := e.checkAdvertise(r, hint); err != nil {
		return r, err
	}
	return r, e.checkOverlaps(r, hint)
}

// checkMember checks the flags and the node's address against the settings of an existing cluster.
func (e *Enrollment) checkMember(settings url.Values) (networking.Ranges, error) {
	r, err := RangesOf(settings)
	if err != nil {
		return r, err
	}
	for _, flag := range []struct {
		name          string
		given, actual netip.Prefix
	}{{settingPods, e.PodCIDR, r.Pods()}, {settingServices, e.ServiceCIDR, r.Services()}} {
		if flag.given.IsValid() && flag.given != flag.actual {
			return r, &UsageError{
				Text: fmt.Sprintf("--%s is %s, but the cluster was created with %s", flag.name, flag.given, flag.actual),
				Hint: "remove the setting; to change a range, restore a backup into a new cluster",
			}
		}
	}
	return r, e.checkAdvertise(r, "change the host's address, or select a different one with --advertise")
}

// checkJoin returns an error if this host must not join a cluster with these settings. Overlaps are
// refused only here: a node that is already a member must start, and reports them instead.
func (e *Enrollment) checkJoin(settings url.Values) error {
	r, err := e.checkMember(settings)
	if err != nil {
		return err
	}
	return e.checkOverlaps(r, "renumber that network, because a cluster's ranges cannot be changed")
}

func (e *Enrollment) checkAdvertise(r networking.Ranges, hint string) error {
	for kind, reserved := range map[string]netip.Prefix{"Pods": r.Pods(), "Services": r.Services()} {
		if addr := e.Advertise.Addr(); reserved.Contains(addr) {
			return &UsageError{Text: fmt.Sprintf("this node's address %s is in the range reserved for %s (%s)", addr, kind, reserved), Hint: hint}
		}
	}
	return nil
}

func (e *Enrollment) checkOverlaps(r networking.Ranges, hint string) error {
	if e.Overlaps == nil {
		return nil
	}
	found, err := e.Overlaps(r)
	if err != nil {
		return fmt.Errorf("check for overlapping addresses: %w", err)
	}
	if len(found) == 0 {
		return nil
	}
	return &UsageError{Text: strings.Join(found, "; "), Hint: hint + "; if the overlap is harmless, add --allow-cidr-overlap"}
}

// A Site is what a host knows about the networks around it.
type Site struct {
	Networks    []overlay.HostNetwork
	Nameservers []netip.Addr
	// RoutesPods is set if the site routes the Pod range, as it must with --pod-network direct.
	RoutesPods bool
}

// maxOverlaps limits the overlaps that are described, because a host may have many routes.
const maxOverlaps = 3

// Overlaps describes the parts of the site that overlap the ranges.
func (s Site) Overlaps(r networking.Ranges) []string {
	var out []string
	for _, reserved := range []struct {
		name   string
		prefix netip.Prefix
		routed bool
	}{{"Pod", r.Pods(), s.RoutesPods}, {"Service", r.Services(), false}} {
		for _, n := range s.Networks {
			if n.Overlaps(reserved.prefix) && !(reserved.routed && n.Kind == overlay.Route) {
				out = append(out, fmt.Sprintf("%s overlaps the %s range %s", n, reserved.name, reserved.prefix))
			}
		}
		for _, addr := range s.Nameservers {
			if reserved.prefix.Contains(addr) {
				out = append(out, fmt.Sprintf("the name server %s is in the %s range %s", addr, reserved.name, reserved.prefix))
			}
		}
	}
	if len(out) > maxOverlaps {
		out = append(out[:maxOverlaps], "there are more overlaps")
	}
	return out
}
