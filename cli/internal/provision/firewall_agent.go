package provision

import (
	"context"
	"fmt"
	"net/netip"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/internal/network/packetfilter"
	"github.com/skein-dev/skein/internal/protocol/hostinfo"
)

// dockerUnit is the unit with which version 0.7.0 restored its rules in DOCKER-USER at each boot.
const dockerUnit = "/etc/systemd/system/skein-docker.service"

// firewallSettings returns the settings of the host's agent. They are off in a release that lacks them.
func (h *host) firewallSettings() hostinfo.Firewall {
	if h.report.Firewall == nil {
		return hostinfo.Firewall{}
	}
	return *h.report.Firewall
}

// planAPI decides whether a host's API is closed to other machines. It is as long as the cluster has one
// server, and the user works on that server.
func (p *plan) planAPI(s *survey, st *step) {
	running, _ := findNode(s.nodes, st.name) // an interrupted run may have changed only the setting
	isClosed := st.firewallSettings().LocalAPI || st.action == keep && running.localAPI
	staysLocal := st.local && p.size(s) == 1
	isChosen := st.settings[settingLocalAPI] != "" || st.changes[settingLocalAPI] != ""

	switch {
	case isClosed && staysLocal:
		st.localAPI = true
	case isClosed:
		st.opensAPI = st.action == keep
		st.changes[settingLocalAPI] = "false"
	case isChosen:
		st.localAPI, _ = strconv.ParseBool(st.changes[settingLocalAPI]) // false unless --set closes it
	case staysLocal && st.action == create && st.report.Firewall != nil:
		st.localAPI = true
		st.changes[settingLocalAPI] = "true"
	}
}

// planForwarding decides whether the agent maintains the rules for forwarded packets, and whether the rules
// that let visitors bypass the owner's are deleted. The latter can close ports, so the user must ask for it.
func (p *plan) planForwarding(s *survey, st *step) []error {
	if s.SkipFirewall {
		return nil
	}

	f := &st.firewall
	removals := f.bypassRemovals(p.ranges.Pods)
	forwarding := filterSet(slices.DeleteFunc(slices.Clone(f.filters), func(filter packetfilter.Filter) bool { return !isAgents(filter) }))
	isBlocked := len(blockedFlows(forwarding, p.podFlows(st))) > 0
	isNeeded := isBlocked || f.hasDocker && len(removals) == 0 // Docker may block the packets only after a reboot

	if st.report.Firewall == nil {
		if s.ApplyFirewall || isNeeded && st.action != keep {
			return []error{st.problem("pass --package with a newer version, or --skip-firewall", "this version of skein cannot maintain the rules for forwarded packets")}
		}
		return nil
	}

	_, isChosen := st.changes[settingManageFirewall]
	isDue := s.ApplyFirewall || isNeeded || st.action != keep
	if isDue && !isChosen && !st.firewallSettings().Managed {
		st.changes[settingManageFirewall] = "true"
	}

	switch {
	case s.ApplyFirewall || st.action != keep:
		st.removals = removals
	case len(removals) > 0:
		p.warn(`%s: your firewall rules do not apply to its published ports; "skein status" names any that they would close; to apply them, add --apply-firewall`, st.label)
	}
	return nil
}

// bypassRemovals returns the commands that delete the rules that accept all traffic from and to Pods.
func (f *firewall) bypassRemovals(pods netip.Prefix) []string {
	var commands []string
	if f.hasDockerUnit {
		commands = append(commands, "systemctl disable --quiet "+path.Base(dockerUnit), "rm "+dockerUnit)
	}

	for _, d := range f.dumps {
		for _, line := range d.Bypasses(pods) {
			rule := strings.TrimPrefix(line, "-A ")
			switch {
			case strings.HasPrefix(rule, "ufw-user-forward -s"):
				commands = append(commands, "ufw route delete allow from "+pods.String())
			case strings.HasPrefix(rule, "ufw-user-forward -d"):
				commands = append(commands, "ufw route delete allow to "+pods.String())
			case f.iptablesFile != "" && d.Program == "iptables":
				commands = append(commands, fmt.Sprintf(`sed -i --follow-symlinks '\|%s$|d' %s`, line, f.iptablesFile))
				fallthrough
			default:
				commands = append(commands, fmt.Sprintf("while %s -w -D %s 2>/dev/null; do :; done", d.Program, rule))
			}
		}
	}
	return commands
}

// reconfigureMembers restarts the nodes whose settings change, one at a time. It deletes the old rules of
// a node only once the agent's are in place.
func (r *runner) reconfigureMembers(ctx context.Context, p *plan) error {
	for _, st := range p.with(keep) {
		if err := r.reconfigure(ctx, st); err != nil {
			return st.failure(err)
		}
	}
	return nil
}

func (r *runner) reconfigure(ctx context.Context, st *step) error {
	defer r.done(st.host, "")
	if len(st.changes) > 0 {
		if err := st.changeSettings(ctx, st.changes); err != nil {
			return err
		}
	}

	// An interrupted run may have changed the settings without a restart.
	if len(st.changes) > 0 || len(st.removals) > 0 {
		r.status(st.host, "restarting the agent")
		if _, err := st.run(ctx, "timeout 130 systemctl restart skein", nil); err != nil {
			return clierr.Failed(hintJournal, "restart the agent: %s", err)
		}
		if err := r.awaitReady(ctx, st); err != nil {
			return err
		}
	}
	if len(st.removals) == 0 {
		return nil
	}
	return r.changeFirewall(ctx, st.host, st.removals)
}

// apiNote describes who can reach the API, if the plan decides or changes that.
func (p *plan) apiNote() string {
	for _, st := range p.steps {
		port := st.report.Listen.Port()
		switch {
		case st.localAPI:
			return fmt.Sprintf(`port %d answers only this server; it opens when you add a server, or run "skein cluster up" from another computer`, port)
		case st.opensAPI:
			return fmt.Sprintf("port %d of %s opens to other machines; until now it has answered only that server", port, st.label)
		}
	}
	return ""
}
