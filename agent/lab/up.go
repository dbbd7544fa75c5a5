package lab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"golang.org/x/sync/errgroup"
)

// Defaults for a new lab.
const (
	defaultName  = "default"
	defaultNodes = 3
	defaultPort  = 7380
)

// Options configures Up. A zero field keeps the lab's current value, or selects the default for a
// new lab.
type Options struct {
	Name       string
	Nodes      int
	Port       int
	Disk       int64     // size of each node's virtual disk in bytes; default none
	AgentFlags []string  // extra flags for every agent
	InitFlags  []string  // extra flags for the agent that creates the cluster
	Out        io.Writer // receives progress messages

	NodePrefix  string             // prefix of node names in a new lab; empty for n1, n2, …
	NAT         bool               // put the nodes of a new lab behind 1:1 NAT
	Environment func(*Environment) // edits the environment of all nodes; may be nil
}

// Up creates a lab or repairs an existing one. It leaves running agents alone, starts the other
// agents with their existing data, and heals the network. It returns when every node is ready.
func Up(ctx context.Context, o Options) error {
	if o.Nodes < 0 || o.Nodes > maxNodes {
		return usageError("", "invalid --nodes %d: must be 1 to %d", o.Nodes, maxNodes)
	}
	if o.Port < 0 || o.Port > 65535 {
		return usageError("", "invalid --port %d: must be 1 to 65535", o.Port)
	}
	l, err := create(ctx, o.Name, o.Disk > 0, o.Out)
	if err != nil {
		return err
	}
	defer func() { _ = l.Close() }()
	if err := l.configure(o); err != nil {
		l.abandon(ctx)
		return err
	}
	if err := l.ensureNetwork(); err != nil {
		return err
	}
	if err := l.Heal(ctx); err != nil {
		return err
	}
	joined, _ := l.split()
	if err := l.launch(ctx); err != nil {
		return err
	}
	if err := l.settle(ctx); err != nil {
		return err
	}
	if len(joined) == 0 {
		if err := l.awaitDemoImages(ctx); err != nil {
			return err
		}
	}
	if err := l.addContext(ctx); err != nil {
		return err
	}
	return l.ensureForward(ctx)
}

// configure validates o and applies it to the lab's state.
func (l *Lab) configure(o Options) error {
	if l.Hosts != nil {
		return usageError(`delete it first with "skeind lab down`+l.nameFlag()+`", or choose another --name`, "lab %q has hosts and cannot also have nodes", l.Name)
	}
	nodes := o.Nodes
	port := o.Port
	if nodes == 0 {
		nodes = max(len(l.Nodes), defaultNodes)
		if len(l.Nodes) > 0 {
			nodes = len(l.Nodes)
		}
	}
	if port == 0 {
		port = l.Port
		if port == 0 {
			port = defaultPort
		}
	}
	if nodes < len(l.Nodes) {
		return usageError(`delete it first with "skeind lab down`+l.nameFlag()+"\"", "lab %q has %d nodes and cannot shrink", l.Name, len(l.Nodes))
	}
	if err := l.checkPort(port); err != nil {
		return err
	}
	if o.Disk > 0 && o.Disk != l.Disk && len(l.Nodes) > 0 {
		return usageError(`delete it first with "skeind lab down`+l.nameFlag()+"\"", "lab %q already exists with different disks", l.Name)
	}
	l.Disk = max(l.Disk, o.Disk)
	if len(o.AgentFlags) > 0 && len(l.Nodes) > 0 && !slices.Equal(o.AgentFlags, l.AgentFlags) {
		return usageError(`delete it first with "skeind lab down`+l.nameFlag()+"\"", "lab %q already exists with different settings for --pod-network, --encrypt-pods or --max-pods", l.Name)
	}
	if len(o.AgentFlags) > 0 {
		l.AgentFlags = o.AgentFlags
	}
	if len(o.InitFlags) > 0 {
		if slices.ContainsFunc(l.Nodes, func(n *node) bool { return n.Joined }) && !slices.Equal(o.InitFlags, l.InitFlags) {
			return usageError(`delete it first with "skeind lab down`+l.nameFlag()+"\"", "lab %q already exists with a different --pod-cidr or --service-cidr", l.Name)
		}
		l.InitFlags = o.InitFlags
	}
	if o.NAT && !l.NAT && len(l.Nodes) > 0 {
		return usageError(`delete it first with "skeind lab down`+l.nameFlag()+"\"", "lab %q already exists without NAT", l.Name)
	}
	l.NAT = l.NAT || o.NAT
	if o.Environment != nil {
		o.Environment(&l.Baseline)
	}
	if err := l.Baseline.Firewalls.checkPrograms(); err != nil {
		return err
	}
	prefix := cmp.Or(o.NodePrefix, defaultNodePrefix)
	if len(l.Nodes) > 0 {
		prefix = l.Nodes[0].prefix()
		if o.NodePrefix != "" && o.NodePrefix != prefix {
			return usageError(`delete it first with "skeind lab down`+l.nameFlag()+"\"", "lab %q already exists with different node names", l.Name)
		}
	}
	if !validNodePrefix.MatchString(prefix) {
		return usageError("", "invalid --node-prefix %q: must be one to four lower-case letters", prefix)
	}
	for i := len(l.Nodes); i < nodes; i++ {
		l.Nodes = append(l.Nodes, prefixedNode(prefix, i+1))
	}
	l.Port = port
	return l.save()
}

// launch starts the agents that are not running. The first node creates the cluster, and the others
// join it.
func (l *Lab) launch(ctx context.Context) error {
	joined, unjoined := l.split()
	if err := l.resume(ctx, joined); err != nil {
		return err
	}
	if len(unjoined) == 0 {
		return nil
	}
	var first []*launch
	if len(joined) == 0 {
		l.printf("creating a cluster on %s", unjoined[0].Name)
		w, err := l.start(unjoined[0], append([]string{"--init"}, l.InitFlags...)...)
		if err != nil {
			return err
		}
		first = []*launch{w}
		unjoined = unjoined[1:]
	}
	token, err := l.createToken(ctx, "", first...)
	if err != nil {
		return err
	}
	for _, w := range first {
		w.node.Joined = true
	}
	if err := l.save(); err != nil {
		return err
	}
	return l.join(ctx, unjoined, token.GetToken())
}

// split returns the nodes that have joined the cluster and those that have not. It omits removed
// nodes.
func (l *Lab) split() (joined, unjoined []*node) {
	for _, n := range l.Nodes {
		switch {
		case l.removed(n):
		case n.Joined:
			joined = append(joined, n)
		default:
			unjoined = append(unjoined, n)
		}
	}
	return joined, unjoined
}

// resume starts the agents that are not running. It starts them concurrently, because they may need
// each other for a quorum.
func (l *Lab) resume(ctx context.Context, nodes []*node) error {
	var g errgroup.Group
	for _, n := range nodes {
		_, running := l.agent(n)
		_, hasShim := l.shim(n)
		switch {
		case running && !l.held(n):
			l.printf("%s is already running", n.Name)
		case hasShim:
			l.printf("restarting %s", n.Name)
			g.Go(func() error { return l.Start(ctx, n.Name) })
		default:
			l.printf("restarting %s", n.Name)
			w, err := l.start(n)
			if err != nil {
				return errors.Join(err, g.Wait())
			}
			g.Go(func() error { return l.awaitAPI(ctx, w) })
		}
	}
	return g.Wait()
}

// Summary returns a short description of a running lab.
func (l *Lab) Summary() string {
	nodes := fmt.Sprintf("%d nodes", len(l.Nodes))
	var removed []string
	for _, n := range l.Nodes {
		if l.removed(n) {
			removed = append(removed, n.Name)
		}
	}
	if len(removed) > 0 {
		nodes = fmt.Sprintf("%d of %d nodes (%s removed from the cluster; %s)", len(l.Nodes)-len(removed), len(l.Nodes), strings.Join(removed, ", "), l.rejoinHint(removed[0]))
	}
	return fmt.Sprintf("lab %q is up: %s, API on 127.0.0.1:%d\nskein will use context %q until you run \"skeind lab down\"", l.Name, nodes, l.Port, l.Context)
}

// FirstSteps returns commands to try on the lab. Each line can be pasted into a shell unchanged.
func (l *Lab) FirstSteps() string {
	lab := l.nameFlag()
	node := l.Nodes[min(1, len(l.Nodes)-1)].Name
	var b strings.Builder
	b.WriteString(`
Try:
  skein run web --image skein/demo:v1 --replicas 6 --port 8080
  skein expose deploy/web --port 80 --publish 8080
  curl 127.0.0.1:8080
`)
	w := tabwriter.NewWriter(&b, 0, 0, 3, ' ', 0)
	fmt.Fprintf(w, `  skeind lab kill %[2]s%[1]s	# simulate a power loss
  skein get pods -o wide	# its Pods move within a second
  skein explain node/%[2]s	# see why it is not ready
  skeind lab heal%[1]s	# bring it back
  skeind lab down%[1]s	# delete the lab
`, lab, node)
	_ = w.Flush() // a strings.Builder never fails
	return b.String()
}
