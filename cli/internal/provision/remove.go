package provision

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/kubeconfig"
	"github.com/skein-dev/skein/cli/internal/sshshell"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// RemoveOptions configures Remove.
type RemoveOptions struct {
	Options
	Force   bool // delete Pods that have no controller, or the cluster with its last node
	Volumes bool // give up data that has no other copy
	// Drain moves the Pods and volumes off a node.
	Drain func(ctx context.Context, cluster *client.Cluster, node string) error
}

// A removal takes one host out of its cluster.
type removal struct {
	shared []string // the servers that outlive any node
	*runner
	opt  RemoveOptions
	host *host

	// These are zero if the cluster no longer has the node.
	context *skeinv1.ClientContext
	cluster *client.Cluster
	node    node
	others  []node
	moved   bool // context now uses another node
}

// Remove drains a host's node, removes it from its cluster, and deletes its containers and state.
func Remove(ctx context.Context, session *cmdutil.Session, destination string, opt RemoveOptions) error {
	r, err := newRunner(session, opt.Options, []string{destination})
	if err != nil {
		return err
	}
	defer r.close()
	h := r.hosts[0]
	if _, errs := r.connect(ctx, r.hosts); len(errs) > 0 {
		return clierr.Join(append(errs, clierr.Failed(`if the host is gone for good, remove its node with "skein node rm NAME"`, "nothing was changed")))
	}
	if h.program == "" {
		return h.problem(`to remove a node whose host was reinstalled, run "skein node rm NAME"`, "skein is not installed")
	}
	r.status(h, "checking")
	if err := h.inspect(ctx, nil); err != nil {
		return h.failure(err)
	}
	if !h.systemd {
		return h.problem(`use "skein node drain", "skein node rm" and "skeind cleanup"`, "the host does not run systemd")
	}
	m := &removal{runner: r, opt: opt, host: h}
	if err := m.findNode(ctx); err != nil {
		return err
	}
	r.clearStatus()
	fmt.Fprint(session.Text(), textutil.Sanitize(m.describe(m.loneSnapshots(ctx))))
	if ok, err := r.confirm(ctx); !ok {
		return err
	}
	if len(m.others) > 0 {
		if err := m.leave(ctx); err != nil {
			return err
		}
		r.closeFirewalls(ctx, m.others, h.member().CA)
	}
	if err := m.clean(ctx); err != nil {
		return h.failure(err)
	}
	r.clearStatus()
	fmt.Fprintf(session.Text(), "%s is no longer a node; the skein package and its firewall rules remain\n", h.label)
	if m.last() {
		fmt.Fprintln(session.Stderr,
			"note: DNS records that point at the server remain, including those that skein created; delete them before you give it up")
		return m.forgetCluster()
	}
	return nil
}

// last reports whether the node is the only one in its cluster.
func (m *removal) last() bool { return m.node.name != "" && len(m.others) == 0 }

func listNodes(ctx context.Context, cluster *client.Cluster) ([]node, error) {
	resp, err := cluster.Get(ctx, &skeinv1.GetRequest{Kind: "nodes", Format: skeinv1.Format_FORMAT_JSON})
	if err != nil {
		return nil, err
	}
	if resp.GetAgeMs() != 0 {
		return nil, &clierr.Failure{Message: "the cluster has no leader", Hint: "skein status", Code: clierr.ExitNoLeader}
	}
	var list nodeList
	if err := json.Unmarshal(resp.GetDocument(), &list); err != nil {
		return nil, fmt.Errorf("decode nodes: %w", err)
	}
	return list.nodes(), nil
}

// findNode connects to the host's own cluster, whichever context is current, and looks up its node.
func (m *removal) findNode(ctx context.Context) error {
	h := m.host
	member := m.host.member()
	if member == nil && h.active() {
		return clierr.Join(checkReport(h))
	}
	if member == nil || member.Removed {
		return nil
	}
	config, err := client.LoadConfig()
	if err != nil {
		return err
	}

	m.context = contextOf(config, member.CA)
	if m.context == nil {
		return h.problem(`run "skein cluster up `+h.label+`" to save a context`, "this computer has no context for the host's cluster")
	}
	m.directHintsTo(config, m.context.GetName())
	if m.cluster, err = client.Dial(client.Target{ClientContext: m.context}, "skein cluster rm"); err != nil {
		return err
	}
	nodes, err := listNodes(ctx, m.cluster)
	if err != nil {
		return err
	}
	n, ok := findNode(nodes, member.Name)
	if !ok || n.key != member.Key {
		return nil
	}
	m.node = n
	m.others = slices.DeleteFunc(nodes, func(other node) bool { return other.name == n.name })
	if m.last() && !m.opt.Force {
		return &clierr.Failure{
			Message: fmt.Sprintf("node %s is the only node in the cluster; nothing was changed", n.name),
			Hint:    "pass --force to delete the cluster", Code: clierr.ExitUnsafe,
		}
	}
	if m.last() {
		return nil
	}
	if m.shared, err = m.cluster.SharedServers(ctx); err != nil || !m.serves(ctx, m.context.GetServer()) {
		return err
	}
	return m.useAnotherNode(ctx)
}

// serves reports whether a server address belongs to the host, and would be lost with it.
func (m *removal) serves(ctx context.Context, server string) bool {
	if slices.Contains(m.shared, server) {
		return false
	}
	name, _, _ := net.SplitHostPort(strings.TrimPrefix(server, "https://")) // an invalid address matches nothing
	return name == m.host.sshName || server == "https://"+m.node.advertise.String() || server == "https://"+m.node.apiAddress ||
		slices.ContainsFunc(lookup(ctx, name), m.host.hasAddress)
}

func (m *removal) useAnotherNode(ctx context.Context) (err error) {
	var servers []string
	for _, n := range m.others {
		if n.apiAddress != "" {
			servers = append(servers, "https://"+n.apiAddress)
		}
		servers = append(servers, "https://"+n.advertise.String())
	}
	reached := reachableServers(ctx, m.context, servers)
	if len(reached) == 0 {
		return clierr.Failed(`open the API port of another node, and run "skein cluster up" with its host`,
			"the context %s uses node %s, and this computer cannot reach any other node; nothing was changed", m.context.GetName(), m.node.name)
	}
	m.context = proto.CloneOf(m.context)
	m.moved = true
	m.context.Server = reached[0]
	m.cluster, err = client.Dial(client.Target{ClientContext: m.context}, "skein cluster rm")
	return err
}

// loneSnapshots returns the snapshots that --volumes would give up if the node were removed now.
// Without that flag, the cluster names them and refuses the removal.
func (m *removal) loneSnapshots(ctx context.Context) []string {
	if !m.opt.Volumes || m.node.name == "" {
		return nil
	}
	resp, err := m.cluster.ListVolumes(ctx, &skeinv1.ListVolumesRequest{Snapshots: true})
	if err != nil {
		m.session.Warn([]string{"cannot list the node's snapshots: " + err.Error()})
	}
	return snapshotsOnlyOn(m.node.name, resp.GetVolumes())
}

func snapshotsOnlyOn(node string, volumes []*skeinv1.VolumeInfo) (names []string) {
	for _, v := range volumes {
		for _, snapshot := range v.GetSnapshots() {
			if slices.Equal(snapshot.GetNodes(), []string{node}) {
				names = append(names, v.GetNamespace()+"/"+v.GetClaim()+"@"+snapshot.GetName())
			}
		}
	}
	return names
}

func (m *removal) describe(loneSnapshots []string) string {
	var lines []string
	switch {
	case m.last():
		lines = append(lines, "delete the cluster, because "+m.node.name+" is its only node, and the contexts for it")
	case m.node.name != "":
		if m.moved {
			lines = append(lines, fmt.Sprintf("point the context %s at %s", m.context.GetName(), m.context.GetServer()))
		}
		if m.node.ready {
			lines = append(lines, "move the Pods and volumes of node "+m.node.name+" to the other nodes")
		}
		lines = append(lines, "remove node "+m.node.name+" from the cluster")
		for _, n := range withLogin(m.others) {
			lines = append(lines, "log in to "+n.login+", and delete skein's firewall rules for this host there")
		}
	}
	lines = append(lines, "stop the agent and its containers, and delete "+m.host.report.DataDir)
	if m.opt.Volumes {
		lines = append(lines, "delete the host's volumes, even if they have no other copy")
	}
	for _, name := range loneSnapshots {
		lines = append(lines, "delete the only copy of snapshot "+name+", unless another node receives it first")
	}
	return fmt.Sprintf("Plan: remove %s\n  %s\n\n", m.host.label, strings.Join(lines, "\n  "))
}

// leave drains the node and removes it from the cluster.
func (m *removal) leave(ctx context.Context) error {
	if m.moved {
		if err := m.saveContext(); err != nil {
			return err
		}
	}
	err := kubeconfig.ReplaceServer(kubeconfigName(m.context.GetName()), m.context.GetServer(), client.ServerName,
		func(server string) bool { return m.serves(ctx, server) })
	if err != nil && m.moved { // otherwise the kubeconfig most likely names the context's node
		return err
	}
	if err != nil {
		fmt.Fprintf(m.session.Stderr, "warning: cannot check whether the kubeconfig uses node %s: %s\n", m.node.name, textutil.Sanitize(err.Error()))
	}
	if m.node.ready {
		if err := m.opt.Drain(ctx, m.cluster, m.node.name); err != nil {
			return err
		}
	}
	if err := m.stepDown(ctx); err != nil {
		return err
	}
	resp, err := m.cluster.RemoveNode(ctx, &skeinv1.RemoveNodeRequest{Node: m.node.name, Force: m.opt.Force || m.node.ready && m.onlyDaemons(ctx), Volumes: m.opt.Volumes})
	if err != nil {
		return err
	}
	fmt.Fprintf(m.session.Text(), "node/%s removed\n", m.node.name)
	if _, notes, ok := strings.Cut(resp.GetMessage(), "\n"); ok { // the first line asks for the cleanup that follows
		fmt.Fprintln(m.session.Stderr, textutil.Sanitize(notes))
	}
	return nil
}

// onlyDaemons reports whether the node has Pods, all of which belong to DaemonSets. A drain leaves
// those in place.
func (m *removal) onlyDaemons(ctx context.Context) bool {
	resp, err := m.cluster.Get(ctx, &skeinv1.GetRequest{Kind: "pods", AllNamespaces: true, FieldSelector: "spec.nodeName=" + m.node.name, Format: skeinv1.Format_FORMAT_JSON})
	var pods corev1.PodList
	if err != nil || json.Unmarshal(resp.GetDocument(), &pods) != nil {
		return false
	}
	found := false
	for _, pod := range pods.Items {
		owners := pod.OwnerReferences
		if len(owners) > 0 && owners[0].Kind == "DaemonSet" {
			found = true
		} else if pod.Status.Phase != corev1.PodSucceeded && pod.Status.Phase != corev1.PodFailed {
			return false
		}
	}
	return found
}

// stepDown makes another node the leader. A drain cannot do that if this node is the only voter, as
// in a cluster of two.
func (m *removal) stepDown(ctx context.Context) error {
	defer m.done(m.host, "")
	return poll(ctx, time.Minute, func() error {
		nodes, err := listNodes(ctx, m.cluster)
		if n, _ := findNode(nodes, m.node.name); err != nil || !n.leader {
			return err
		}
		m.status(m.host, "transferring leadership")
		_, err = m.cluster.Patch(ctx, &skeinv1.PatchRequest{
			Object: &skeinv1.ObjectRef{Kind: "node", Name: m.node.name}, MergePatch: []byte(`{"metadata":{"labels":{"skein.dev/voter":"never"}}}`),
		})
		if err != nil {
			return err
		}
		return clierr.Failed("skein status", "no other node took over from the leader %s", m.node.name)
	})
}

// clean stops the agent and deletes its state. "skeind cleanup" refuses to delete the only copy of
// any data.
func (m *removal) clean(ctx context.Context) error {
	h := m.host
	m.status(h, "deleting containers and state")
	_, err := h.run(ctx, `
		systemctl disable --quiet --now skein
		"$skeind" cleanup --yes --volumes="$volumes" --data-dir "$data" --socket "$socket" >/dev/null || {
			code=$?
			[ "$last" = false ] || systemctl enable --quiet --now skein
			exit $code
		}
		systemctl reset-failed skein 2>/dev/null || true
		rm -f "$data.peers"`, map[string]string{
		"skeind": h.program, "data": h.report.DataDir, "socket": h.report.Socket, "volumes": fmt.Sprint(m.opt.Volumes), "last": fmt.Sprint(m.last()),
	})
	if exit, ok := errors.AsType[*sshshell.ExitError](err); ok && exit.Code == clierr.ExitUsage {
		reason, _, _ := strings.Cut(exit.Stderr, "\n") // the hint that follows is about the flags of skeind
		return clierr.Failed("to delete that data, run the command again with --volumes", "%s", strings.TrimPrefix(reason, "skeind: "))
	}
	if err != nil {
		return fmt.Errorf("clean up: %w", err)
	}
	if err := h.recordMirrorChoice(ctx, noMirrorChoice); err != nil {
		return err
	}
	changes := map[string]string{}
	for _, key := range append(slices.Clone(clusterSettings), settingLocalAPI) {
		changes[key] = ""
	}
	return h.changeSettings(ctx, changes)
}

// saveContext stores the context's new server.
func (m *removal) saveContext() error {
	config, err := client.LoadConfig()
	if err != nil {
		return err
	}
	if c, ok := client.FindContext(config, m.context.GetName()); ok {
		c.Server = m.context.GetServer()
	}
	return client.SaveConfig(config)
}

// forgetCluster deletes the contexts of a cluster that no longer exists.
func (m *removal) forgetCluster() error {
	config, err := client.LoadConfig()
	if err != nil {
		return err
	}
	config.Contexts = slices.DeleteFunc(config.GetContexts(), func(c *skeinv1.ClientContext) bool { return belongsTo(c, m.host.member().CA) })
	if _, ok := client.FindContext(config, config.GetCurrent()); !ok {
		config.Current = ""
	}
	return client.SaveConfig(config)
}
