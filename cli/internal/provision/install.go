package provision

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skein-dev/skein"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/release"
	"github.com/skein-dev/skein/cli/internal/sshshell"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

const (
	// readyTimeout limits the wait for a node to be ready, and for a cluster to have a leader.
	readyTimeout = 2 * time.Minute
	// versionTimeout limits the wait for a ready node to report its new version.
	versionTimeout = 20 * time.Second
	// networkTimeout leaves new nodes the time to fall back to VXLAN.
	networkTimeout = 45 * time.Second
)

func eachStep(steps []*step, f func(*step) error) error {
	return clierr.Join(parallel(steps, func(_ int, st *step) error { return st.failure(f(st)) }))
}

// installPackage runs install.sh on the uploaded file. It does not reload a running agent.
func (r *runner) installPackage(ctx context.Context, st *step) error {
	if st.file.Kind == release.Deb {
		if err := r.awaitDpkg(ctx, st.host); err != nil {
			return err
		}
	}

	r.status(st.host, "installing")
	_, err := st.run(ctx, `
		printf %s "$script" >"$work/install.sh"
		rm -f "$work/skeind"
		SKEIN_SUPERVISED_UPGRADE=1 TMPDIR=$work sh "$work/install.sh" --sha256 "$sum" "$file" >/dev/null
		echo "$version $sum" >/etc/skein/installed`, map[string]string{
		"script": strings.ReplaceAll(skein.InstallScript, "\r\n", "\n"), // as git may check it out on Windows
		"work":   st.work, "file": st.stagedPath(st.file), "sum": st.file.SHA256, "version": st.file.Version,
	})
	if err != nil {
		return fmt.Errorf("install the package: %w", err)
	}
	st.program = map[release.Kind]string{release.Deb: "/usr/bin/skeind", release.Archive: "/usr/local/bin/skeind"}[st.file.Kind]
	return nil
}

// openFirewall runs a step's firewall commands, and checks their effect.
func (r *runner) openFirewall(ctx context.Context, p *plan, st *step) error {
	if len(st.commands) == 0 {
		return nil
	}

	if err := r.changeFirewall(ctx, st.host, st.commands); err != nil {
		return err
	}
	if err := st.readFirewall(ctx); err != nil {
		return err
	}

	// Only a new node must stop here. Otherwise, "skein status" reports what is blocked.
	needed := slices.DeleteFunc(slices.Clone(st.opens), func(fl flow) bool { return !fl.isNew })
	if blocked := blockedFlows(st.firewall.managed(), needed); len(blocked) > 0 {
		return clierr.Failed("change the rule that denies this traffic, or pass --skip-firewall", "despite the new rules, its firewall blocks %s", flowNames(blocked))
	}
	return nil
}

func (r *runner) changeFirewall(ctx context.Context, h *host, commands []string) error {
	r.status(h, "changing firewall rules")
	script := "exec >/dev/null\n" + strings.Join(commands, "\n")
	if h.firewall.manager == ufw { // it does not sync the file, and a power cut would lose every rule
		script += "\nsync /etc/ufw/user*.rules || sync"
	}

	if _, err := h.run(ctx, script, nil); err != nil {
		return fmt.Errorf("change firewall rules: %w", err)
	}
	return nil
}

// repairMembers adds missing firewall rules and starts stopped agents. It does so on all members at
// once, because the cluster may need several of them for a quorum.
func (r *runner) repairMembers(ctx context.Context, p *plan) error {
	return eachStep(slices.Concat(p.with(keep), p.unlisted), func(st *step) error {
		defer r.done(st.host, "")
		if err := r.openFirewall(ctx, p, st); err != nil || st.active() && st.enabled || slices.Contains(p.unlisted, st) {
			return err
		}
		if st.file != nil && !st.active() { // the installed version may be absent or broken
			if err := r.installPackage(ctx, st); err != nil {
				return err
			}
			st.file = nil
		}
		r.status(st.host, "starting the agent")
		if _, err := st.run(ctx, "systemctl enable --quiet skein; systemctl is-active --quiet skein || systemctl restart skein", nil); err != nil {
			return clierr.Failed(hintJournal, "start the agent: %s", err)
		}
		return nil
	})
}

// upgradeMembers upgrades one node at a time, and the leader last. It starts only when all listed
// members are ready.
func (r *runner) upgradeMembers(ctx context.Context, p *plan, nodes []node) error {
	if err := eachStep(p.with(keep), func(st *step) error { return r.awaitReady(ctx, st) }); err != nil {
		return err
	}
	var followers, leaders []*step
	for _, st := range p.upgrades() {
		if n, _ := findNode(nodes, st.name); n.leader {
			leaders = append(leaders, st)
		} else {
			followers = append(followers, st)
		}
	}
	for _, st := range slices.Concat(followers, leaders) {
		if err := r.upgrade(ctx, st); err != nil {
			return st.failure(err)
		}
	}
	return nil
}

func (r *runner) upgrade(ctx context.Context, st *step) error {
	if err := r.installPackage(ctx, st); err != nil {
		return err
	}

	r.status(st.host, "upgrading")
	// If the new agent keeps crashing, systemctl would wait for the unit's much longer start timeout.
	_, err := st.run(ctx, "timeout 130 systemctl reload skein", nil)
	if _, failed := errors.AsType[*sshshell.ExitError](err); failed {
		return clierr.Failed(hintJournal+"; to go back, install the previous package there with install.sh",
			"the agent did not start with %s; no further node was upgraded", st.file.Version)
	}
	if err == nil {
		err = r.awaitReady(ctx, st)
	}
	if err != nil {
		return err
	}
	err = poll(ctx, versionTimeout, func() error {
		version, err := st.runningVersion(ctx)
		if err == nil && version != st.file.Version {
			return clierr.Failed(hintJournal, "the agent still runs %s instead of %s", version, st.file.Version)
		}
		return err
	})
	if err == nil {
		r.done(st.host, "upgraded to "+st.file.Version)
	}
	return err
}

const hintJournal = `run "journalctl -u skein" on the host to see the cause`

// awaitReady waits until the cluster has a leader and reports the host's node as ready.
func (r *runner) awaitReady(ctx context.Context, st *step) error {
	defer r.done(st.host, "")
	return poll(ctx, readyTimeout, func() error {
		nodes, err := st.nodes(ctx)
		switch n, _ := findNode(nodes, st.name); {
		case err != nil:
			err = fmt.Errorf("the agent does not respond: %w", err)
		case !slices.ContainsFunc(nodes, func(n node) bool { return n.leader }):
			err = clierr.Failed(`start the other nodes, or list them too; if most voters are lost for good, see "skeind recover --help"`, "the cluster has no leader")
		case !n.ready:
			err = clierr.Failed(hintJournal, "node %s is not ready", st.name)
		default:
			return nil
		}
		r.status(st.host, "waiting until the node is ready")
		return err
	})
}

// addNodes installs skein on the new hosts, creates the cluster if necessary, and joins the others.
func (r *runner) addNodes(ctx context.Context, p *plan) error {
	if err := eachStep(p.with(create, join), func(st *step) error { return r.prepare(ctx, p, st) }); err != nil {
		return err
	}
	first := rangeSettings(p.ranges)
	first[settingInit] = "true"
	if err := eachStep(p.with(create), func(st *step) error { return r.start(ctx, st, first, "") }); err != nil {
		return err
	}
	if err := r.settleMirrorDefault(ctx, p); err != nil {
		return err
	}

	joining := p.with(join)
	if len(joining) == 0 {
		return nil
	}
	voter, err := findVoter(ctx, p.with(keep, create))
	if err != nil {
		return err
	}
	for _, st := range joining {
		if err := r.removeOldNode(ctx, voter, st); err != nil {
			return st.failure(err)
		}
	}

	r.status(voter.host, "creating a join token")
	token, err := voter.createToken(ctx, "--ttl", "15m", "--uses", strconv.Itoa(len(joining)), "--description", "skein cluster up")
	r.done(voter.host, "")
	if err != nil {
		return voter.failure(fmt.Errorf("create a join token: %w", err))
	}
	defer func() { _ = voter.cli(ctx, nil, "token", "revoke", token.ID) }() // it also expires
	return eachStep(joining, func(st *step) error { return r.start(ctx, st, map[string]string{settingInit: "false"}, token.Token) })
}

// prepare does everything for a new node except starting it.
func (r *runner) prepare(ctx context.Context, p *plan, st *step) error {
	if st.running() { // an earlier run may have left it trying to join
		r.status(st.host, "stopping the agent")
		if _, err := st.run(ctx, "systemctl stop skein", nil); err != nil {
			return fmt.Errorf("stop the agent: %w", err)
		}
	}
	if st.file != nil {
		if err := r.installPackage(ctx, st); err != nil {
			return err
		}
	}
	if err := r.openFirewall(ctx, p, st); err != nil {
		return err
	}
	if len(st.removals) > 0 { // left by an earlier installation
		if err := r.changeFirewall(ctx, st.host, st.removals); err != nil {
			return err
		}
	}
	if err := st.recordMirrorChoice(ctx, p.mirrorChoiceFor(st)); err != nil {
		return err
	}
	return st.changeSettings(ctx, st.changes)
}

// removeOldNode removes the node that a host was before it lost its data. The cluster refuses if that
// node had the only copy of a volume.
func (r *runner) removeOldNode(ctx context.Context, voter, st *step) error {
	if !st.replaces {
		return nil
	}
	r.status(st.host, "removing the old node")
	if err := voter.cli(ctx, nil, "node", "rm", "--force", st.name); err != nil {
		return fmt.Errorf("remove the old node: %w", err)
	}
	// The removal revokes the key that an interrupted join may have left.
	_, err := st.run(ctx, `[ -e "$dir/identity.json" ] || rm -f "$dir/node.key"`, map[string]string{"dir": path.Join(st.report.DataDir, "identity")})
	return err
}

//go:embed start.sh
var startScript string

// start starts a new node's agent. The settings in first apply only to this start.
func (r *runner) start(ctx context.Context, st *step, first map[string]string, token string) error {
	r.status(st.host, map[action]string{create: "creating the cluster", join: "joining the cluster"}[st.action])
	_, err := st.runSecret(ctx, scriptTimeout, startScript, map[string]string{"first": editSettings("", first), "token": token})
	if exit, ok := errors.AsType[*sshshell.ExitError](err); ok {
		return clierr.Failed(hintJournal, "the agent did not start:\n%s", exit)
	}
	if err == nil {
		err = r.awaitReady(ctx, st)
	}
	if err == nil {
		r.done(st.host, "node "+st.name+" is ready")
	}
	return err
}

// findVoter returns a host whose local socket accepts changes.
func findVoter(ctx context.Context, steps []*step) (*step, error) {
	nodes, err := steps[0].nodes(ctx)
	if err != nil {
		return nil, steps[0].failure(err)
	}
	var voters []string
	for _, n := range nodes {
		if !n.voter {
			continue
		}
		if i := slices.IndexFunc(steps, func(st *step) bool { return st.name == n.name }); i >= 0 {
			return steps[i], nil
		}
		voters = append(voters, n.name)
	}
	return nil, noVoter(voters)
}

func noVoter(voters []string) error {
	return clierr.Failed("also list the host of one of these nodes: "+strings.Join(voters, ", "), "none of the hosts is a voter, and only voters can issue tokens")
}

// testNetwork runs "skein doctor net" on a node.
func (r *runner) testNetwork(ctx context.Context, p *plan) error {
	st := p.steps[0]
	if voter, err := findVoter(ctx, p.steps); err == nil {
		st = voter
	}
	r.status(st.host, "testing the Pod network")
	var out string
	err := poll(ctx, networkTimeout, func() (err error) {
		out, err = st.run(ctx, st.cliCommand("doctor", "net"), nil)
		return err
	})
	if exit, ok := errors.AsType[*sshshell.ExitError](err); ok {
		return clierr.Failed(`run "skein doctor net" to repeat the test`, "the network test failed:\n%s", strings.TrimSpace(cmp.Or(out, exit.Stderr)))
	}
	if err == nil {
		r.done(st.host, "the network test passed")
	}
	return st.failure(err)
}

// rebalance moves Pods to the new nodes. It runs on a node, because this computer may be unable to
// reach the API. The cluster is complete without it, so a failure is only a warning.
func (r *runner) rebalance(ctx context.Context, p *plan) {
	voter, err := findVoter(ctx, p.steps)
	var out string
	if err == nil {
		r.status(voter.host, "spreading Pods over the nodes")
		out, err = voter.run(ctx, voter.cliCommand("rebalance"), nil)
	}
	r.clearStatus()
	fmt.Fprint(r.session.Stderr, textutil.Sanitize(out))
	if err != nil {
		r.session.Warn([]string{fmt.Sprintf("Pods were not spread over the new nodes; run \"skein rebalance\" to try again: %s", err)})
	}
}
