package provision

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/sshshell"
)

// The annotations of a Node with which a later command keeps the firewalls current. Agents reject
// unknown names with the plain prefix skein.dev, so these have another.
const (
	// annotationLogin is the host as the user last listed it. It is set only if the host's firewall
	// limits the ports that nodes use.
	annotationLogin = "cluster.skein.dev/ssh-destination"
	// annotationSources lists the addresses from which the node's packets arrive, apart from the
	// advertised one.
	annotationSources = "cluster.skein.dev/source-addresses"
)

func formatSources(addrs []netip.Addr) string {
	var texts []string
	for _, addr := range addrs {
		texts = append(texts, addr.String())
	}
	return strings.Join(texts, ",")
}

func parseSources(text string) []netip.Addr {
	var addrs []netip.Addr
	for item := range strings.SplitSeq(text, ",") {
		if addr, err := netip.ParseAddr(item); err == nil {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// portableLabel returns a destination that means the same host on other computers.
func (st *step) portableLabel() string {
	if st.local {
		return st.address.Addr().String()
	}
	return st.label
}

// annotations returns the arguments of "skein annotate" that bring a step's Node up to date. old is
// that Node before the command.
func (p *plan) annotations(st *step, old node) []string {
	var args []string
	login := ""
	if st.limitsNodePorts(p.tunnelPort()) {
		login = st.portableLabel()
	}

	switch {
	case p.skipFirewall || login == old.login:
	case login == "":
		args = append(args, annotationLogin+"-")
	default:
		args = append(args, annotationLogin+"="+login)
	}
	if !slices.Equal(st.sources, old.sources) {
		args = append(args, annotationSources+"="+formatSources(st.sources))
	}
	return args
}

// annotateNodes records the annotations. The cluster works without them, so a failure is only a
// warning. nodes are those that the cluster had before.
func (r *runner) annotateNodes(ctx context.Context, p *plan, nodes []node) {
	for _, st := range p.steps {
		var old node
		if st.action == keep {
			old, _ = findNode(nodes, st.name)
		}
		args := p.annotations(st, old)
		if len(args) == 0 {
			continue
		}

		voter, err := findVoter(ctx, p.steps)
		if err == nil {
			err = voter.cli(ctx, nil, slices.Concat([]string{"annotate", "--overwrite", "node", st.name}, args)...)
		}
		if err != nil {
			r.session.Warn([]string{fmt.Sprintf("%s: annotate its node: %s; list the host whenever you add a node, so that its firewall is updated", st.label, err)})
		}
	}
}

// A visit is a login to the host of a node that the user did not list.
type visit struct {
	node node
	host *host
	err  error
}

// visit logs in to the hosts of nodes and inspects them. ca identifies their cluster.
func (r *runner) visit(ctx context.Context, nodes []node, ca []byte) []visit {
	r.clearStatus()
	visits := make([]visit, len(nodes))
	for i, n := range nodes {
		v := visit{node: n, host: &host{label: n.login}}
		r.hosts = append(r.hosts, v.host)
		visits[i] = v
	}

	open := func(i int, v visit) error {
		visits[i].err = r.openVisit(ctx, v, ca)
		r.done(v.host, "")
		return nil
	}
	if !r.ssh.Interactive {
		parallel(visits, open)
		return visits
	}
	for i, v := range visits { // one at a time, so that prompts do not mix
		_ = open(i, v)
	}
	return visits
}

func (r *runner) openVisit(ctx context.Context, v visit, ca []byte) (err error) {
	h := v.host
	if h.dest, err = sshshell.ParseDestination(h.label); err != nil {
		return err
	}
	if err := r.login(ctx, h); err != nil {
		return err
	}
	if err := r.gatherFacts(ctx, h); err != nil {
		return err
	}

	if h.program != "" {
		if err := h.inspect(ctx, nil); err != nil {
			return err
		}
	}
	// On another computer, the same name can refer to another host.
	if m := h.member(); m == nil || m.Key != v.node.key || !bytes.Equal(m.CA, ca) {
		return errors.New("the host is not node " + v.node.name)
	}
	return nil
}

// closeFirewalls deletes the rules for former nodes on the hosts of the remaining ones. The removal is
// complete without it, so a failure is only a warning.
func (r *runner) closeFirewalls(ctx context.Context, remaining []node, ca []byte) {
	var warnings []string
	for _, v := range r.visit(ctx, withLogin(remaining), ca) {
		err := v.err
		if commands := v.host.firewall.closeCommands(peersOf(remaining)); err == nil && len(commands) > 0 {
			err = r.changeFirewall(ctx, v.host, commands)
		}
		if err != nil {
			warnings = append(warnings, fmt.Sprintf(`the firewall of node %s may still admit the removed host (%s); run "skein cluster up" with its host`, v.node.name, err))
		}
	}

	r.clearStatus()
	r.session.Warn(warnings)
}

func withLogin(nodes []node) []node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n node) bool { return n.login == "" })
}
