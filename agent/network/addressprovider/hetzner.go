package addressprovider

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/hetznercloud/hcloud-go/v2/hcloud"
)

// pollInterval is the interval at which a running action and a locked address are checked.
const pollInterval = 500 * time.Millisecond

type hetzner struct {
	Credentials
	http *http.Client
	api  *hcloud.Client
}

// NewHetzner returns a Provider that assigns Hetzner Cloud's Floating IPs. The URL is optional.
func NewHetzner(c Credentials, dial DialFunc) (Provider, error) {
	c.URL = cmp.Or(c.URL, hcloud.Endpoint)
	client, err := c.client(dial)
	if err != nil {
		return nil, err
	}
	return &hetzner{c, client, hcloud.NewClient(
		hcloud.WithEndpoint(c.URL), hcloud.WithToken(c.Token), hcloud.WithHTTPClient(client), hcloud.WithApplication("skein", ""),
		hcloud.WithRetryOpts(hcloud.RetryOpts{MaxRetries: 0}), // the caller retries, and reports each failure
		hcloud.WithPollOpts(hcloud.PollOpts{BackoffFunc: hcloud.ConstantBackoff(pollInterval)}),
	)}, nil
}

func (h *hetzner) Route(ctx context.Context, req Request) (out Result, _ error) {
	defer h.http.CloseIdleConnections()
	ips, err := h.api.FloatingIP.All(ctx)
	if err != nil {
		return out, h.describe("list Floating IPs", err)
	}
	i := slices.IndexFunc(ips, func(ip *hcloud.FloatingIP) bool { return equalIP(ip.IP, req.Address) })
	if i < 0 {
		out.Elsewhere = true
		return out, fmt.Errorf("the Hetzner project has no Floating IP %s", req.Address)
	}
	servers, err := h.api.Server.All(ctx)
	if err != nil {
		return out, h.describe("list servers", err)
	}
	out.Listed = true
	for _, n := range req.Nodes {
		if findServer(servers, n) == nil {
			out.Unroutable = append(out.Unroutable, n.Name)
		}
	}
	ip := ips[i]
	server := findServer(servers, req.Node)
	if server == nil {
		return out, fmt.Errorf("the Hetzner project has no server that matches node %s", req.Node.Name)
	}

	out.Elsewhere = ip.Server == nil || ip.Server.ID != server.ID
	if out.Elsewhere {
		if err := h.assign(ctx, ip, server); err != nil {
			return out, h.describeAssign(err)
		}
	}
	if ip.Blocked {
		return out, errors.New("the Floating IP is blocked by Hetzner")
	}
	return out, nil
}

// assign assigns an address and waits for the action. It waits for an earlier action first.
func (h *hetzner) assign(ctx context.Context, ip *hcloud.FloatingIP, server *hcloud.Server) error {
	const maxLocked = 20
	for attempt := 1; ; attempt++ {
		action, _, err := h.api.FloatingIP.Assign(ctx, ip, server)
		if err == nil {
			return h.api.Action.WaitFor(ctx, action)
		}
		if attempt == maxLocked || !hcloud.IsError(err, hcloud.ErrorCodeLocked, hcloud.ErrorCodeConflict) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(pollInterval):
		}
	}
}

// describeAssign converts an error of assign.
func (h *hetzner) describeAssign(err error) error {
	described := h.describe("assign the Floating IP", err)
	if hcloud.IsError(err, hcloud.ErrorCodeRateLimitExceeded, hcloud.ErrorCodeUnauthorized, hcloud.ErrorCodeForbidden) {
		return described // the same for every server
	}
	return &RefusedError{described}
}

// describe converts an error of the client. It omits request IDs, so that a lasting failure keeps
// its text.
func (h *hetzner) describe(operation string, err error) error {
	if e, ok := errors.AsType[hcloud.ActionError](err); ok {
		return fmt.Errorf("%s%s", operation, h.quote(e.Message+" ("+e.Code+")"))
	}
	e, ok := errors.AsType[hcloud.Error](err)
	switch {
	case !ok:
		return fmt.Errorf("%s%s", operation, h.quote(withoutURL(err).Error()))
	case e.Code == hcloud.ErrorCodeRateLimitExceeded:
		return &RateLimitError{RetryAfter: 3 * time.Second} // one request per second is refilled, and a move needs three
	case e.Code == hcloud.ErrorCodeUnauthorized:
		return errors.New("the token is invalid or revoked; store a new one in the Secret")
	case e.Code == hcloud.ErrorCodeForbidden:
		return fmt.Errorf("%s: the token needs the permission Read & Write", operation)
	}
	return fmt.Errorf("%s%s", operation, h.quote(e.Message+" ("+string(e.Code)+")"))
}

// findServer returns a node's server, or nil if there is none or the match is ambiguous.
func findServer(servers []*hcloud.Server, n Node) *hcloud.Server {
	public := func(s *hcloud.Server) bool {
		return slices.ContainsFunc(append([]netip.Addr{n.Address}, n.OtherAddresses...), func(a netip.Addr) bool { return equalIP(s.PublicNet.IPv4.IP, a) })
	}
	private := func(s *hcloud.Server) bool {
		return slices.ContainsFunc(s.PrivateNet, func(p hcloud.ServerPrivateNet) bool { return equalIP(p.IP, n.Address) })
	}
	// Several networks of a project can use the same private address.
	rules := []func(*hcloud.Server) bool{public, private, func(s *hcloud.Server) bool { return private(s) && s.Name == n.Name }}
	if n.Server != "" {
		rules = []func(*hcloud.Server) bool{func(s *hcloud.Server) bool { return s.Name == n.Server || strconv.FormatInt(s.ID, 10) == n.Server }}
	}
	for _, matches := range rules {
		if found := slices.DeleteFunc(slices.Clone(servers), func(s *hcloud.Server) bool { return !matches(s) }); len(found) == 1 {
			return found[0]
		}
	}
	return nil
}

func equalIP(ip net.IP, addr netip.Addr) bool { return addr.IsValid() && ip.Equal(addr.AsSlice()) }
