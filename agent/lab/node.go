package lab

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/skein-dev/skein/runtime/logfiles"
)

// launch tracks a child process that was just started, usually a node's shim.
type launch struct {
	node *node
	done chan struct{} // closed when the process exits
}

// start starts n's shim in n's namespace, and the shim starts the agent. The shim outlives this
// process. bootstrapArgs are the flags that make a node without data create or join a cluster.
func (l *Lab) start(n *node, bootstrapArgs ...string) (*launch, error) {
	if err := l.attach(context.Background(), n); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(l.shimDir(n), 0o700); err != nil {
		return nil, fmt.Errorf("create directories of node %s: %w", n.Name, err)
	}
	if err := os.Remove(l.holdFile(n)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	log, err := os.OpenFile(l.agentLog(n), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open log of node %s: %w", n.Name, err)
	}
	defer func() { _ = log.Close() }()
	args := []string{
		"run", "--name", n.Name, "--data-dir", l.dataDir(n), "--socket", l.socket(n),
		"--listen", fmt.Sprintf("0.0.0.0:%d", apiPort), "--advertise", l.advertise(n),
		"--cgroup-parent", l.cgroup(n), "--demo-images", "--way-out", l.egress(),
	}
	cmd := exec.Command(l.exe, slices.Concat(args, l.AgentFlags, bootstrapArgs)...)
	cmd.Dir = "/"
	cmd.Env = childEnv()
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := inNamespace(l.namespace(n), cmd.Start); err != nil {
		return nil, fmt.Errorf("start node %s: %w", n.Name, err)
	}
	out := &launch{node: n, done: make(chan struct{})}
	go func() { // exits with the child or with this process
		_ = cmd.Wait() // the child logs why it exited
		close(out.done)
	}()
	return out, nil
}

func (w *launch) exited() bool {
	select {
	case <-w.done:
		return true
	default:
		return false
	}
}

// childEnv returns the environment without the variables that would set a flag on every agent.
func childEnv() []string {
	return slices.DeleteFunc(os.Environ(), func(kv string) bool {
		return strings.HasPrefix(kv, "SKEIN_") && !strings.HasPrefix(kv, "SKEIN_LOG_") && !strings.HasPrefix(kv, "SKEIN_ADDRESS_PROGRAM=")
	})
}

func (l *Lab) shim(n *node) (process, bool) {
	return readPID(filepath.Join(l.shimDir(n), "keeper.pid"), l.namespace(n))
}

func (l *Lab) agent(n *node) (process, bool) {
	return readPID(filepath.Join(l.shimDir(n), "agent.pid"), l.namespace(n))
}

func (l *Lab) held(n *node) bool { return l.hasMarker(n, l.holdFile(n)) }

// hasMarker reports whether a file exists in n's data directory. It returns false if the disk
// hangs.
func (l *Lab) hasMarker(n *node, path string) bool {
	if l.diskHangs(n) {
		return false
	}
	_, err := os.Stat(path)
	return err == nil
}

// removed reports whether n's agent has recorded its removal from the cluster. The node's data is
// kept until the lab is deleted.
func (l *Lab) removed(n *node) bool {
	return l.hasMarker(n, filepath.Join(l.dataDir(n), "removed"))
}

// awaitAPI waits until an agent responds on its socket, or until the agent exits because its node
// was removed from the cluster.
func (l *Lab) awaitAPI(ctx context.Context, w *launch) error {
	return l.awaitAPIFor(ctx, w, startTimeout)
}

func (l *Lab) awaitAPIFor(ctx context.Context, w *launch, timeout time.Duration) error {
	if poll(ctx, timeout, func() bool { return w.exited() || l.responds(ctx, w.node) }) && !w.exited() {
		return nil
	}
	if l.removed(w.node) {
		l.printf("%s was removed from the cluster and is not running; %s", w.node.Name, l.rejoinHint(w.node.Name))
		return nil
	}
	return l.startError(ctx, w)
}

// startError returns an error for an agent that did not start. The error includes the end of the
// agent's log.
func (l *Lab) startError(ctx context.Context, w *launch) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	problem := "is not responding"
	if w.exited() {
		problem = "exited during startup"
	}
	logTail := lastLine(l.agentLog(w.node))
	if logTail == "" {
		logTail = "its log is empty"
	}
	return hintError("see "+l.agentLog(w.node)+`, then delete the lab with "skeind lab down`+l.nameFlag()+"\"", "the agent of node %s %s: %s", w.node.Name, problem, logTail)
}

// lastLine returns the last line of a log, truncated to 300 bytes. If the program exited with an
// error that has a hint, lastLine returns the error and the hint instead.
func lastLine(path string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		return ""
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	// The shim logs three more lines after an agent exits and is not restarted.
	for i := len(lines) - 1; i > 0 && i >= len(lines)-4; i-- {
		if strings.HasPrefix(lines[i], "hint: ") {
			return lines[i-1] + " (" + lines[i] + ")"
		}
	}
	last := lines[len(lines)-1]
	return last[:min(len(last), 300)]
}

// Kill simulates a power loss. The link goes down first, so neither the node's processes nor its
// network stack can send any further packets.
func (l *Lab) Kill(ctx context.Context, name string) error {
	n, err := l.node(name)
	if err != nil {
		return err
	}
	if err := l.unplug(n); err != nil {
		return err
	}
	n.Killed = true
	if err := l.cutDisk(n); err != nil {
		return err
	}
	if err := l.save(); err != nil {
		return err
	}
	for _, find := range []func(*node) (process, bool){l.shim, l.agent} { // kill the shim first, or it restarts the agent
		if p, ok := find(n); ok {
			if err := p.kill(); err != nil {
				return err
			}
		}
	}
	if err := l.clear(ctx, n); err != nil {
		return fmt.Errorf("kill node %s: %w", name, err)
	}
	return nil
}

// clear removes everything that a power loss would destroy: processes, cgroups, mounts and runtime
// state.
func (l *Lab) clear(ctx context.Context, n *node) error {
	if err := l.clearCgroup(ctx, l.cgroup(n), l.namespace(n)); err != nil {
		return err
	}
	if err := errors.Join(clearUsers(l.dataDir(n)), unmountBelow(l.nodeDir(n))); err != nil {
		return err
	}
	return os.RemoveAll(filepath.Join(l.dataDir(n), "run"))
}

// clearCgroup kills the processes in the given network namespaces and then those in a cgroup, and
// removes the cgroup. Callers must not kill a host's processes first; see holdMountNamespaces.
func (l *Lab) clearCgroup(ctx context.Context, path string, netns ...string) error {
	running, err := cgroupProcesses(path)
	if err != nil {
		return err
	}
	release := holdMountNamespaces(running)
	defer release()

	if len(netns) > 0 {
		if err := killAll(ctx, thawAndList(path, netns...)); err != nil {
			return err
		}
	}
	if err := killAll(ctx, func() ([]process, error) { return cgroupProcesses(path) }); err != nil {
		return err
	}
	if poll(ctx, killTimeout, func() bool { err = removeCgroup(path); return err == nil }) {
		return nil
	}
	return err
}

// Stop kills only a node's agent, as if it had crashed. Its containers keep running.
func (l *Lab) Stop(ctx context.Context, name string) error {
	n, err := l.runningNode(name)
	if err != nil {
		return err
	}
	if err := os.WriteFile(l.holdFile(n), nil, 0o600); err != nil {
		return fmt.Errorf("disable agent restarts on node %s: %w", name, err)
	}
	err = killAll(ctx, func() ([]process, error) {
		if p, ok := l.agent(n); ok {
			return []process{p}, nil
		}
		return nil, nil
	})
	if err != nil {
		return fmt.Errorf("stop agent of node %s: %w", name, err)
	}
	return nil
}

// Start restarts a node's agent and waits until the agent responds. It powers a killed node on, and
// leaves all other failures in place. If the node was removed from the cluster, Start erases its
// data and joins it again.
func (l *Lab) Start(ctx context.Context, name string) error {
	if n, err := l.node(name); err == nil && n.Killed {
		mustRejoin := l.removed(n) // powerOn does not start such a node
		if err := l.powerOn(ctx, n); err != nil || !mustRejoin {
			return err
		}
	}
	if n, err := l.node(name); err == nil && !n.Killed && l.removed(n) {
		return l.rejoin(ctx, n)
	}
	n, err := l.runningNode(name)
	if err != nil {
		return err
	}
	if _, ok := l.shim(n); !ok {
		w, err := l.start(n)
		if err != nil {
			return err
		}
		return l.awaitAPI(ctx, w)
	}
	if err := os.Remove(l.holdFile(n)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("enable agent restarts on node %s: %w", name, err)
	}
	return l.awaitAPI(ctx, &launch{node: n, done: make(chan struct{})})
}

// rejoin wipes the data of a node that was removed from the cluster, and joins it as a new node.
func (l *Lab) rejoin(ctx context.Context, n *node) error {
	l.unblockDisks(n)
	if err := l.clear(ctx, n); err != nil {
		return fmt.Errorf("clear node %s: %w", n.Name, err)
	}
	if err := l.stopDisks(ctx, n.Name); err != nil {
		return err
	}
	if err := errors.Join(logfiles.Remove(l.dataDir(n)), os.RemoveAll(l.nodeDir(n))); err != nil {
		return err
	}
	n.Joined = false
	if err := l.save(); err != nil {
		return err
	}
	token, err := l.createToken(ctx, "")
	if err != nil {
		return err
	}
	return l.join(ctx, []*node{n}, token.GetToken())
}

// rejoinHint returns the hint for a node that was removed from the cluster.
func (l *Lab) rejoinHint(name string) string {
	return `run "skeind lab start ` + name + l.nameFlag() + `" to wipe the node and rejoin it to the cluster`
}

func (l *Lab) runningNode(name string) (*node, error) {
	n, err := l.node(name)
	if err == nil && n.Killed {
		err = hintError(`power it on with "skeind lab start `+name+l.nameFlag()+"\"", "node %s was killed and has no running agent", name)
	}
	if err == nil && l.removed(n) {
		err = hintError(l.rejoinHint(name), "node %s was removed from the cluster and has no running agent", name)
	}
	return n, err
}
