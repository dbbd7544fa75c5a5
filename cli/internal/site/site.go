// Package site waits until the hosts of an Ingress are served, and explains why a URL does or does
// not work. The cluster checks its own configuration. This package adds DNS and connection checks
// from the user's computer.
package site

import (
	"context"
	"fmt"
	"net/netip"
	"strings"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// The results of a check, from best to worst.
const (
	ok      = skeinv1.SiteCheck_RESULT_OK
	warning = skeinv1.SiteCheck_RESULT_WARNING
	pending = skeinv1.SiteCheck_RESULT_PENDING
	problem = skeinv1.SiteCheck_RESULT_PROBLEM
)

// checkSites calls CheckSites. In a lab, it replaces the routers' addresses with the loopback
// address, because the host can reach the lab's nodes only through that address.
func checkSites(ctx context.Context, s *cmdutil.Session, req *skeinv1.CheckSitesRequest) (*skeinv1.CheckSitesResponse, error) {
	resp, err := s.Cluster.CheckSites(ctx, req)
	if err == nil && s.InLab() && len(resp.GetAddresses()) > 0 {
		resp.Addresses = []string{"127.0.0.1"}
		for _, report := range resp.GetSites() {
			report.PublicAddresses = nil
		}
	}
	return resp, err
}

func newCheck(about string, result skeinv1.SiteCheck_Result, format string, args ...any) *skeinv1.SiteCheck {
	return &skeinv1.SiteCheck{About: about, Result: result, Summary: fmt.Sprintf(format, args...)}
}

// worst returns the first check with the worst result, or nil if there are none.
func worst(checks []*skeinv1.SiteCheck) (found *skeinv1.SiteCheck) {
	for _, check := range checks {
		if check.GetResult() > found.GetResult() {
			found = check
		}
	}
	return found
}

// isName reports whether a report's host is a name that can be resolved.
func isName(host string) bool {
	_, err := netip.ParseAddr(host)
	return err != nil && host != "" && !strings.HasPrefix(host, "*")
}

func parseAddrs(texts []string) []netip.Addr {
	var out []netip.Addr
	for _, text := range texts {
		if addr, err := netip.ParseAddr(text); err == nil {
			out = append(out, addr.Unmap())
		}
	}
	return out
}

// maxListed is the number of addresses that a message lists.
const maxListed = 5

func formatAddrs(addrs []netip.Addr) string {
	var texts []string
	for _, addr := range addrs[:min(len(addrs), maxListed)] {
		texts = append(texts, addr.String())
	}
	if more := len(addrs) - maxListed; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(texts, ", "), more)
	}
	return strings.Join(texts, ", ")
}
