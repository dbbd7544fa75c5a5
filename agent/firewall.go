package agent

import (
	"context"
	"path/filepath"

	"github.com/skein-dev/skein/agent/network/hostfirewall"
	"github.com/skein-dev/skein/agent/node"
	"github.com/skein-dev/skein/runtime/firewall"
)

// restrictedPortsFile is the file in the data directory that lists the ports that must stay closed at boot
// until the owner's firewall rules are loaded.
const restrictedPortsFile = "restricted-ports"

// guardAPI closes the API's port to other machines or opens it. It must precede the listeners.
func (a *Agent) guardAPI() error {
	switch {
	case !a.cfg.Host.Firewall:
		return nil
	case a.cfg.LocalAPI:
		return firewall.RestrictAPI(a.cfg.Listen.Port())
	default:
		return firewall.OpenAPI()
	}
}

// openFirewall puts skein's rules in place. It must precede the data plane's first sync.
func (a *Agent) openFirewall(ctx context.Context) {
	if !a.cfg.Host.Firewall {
		return
	}

	cfg := hostfirewall.Config{
		Node: a.cfg.Name, Pods: a.ranges.Pods(), Manage: a.cfg.ManageFirewall, Store: a.replica.Store(), Synced: a.replica.SyncedC(),
		File: filepath.Join(a.cfg.DataDir, restrictedPortsFile), Now: a.cfg.Host.Now, Logger: a.log.With("component", "firewall"),
	}
	if a.cfg.LocalAPI {
		cfg.LocalAPI = a.cfg.Listen.Port()
	}
	a.firewall = hostfirewall.New(ctx, cfg)
}

func (a *Agent) runFirewall(ctx context.Context) error {
	if a.firewall == nil {
		<-ctx.Done()
		return nil
	}
	return a.firewall.Run(ctx)
}

func (a *Agent) firewallStatus() node.StatusSource {
	if a.firewall == nil {
		return nil
	}
	return a.firewall
}

// removeFirewall deletes the rules of a removed node.
func (a *Agent) removeFirewall(ctx context.Context) error {
	if a.firewall == nil {
		return nil
	}
	return firewall.Remove(ctx)
}
