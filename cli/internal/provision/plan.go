package provision

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/mirrordefault"
	"github.com/skein-dev/skein/cli/internal/release"
	"github.com/skein-dev/skein/internal/protocol/compat"
	"github.com/skein-dev/skein/internal/protocol/hostinfo"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Choices are the user's decisions about a cluster. Zero values are decided from the facts.
type Choices struct {
	Context  string       // the name of the context to save
	Network  netip.Prefix // contains the addresses that new nodes advertise
	Ranges   hostinfo.Ranges
	Encrypt  *bool
	Settings map[string]string // for new nodes

	SkipFirewall  bool
	ApplyFirewall bool // delete the rules that let visitors bypass the owner's
	NoMirror      bool // do not mirror volumes by default
}

// A survey is the input of newPlan.
type survey struct {
	Choices
	hosts    []*host
	release  *release.Release // nil if there is no package
	nodes    []node           // of the hosts' cluster; empty if no member responded
	contexts *skeinv1.ClientConfig
	// operation is "upgrade" or "reboot" while the cluster carries one out, and otherwise empty.
	operation string
	classes   *mirrordefault.Classes // nil if no member responded
}

// A plan lists the changes that turn the hosts into a cluster.
type plan struct {
	steps    []*step // one for each host
	ca       []byte  // of the existing cluster, or nil
	ranges   hostinfo.Ranges
	encrypt  bool
	public   bool // some node advertises a public address
	context  string
	warnings []string
	mirrors  mirrorPlan
	release  *release.Release // nil if there is no package

	nodes        int  // of the cluster, afterwards
	reachesThree bool // an existing cluster of one or two nodes grows to three or more

	skipFirewall bool
	peers        []peer
	unlisted     []*step // nodes that are not on the command line; only their firewalls change
}

type action int

const (
	keep   action = iota // the host is already a node
	create               // the host creates the cluster
	join
)

// A step is the part of a plan that concerns one host.
type step struct {
	*host
	action   action
	name     string
	address  netip.AddrPort
	sources  []netip.Addr  // see annotationSources
	file     *release.File // to install, or nil
	changes  map[string]string
	replaces bool // the cluster has a node that this host was before it lost its data

	opens    []flow   // that the host's firewall manager does not admit yet
	commands []string // for that manager
	removals []string // see bypassRemovals
	localAPI bool     // afterwards, only the host and its Pods reach the API
	opensAPI bool     // that was the case before
}

// newPlan returns a plan, or every problem that the survey shows. It accepts hosts that were not
// inspected, and then checks as much as it can.
func newPlan(s *survey) (*plan, []error) {
	var errs []error
	var inspected []*host
	for i, h := range s.hosts {
		errs = append(errs, checkSystem(s.hosts, i, s.release)...)
		if h.report != nil {
			inspected = append(inspected, h)
			errs = append(errs, checkReport(h)...)
		}
	}
	errs = slices.Concat(errs, checkClocks(s.hosts), checkNames(s.hosts))
	if len(inspected) == 0 {
		return nil, errs
	}

	p := &plan{ranges: s.targetRanges(), release: s.release, skipFirewall: s.SkipFirewall}
	for _, h := range inspected {
		st := &step{host: h, name: h.nodeName(), action: join, changes: map[string]string{}}
		if h.member() != nil {
			st.action = keep
		}
		st.file, _ = selectFile(h, s.release) // checkSystem reported the error
		p.steps = append(p.steps, st)
	}
	errs = slices.Concat(errs, p.checkReleases(), p.findCluster(s), p.checkRanges(s), p.chooseAddresses(s, inspected))
	if len(inspected) < len(s.hosts) { // the remaining decisions depend on every host
		return nil, errs
	}
	if p.ca == nil {
		errs = append(errs, p.chooseFounder()...)
	}
	if s.operation != "" && len(p.upgrades()) > 0 {
		errs = append(errs, clierr.Failed(`wait for it with "skein cluster `+s.operation+` --status"`, "the cluster's own %s is in progress, so no node can be upgraded now", s.operation))
	}
	var err error
	if p.context, err = chooseContext(s.contexts, s.Context, p.ca); err != nil {
		errs = append(errs, err)
	}
	errs = append(errs, p.checkVoter(s)...)

	p.peers = p.findPeers(s.nodes)
	for _, st := range p.steps { // a new node's rules depend on the result for the members
		if st.action != keep {
			st.changes = p.settingsFor(s, st)
		}
		p.planAPI(s, st)
	}
	for _, st := range p.steps {
		errs = append(errs, p.complete(s, st)...)
	}
	if len(errs) > 0 {
		return nil, errs
	}
	p.nodes = p.size(s)
	nodesBefore := max(len(s.nodes), len(p.with(keep)))
	p.reachesThree = p.ca != nil && nodesBefore < mirrorstate.MinNodes && p.nodes >= mirrorstate.MinNodes
	p.addWarnings(s)
	p.planMirrors(s)
	return p, nil
}

// with returns the steps that have one of the actions.
func (p *plan) with(actions ...action) []*step {
	return slices.DeleteFunc(slices.Clone(p.steps), func(st *step) bool { return !slices.Contains(actions, st.action) })
}

// targetRanges returns the ranges of the existing cluster, or those that the user asked for.
func (s *survey) targetRanges() hostinfo.Ranges {
	var first, configured hostinfo.Ranges
	for _, h := range s.hosts {
		switch {
		case h.report == nil:
			continue
		case h.member() != nil:
			return h.report.Ranges
		case h.settings[settingPods] != "" || h.settings[settingServices] != "":
			configured = cmp.Or(configured, h.report.Ranges)
		}
		first = cmp.Or(first, h.report.Ranges)
	}
	r := cmp.Or(configured, first)
	return hostinfo.Ranges{Pods: cmp.Or(s.Ranges.Pods, r.Pods), Services: cmp.Or(s.Ranges.Services, r.Services)}
}

func (p *plan) checkRanges(s *survey) []error {
	var errs []error
	for _, r := range []struct {
		flag, setting string
		asked, actual netip.Prefix
	}{{"--pod-cidr", settingPods, s.Ranges.Pods, p.ranges.Pods}, {"--service-cidr", settingServices, s.Ranges.Services, p.ranges.Services}} {
		if r.asked.IsValid() && r.asked != r.actual {
			errs = append(errs, clierr.Failed("omit the flag; a cluster's ranges cannot be changed", "%s is %s, but the cluster was created with %s", r.flag, r.asked, r.actual))
		}
		for _, st := range p.with(join) {
			if value := st.settings[r.setting]; value != "" && value != r.actual.String() {
				errs = append(errs, st.problem("remove the setting from its "+settingsFile, "%s is %s, but the cluster uses %s", r.setting, value, r.actual))
			}
		}
	}
	return errs
}

// checkReleases refuses a plan that would run a release before compat.PreviousRelease, or upgrade a running
// one past that release. A stopped agent may be of any release, because it starts with the package.
func (p *plan) checkReleases() []error {
	var errs []error
	for _, st := range p.steps {
		if err := st.checkRelease(); err != nil {
			errs = append(errs, st.failure(err))
		}
	}
	return errs
}

func (st *step) checkRelease() error {
	if st.file != nil && st.stagedFormat < compat.PreviousFormat {
		return clierr.Failed("pass --package with "+compat.PreviousRelease+" or later", "the package is from a release before %s", compat.PreviousRelease)
	}

	staysInstalled := st.file == nil && st.program != ""
	skipsPrevious := st.action == keep && st.running() && st.stagedFormat > compat.PreviousFormat
	if !staysInstalled && !skipsPrevious {
		return nil
	}
	return client.RefuseOld(compat.Check(compat.Node, "skein", uint32(st.format)))
}

// findCluster sets p.ca, and checks that all members belong to that cluster.
func (p *plan) findCluster(s *survey) []error {
	var errs []error
	var first *step
	for _, st := range p.with(keep) {
		m := st.member()
		if m.Removed {
			continue
		}
		if first == nil {
			first = st
			p.ca = m.CA
		}
		known, _ := findNode(s.nodes, m.Name)
		switch {
		case !bytes.Equal(m.CA, p.ca):
			errs = append(errs, st.problem(`leave the host out, or take it out of that cluster with "skein cluster rm `+st.label+`"`,
				"the host is a node of another cluster than %s", first.label))
		case len(s.nodes) > 0 && known.key != m.Key:
			errs = append(errs, removedProblem(st.host))
		}
	}
	return errs
}

// checkVoter checks that a listed host can issue the tokens that the plan needs.
func (p *plan) checkVoter(s *survey) []error {
	if len(p.with(join)) == 0 && contextOf(s.contexts, p.ca) != nil {
		return nil
	}

	var voters []string
	for _, n := range s.nodes {
		if n.voter {
			voters = append(voters, n.name)
		}
	}
	if len(voters) == 0 || slices.ContainsFunc(p.with(keep), func(st *step) bool { return slices.Contains(voters, st.name) }) {
		return nil
	}
	return []error{noVoter(voters)}
}

// chooseFounder selects the host that creates the cluster. The choice does not depend on the order
// of the hosts, so that runs that overlap or repeat agree on it.
func (p *plan) chooseFounder() []error {
	var errs []error
	for _, st := range p.with(join) {
		if others := slices.DeleteFunc(slices.Clone(st.report.Join), p.hasAddress); len(others) > 0 {
			errs = append(errs, st.problem("to rejoin that cluster, also list one of its nodes; to create a new one, remove "+settingJoin+" from the host's "+settingsFile,
				"its settings refer to a cluster at %s; refusing to create a second one", strings.Join(others, ", ")))
		}
	}
	candidates := slices.DeleteFunc(p.with(join), func(st *step) bool { return !st.report.Init })
	if len(candidates) == 0 {
		candidates = p.with(join)
	}
	if len(candidates) > 0 {
		slices.MinFunc(candidates, func(a, b *step) int { return cmp.Compare(a.name, b.name) }).action = create
	}
	return errs
}

// hasAddress reports whether HOST[:PORT] is one of the plan's hosts.
func (p *plan) hasAddress(address string) bool {
	name, _, _ := strings.Cut(address, ":")
	addr, _ := netip.ParseAddr(name) // zero for a host name
	return slices.ContainsFunc(p.steps, func(st *step) bool {
		return name == st.hostname || name == st.sshName || address == st.address.String() || st.hasAddress(addr)
	})
}

func (h *host) hasAddress(a netip.Addr) bool {
	return a.IsValid() && (a == h.report.Advertise.Addr() || slices.Contains(h.report.Addresses, a) || slices.Contains(h.sshAddresses, a))
}

// chooseAddresses decides which addresses the nodes advertise, and whether they encrypt Pod traffic.
func (p *plan) chooseAddresses(s *survey, hosts []*host) []error {
	n := network{hosts: hosts, nodes: s.nodes, within: s.Network}
	var errs []error
	for i, h := range hosts {
		if candidates := n.candidates(i); len(candidates) > 0 {
			if addr := candidates[0].Addr(); addr.Is6() && h.member() == nil {
				errs = append(errs, h.problem("use an IPv4 address in "+settingAdvertise+" and SKEIN_LISTEN in its "+settingsFile+", or remove these settings",
					"it would advertise the IPv6 address %s, but the Pod network needs IPv4", addr))
			}
			continue
		}

		where := ""
		if s.Network.IsValid() {
			where = " in " + s.Network.String()
		}
		errs = append(errs, h.problem("give it one, for example on a private network; behind 1:1 NAT, set "+settingAdvertise+" in its "+settingsFile+" to the public IPv4 address",
			"the host has no IPv4 address%s", where))
	}
	if len(errs) > 0 {
		return errs
	}
	choice := n.choose()
	for i, st := range p.steps {
		st.address = choice[i]
		st.sources = n.otherSources(i, choice)
		p.public = p.public || !isPrivate(choice[i].Addr())
	}
	errs = p.chooseEncryption(s)
	tunnel := p.tunnelPort()
	if !p.encrypt && hosts[0].report.PodNetwork == "direct" {
		tunnel = 0
	}
	return append(errs, n.problems(choice, tunnel)...)
}

func (p *plan) chooseEncryption(s *survey) []error {
	var errs []error
	members := p.with(keep)
	switch {
	case len(members) > 0:
		p.encrypt = members[0].report.EncryptPods
		if s.Encrypt != nil && *s.Encrypt != p.encrypt {
			errs = append(errs, clierr.Failed("omit the flag, or first change "+settingEncrypt+" on every node", "--encrypt-pods is %t, but the cluster has %t", *s.Encrypt, p.encrypt))
		}
	case s.Encrypt != nil:
		p.encrypt = *s.Encrypt
	default:
		p.encrypt = p.public || slices.ContainsFunc(p.steps, func(st *step) bool { return st.report.EncryptPods })
	}
	return errs
}

func (p *plan) tunnelPort() uint16 {
	if p.encrypt {
		return wireGuardPort
	}
	return vxlanPort
}

// complete decides a step's firewall rules, and checks a new node.
func (p *plan) complete(s *survey, st *step) []error {
	errs := slices.Concat(p.planFirewall(s, st, p.flows(st)), p.planForwarding(s, st))
	if st.action == keep {
		return errs
	}

	errs = append(errs, p.checkTunnel(st)...)
	if old, ok := findNode(s.nodes, st.name); ok {
		switch {
		case old.ready:
			errs = append(errs, st.problem("if this host was that node, wait until the cluster reports it as down; otherwise "+fixName,
				"the cluster already has a node named %s, at %s", st.name, old.advertise.Addr()))
		case !st.hasAddress(old.advertise.Addr()):
			errs = append(errs, st.problem("if this host replaces that node, "+removeNodeAdvice(s.contexts, p.ca, st.name)+" first; otherwise "+fixName,
				"the cluster already has a node named %s, at %s, which is down", st.name, old.advertise.Addr()))
		}
		st.replaces = true
	}
	return errs
}

// checkTunnel checks that a new node can use the cluster's tunnel. Without VXLAN, it may still reach
// the others by direct routing.
func (p *plan) checkTunnel(st *step) []error {
	if !p.encrypt {
		for _, f := range st.report.VXLANWarnings {
			p.warn("%s: %s; %s", st.label, f.Problem, f.Fix)
		}
		return nil
	}

	var errs []error
	for _, f := range st.report.WireGuardProblems {
		fix := f.Fix
		if len(p.with(create)) > 0 {
			fix += "; or add --encrypt-pods=false, which leaves Pod traffic between servers unencrypted"
		}
		errs = append(errs, st.problem(fix, "cannot encrypt Pod traffic with WireGuard: %s", f.Problem))
	}
	return errs
}

// settingsFor returns the settings to change on a new node. SKEIN_INIT is never among them, so a
// host that loses its data cannot create a second cluster at its next boot.
func (p *plan) settingsFor(s *survey, st *step) map[string]string {
	changes := map[string]string{}
	maps.Copy(changes, s.Settings)
	if st.report.Name == "" && st.name != st.hostname {
		changes[settingName] = st.name
	}
	if !st.report.Advertise.IsValid() {
		changes[settingAdvertise] = st.address.String()
	}
	if st.report.EncryptPods != p.encrypt {
		changes[settingEncrypt] = fmt.Sprint(p.encrypt)
	}
	peers := slices.Clone(st.report.Join)
	add := func(address netip.AddrPort) {
		if address.IsValid() && address != st.address && !slices.Contains(peers, address.String()) {
			peers = append(peers, address.String())
		}
	}
	// A joining agent tries the addresses in order, so those that will answer come first.
	for _, other := range slices.Concat(p.with(keep, create), p.with(join)) {
		add(other.address)
	}
	for _, n := range s.nodes {
		add(n.advertise)
	}
	if len(peers) > len(st.report.Join) {
		changes[settingJoin] = strings.Join(peers, ",")
	}
	return changes
}

func (p *plan) warn(format string, args ...any) {
	p.warnings = append(p.warnings, fmt.Sprintf(format, args...))
}

// size returns the number of nodes that the cluster will have.
func (p *plan) size(s *survey) int {
	size := len(p.steps)
	for _, n := range s.nodes {
		if !slices.ContainsFunc(p.steps, func(st *step) bool { return st.name == n.name }) {
			size++
		}
	}
	return size
}

func (p *plan) addWarnings(s *survey) {
	size := p.nodes
	for _, st := range p.steps {
		for _, f := range st.report.Warnings {
			p.warn("%s: %s; %s", st.label, f.Problem, f.Fix)
		}
	}
	for _, st := range p.with(create, join) {
		p.warnOfClosedPorts(st)
	}
	if len(p.with(create, join)) > 0 && p.public && !p.encrypt {
		p.warn("Pod traffic will cross a public network without encryption; see %s in the manual", settingEncrypt)
	}
	if size < 3 && (p.ca == nil || len(s.nodes) > 0) {
		p.warn("a cluster needs three nodes to tolerate the failure of any one; this one has %d", size)
	}
	if size == 2 && len(p.with(join)) > 0 {
		p.warn(`add a third server; a small one is enough, see "Two servers and a witness" in the manual`)
	}
	if unlisted := size - len(p.steps); unlisted > 0 && len(p.upgrades()) > 0 {
		p.warn("only the listed hosts are upgraded; the cluster has %d more", unlisted)
	}
}

// upgrades returns the steps that upgrade a node.
func (p *plan) upgrades() []*step {
	return slices.DeleteFunc(p.with(keep), func(st *step) bool { return st.file == nil })
}
