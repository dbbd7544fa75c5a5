package lab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"
)

// What a lab is where nobody says.
const (
	defaultName  = "default"
	defaultNodes = 3
	defaultPort  = 7380
)

// An Order is what `up` is asked for. What is 0 is as it was, or the default.
type Order struct {
	Name  string
	Nodes int
	Port  int
	Disk  int64     // bytes of a disk of its own for each node; 0: none, or as it is
	Agent []string  // flags of every agent; none: none, or as they are
	Out   io.Writer // progress

	NodePrefix  string             // of the node names of a new lab; empty for n1, n2, …
	NAT         bool               // put the nodes of a new lab behind 1:1 NAT
	Environment func(*Environment) // edits the environment of all nodes; may be nil
}

// Up raises a lab, or makes one that is there whole: what runs is adopted, what
// does not is started with the data that it has, links are healed. When it
// returns, every node is ready.
func Up(ctx context.Context, o Order) error {
	if o.Nodes < 0 || o.Nodes > maxNodes {
		return misuse("", "--nodes %d: it is 1 to %d", o.Nodes, maxNodes)
	}
	if o.Port < 0 || o.Port > 65535 {
		return misuse("", "--port %d: it is 1 to 65535", o.Port)
	}
	l, err := create(ctx, o.Name, o.Out)
	if err != nil {
		return err
	}
	defer func() { _ = l.Close() }()
	if err := l.shape(o); err != nil {
		if len(l.Nodes) == 0 {
			_ = os.Remove(l.dir) // made above, and empty
		}
		return err
	}
	if err := l.wire(); err != nil {
		return err
	}
	if err := l.Heal(ctx); err != nil {
		return err
	}
	if err := l.launch(ctx); err != nil {
		return err
	}
	if err := l.settle(ctx); err != nil {
		return err
	}
	if err := l.access(ctx); err != nil {
		return err
	}
	return l.ensureForward(ctx)
}

// shape takes over what is asked for, and refuses what cannot be.
func (l *Lab) shape(o Order) error {
	nodes, port := o.Nodes, o.Port
	if nodes == 0 {
		nodes = max(len(l.Nodes), defaultNodes)
		if len(l.Nodes) > 0 {
			nodes = len(l.Nodes)
		}
	}
	if port == 0 {
		if port = l.Port; port == 0 {
			port = defaultPort
		}
	}
	if nodes < len(l.Nodes) {
		return misuse("take it down first: \"skeind lab down"+l.flag()+"\"", "lab %q has %d nodes, and a lab does not shrink", l.Name, len(l.Nodes))
	}
	if err := l.claimPort(port); err != nil {
		return err
	}
	if o.Disk > 0 && o.Disk != l.Disk && len(l.Nodes) > 0 {
		return misuse("take it down first: \"skeind lab down"+l.flag()+"\"", "lab %q is there, and its disks do not change", l.Name)
	}
	l.Disk = max(l.Disk, o.Disk)
	if len(o.Agent) > 0 && len(l.Nodes) > 0 && !slices.Equal(o.Agent, l.Agent) {
		return misuse("take it down first: \"skeind lab down"+l.flag()+"\"", "lab %q is there, and the network of its Pods does not change", l.Name)
	}
	if len(o.Agent) > 0 {
		l.Agent = o.Agent
	}
	if o.NAT && !l.NAT && len(l.Nodes) > 0 {
		return misuse("take it down first: \"skeind lab down"+l.flag()+"\"", "lab %q already exists without NAT", l.Name)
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
		if prefix = l.Nodes[0].prefix(); o.NodePrefix != "" && o.NodePrefix != prefix {
			return misuse("take it down first: \"skeind lab down"+l.flag()+"\"", "lab %q already exists with other node names", l.Name)
		}
	}
	if !validNodePrefix.MatchString(prefix) {
		return misuse("", "--node-prefix %q: want one to four lower-case letters", prefix)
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
	old, fresh := l.split()
	if err := l.resume(ctx, old); err != nil {
		return err
	}
	if len(fresh) == 0 {
		return nil
	}
	var first []*launch
	if len(old) == 0 {
		l.say("%s starts a cluster", fresh[0].Name)
		w, err := l.start(fresh[0], "--init")
		if err != nil {
			return err
		}
		first, fresh = []*launch{w}, fresh[1:]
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
	return l.join(ctx, fresh, token.GetToken())
}

// split tells nodes that have been a part of the cluster from new ones. Those
// that were removed are neither.
func (l *Lab) split() (old, fresh []*node) {
	for _, n := range l.Nodes {
		switch {
		case l.removed(n):
		case n.Joined:
			old = append(old, n)
		default:
			fresh = append(fresh, n)
		}
	}
	return old, fresh
}

// resume starts what does not run, all at once: they may need each other for a
// quorum.
func (l *Lab) resume(ctx context.Context, nodes []*node) error {
	var g errgroup.Group
	for _, n := range nodes {
		_, running := l.agent(n)
		_, kept := l.shim(n)
		switch {
		case running && !l.held(n):
			l.say("%s runs already", n.Name)
		case kept:
			l.say("%s starts again", n.Name)
			g.Go(func() error { return l.Start(ctx, n.Name) })
		default:
			l.say("%s starts again", n.Name)
			w, err := l.start(n)
			if err != nil {
				return errors.Join(err, g.Wait())
			}
			g.Go(func() error { return l.awaitAPI(ctx, w) })
		}
	}
	return g.Wait()
}

// Summary says what a newcomer may want to know of a lab that is up.
func (l *Lab) Summary() string {
	nodes := fmt.Sprintf("%d nodes", len(l.Nodes))
	var gone []string
	for _, n := range l.Nodes {
		if l.removed(n) {
			gone = append(gone, n.Name)
		}
	}
	if len(gone) > 0 {
		nodes = fmt.Sprintf("%d of %d nodes (%s removed from the cluster: %s)", len(l.Nodes)-len(gone), len(l.Nodes), strings.Join(gone, ", "), l.again(gone[0]))
	}
	return fmt.Sprintf("lab %q is up: %s, its API on 127.0.0.1:%d; \"skein\" asks it by context %q, selected until \"lab down\"", l.Name, nodes, l.Port, l.Context)
}

// FirstSteps says what to try on it. Each line can be run as it stands.
func (l *Lab) FirstSteps() string {
	lab := l.flag()
	room := strings.Repeat(" ", len(lab))
	return fmt.Sprintf(`
Try:
  skein run web --image skein/demo:v1 --replicas 6 --port 8080
  skein expose deploy/web --port 80 --publish 8080
  curl 127.0.0.1:8080
  skeind lab kill n2%[1]s       # its power is gone
  skein get pods -o wide%[2]s   # a second later its Pods run elsewhere
  skein explain node/n2%[2]s    # why it is not ready
  skeind lab heal%[1]s          # it is back
  skeind lab down%[1]s          # nothing stays behind
`, lab, room)
}
