package provision

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
)

// actions describes the changes to a host. It is empty if there are none.
func (st *step) actions() []string {
	var lines []string
	switch {
	case st.file == nil:
	case st.action == keep:
		lines = append(lines, fmt.Sprintf("upgrade skein from %s to %s; containers keep running", cmp.Or(st.agentVersion, st.version), st.file.Version))
	default:
		lines = append(lines, "install "+filepath.Base(st.file.Path))
	}
	for _, command := range slices.Concat(st.commands, st.removals) {
		lines = append(lines, "run: "+command)
	}
	for _, key := range slices.Sorted(maps.Keys(st.changes)) {
		lines = append(lines, fmt.Sprintf("set %s=%s", key, st.changes[key]))
	}
	if st.replaces {
		lines = append(lines, "remove the old node "+st.name+", whose data this host no longer has")
	}
	switch {
	case st.action == create:
		lines = append(lines, "create the cluster")
	case st.action == join:
		lines = append(lines, "join the cluster")
	case !st.active() || !st.enabled:
		lines = append(lines, "enable and start the agent")
	case len(st.changes) > 0 || len(st.removals) > 0:
		lines = append(lines, "restart the agent; containers keep running")
	}
	return lines
}

// changesHosts reports whether the plan changes any host.
func (p *plan) changesHosts() bool {
	return slices.ContainsFunc(p.steps, func(st *step) bool { return len(st.actions()) > 0 }) ||
		slices.ContainsFunc(p.unlisted, func(st *step) bool { return len(st.commands) > 0 })
}

// describe returns the plan as the user sees it. kubeconfig is the path of that file.
func (p *plan) describe(kubeconfig string) string {
	var b strings.Builder
	switch members := p.with(keep); {
	case p.ca == nil:
		b.WriteString("Plan: create a new cluster\n")
	case len(members) < len(p.steps):
		fmt.Fprintf(&b, "Plan: add to the existing cluster of %s\n", members[0].label)
	default:
		fmt.Fprintf(&b, "Plan: update the existing cluster of %s\n", members[0].label)
	}
	network := map[bool]string{false: "private", true: "public"}[p.public]
	traffic := map[bool]string{false: "not encrypted", true: "encrypted with WireGuard"}[p.encrypt]
	fmt.Fprintf(&b, "  Network: %s; Pod traffic is %s\n  Ranges:  %s for Pods, %s for Services\n", network, traffic, p.ranges.Pods, p.ranges.Services)
	if note := p.apiNote(); note != "" {
		fmt.Fprintf(&b, "  API:     %s\n", note)
	}
	if p.mirrors.summary != "" {
		fmt.Fprintf(&b, "  Volumes: %s\n", p.mirrors.summary)
	}
	if p.release != nil && p.release.Signer != "" {
		fmt.Fprintf(&b, "  Package: %s, signed by %s\n", p.release.Version, p.release.Signer)
	}
	for _, st := range p.steps {
		fmt.Fprintf(&b, "\n%s: node %s at %s\n", st.label, st.name, st.address.Addr())
		actions := st.actions()
		if len(actions) == 0 {
			actions = []string{"no changes"}
		}
		fmt.Fprintf(&b, "  %s\n", strings.Join(actions, "\n  "))
	}
	for _, st := range p.unlisted {
		if len(st.commands) > 0 {
			fmt.Fprintf(&b, "\n%s: node %s, which you did not list\n  run: %s\n", st.label, st.name, strings.Join(st.commands, "\n  run: "))
		}
	}
	fmt.Fprintf(&b, "\nThis computer:\n  save and select the context %s\n  save and select the context %s in %s\n\n", p.context, kubeconfigName(p.context), kubeconfig)
	return b.String()
}
