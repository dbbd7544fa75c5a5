package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"path/filepath"
	"slices"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/internal/protocol/hostinfo"
	"github.com/skein-dev/skein/runtime/overlay"
	"github.com/skein-dev/skein/runtime/preflight"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
)

func inspectCommand() *cli.Command {
	return &cli.Command{
		Name: "inspect", Hidden: true,
		Usage: `describe this host as JSON, without changing it; used by "skein cluster"`,
		Flags: append(runFlags(), &cli.BoolFlag{Name: "running", Usage: "an agent is running, so its ports are in use"}),
		Action: func(c *cli.Context) error {
			report, err := inspect(c)
			if err != nil {
				return err
			}
			return json.NewEncoder(c.App.Writer).Encode(report)
		},
	}
}

func inspect(c *cli.Context) (*hostinfo.Report, error) {
	if err := c.Set("token-file", ""); err != nil { // the file need not exist yet
		return nil, err
	}
	cfg, err := config(c)
	if err != nil {
		return nil, err
	}
	r := &hostinfo.Report{
		Name: cfg.Name, Advertise: cfg.Advertise, Listen: cfg.Listen, Join: cfg.Join, Init: cfg.Init, EncryptPods: cfg.EncryptPods,
		PodNetwork: cfg.PodNetwork, DataDir: cfg.DataDir, Socket: cfg.Socket,
		Firewall: &hostinfo.Firewall{Managed: cfg.ManageFirewall, LocalAPI: cfg.LocalAPI},
	}
	if err := inspectMembership(r, cfg); err != nil {
		return nil, err
	}
	if r.Addresses, err = hostAddresses(); err != nil {
		return nil, err
	}
	if r.FreeBytes, err = freeBytes(cfg.DataDir); err != nil {
		return nil, err
	}

	// The checks for a cluster's first node need no token, and include the address ranges. The
	// caller chooses a name if the host name is invalid.
	cfg.Init = true
	cfg.Join = nil
	if cfg.Name == "" {
		cfg.Name = "node"
	}
	for _, err := range []error{bootstrap.NewDataMounts(cfg.DataDir).Check(), agent.Check(cfg)} {
		if usage, ok := errors.AsType[*agent.UsageError](err); ok {
			r.Problems = append(r.Problems, hostinfo.Finding{Problem: usage.Text, Fix: usage.Hint})
		} else if err != nil {
			r.Problems = append(r.Problems, hostinfo.Finding{Problem: err.Error()})
		}
	}
	host := preflight.Config{DataDir: cfg.DataDir, VXLAN: cfg.PodNetwork != "direct" && !cfg.EncryptPods}
	r.Problems = append(r.Problems, findings(preflight.Required(host))...)
	if !c.Bool("running") {
		r.Problems = append(r.Problems, findings(preflight.Listen(cfg.Listen))...)
	}
	if err := blockdev.Supported(); err != nil {
		r.MirrorProblem = err.Error()
	}
	if r.Member == nil {
		r.Warnings = findings(preflight.Optional(host))
		checkRouterPorts(r)
		r.WireGuardProblems = findings(slices.Concat(preflight.WireGuard(), preflight.TunnelPort(overlay.WireGuardLink, object.WireGuardPort)))
		r.VXLANWarnings = findings(preflight.TunnelPort(overlay.VXLANLink, object.TunnelPort))
	}
	return r, nil
}

// inspectMembership sets the report's Member and Ranges.
func inspectMembership(r *hostinfo.Report, cfg agent.Config) error {
	var ranges networking.Ranges
	id, err := identity.Load(bootstrap.IdentityDir(cfg.DataDir))
	switch {
	case err == nil:
		r.Member = &hostinfo.Member{Name: id.Name(), Key: identity.Fingerprint(id.Public()), CA: id.CA(), Removed: bootstrap.Removed(cfg.DataDir)}
		ranges, err = bootstrap.RangesOf(id.Settings())
	case errors.Is(err, fs.ErrNotExist):
		ranges, err = networking.NewRanges(cfg.PodCIDR, cfg.ServiceCIDR)
	}
	r.Ranges = hostinfo.Ranges{Pods: ranges.Pods(), Services: ranges.Services()}
	return err
}

// hostAddresses returns the host's IPv4 addresses, except those of skein and of local container
// bridges.
func hostAddresses() ([]netip.Addr, error) {
	networks, err := overlay.HostNetworks()
	if err != nil {
		return nil, err
	}
	bridges, err := overlay.ContainerBridges(networks)

	var addrs []netip.Addr
	for _, n := range networks {
		local := slices.ContainsFunc([]string{"docker*", "br-????????????", "podman*", "virbr*", "lx[cd]br*"}, func(pattern string) bool {
			matched, _ := filepath.Match(pattern, n.Link) // the patterns are valid
			return matched
		})
		local = local || slices.Contains(bridges, n.Link)
		if n.Kind == overlay.Subnet && n.Prefix.Addr().IsGlobalUnicast() && !local {
			addrs = append(addrs, n.Prefix.Addr())
		}
	}
	return addrs, err
}

// freeBytes returns the free space for a directory, which need not exist.
func freeBytes(dir string) (int64, error) {
	var st unix.Statfs_t
	err := unix.Statfs(dir, &st)
	if errors.Is(err, unix.ENOENT) && dir != "/" {
		return freeBytes(filepath.Dir(dir))
	}
	if err != nil {
		return 0, fmt.Errorf("measure the free space of %s: %w", dir, err)
	}
	return int64(st.Bavail) * st.Bsize, nil
}

// checkRouterPorts adds the router's ports that are in use to a report.
func checkRouterPorts(r *hostinfo.Report) {
	const fix = `skein's own router needs that port only for its sites, and the firewall's rules for it stay as they are; ` +
		`a proxy in Docker must keep running until "skein apply --from-docker" moves it`

	for _, port := range []uint16{80, 443} {
		for _, f := range preflight.Listen(netip.AddrPortFrom(netip.IPv4Unspecified(), port)) {
			r.Warnings = append(r.Warnings, hostinfo.Finding{Problem: f.Problem, Fix: fix})
			r.BusyPorts = append(r.BusyPorts, port)
		}
	}
}

func findings(found []preflight.Finding) []hostinfo.Finding {
	var out []hostinfo.Finding
	for _, f := range found {
		out = append(out, hostinfo.Finding{Problem: f.Problem, Fix: f.Fix})
	}
	return out
}
