// Package containertest provides a fake container.Driver for cluster tests in virtual time, and a
// conformance suite that every Driver must pass. The fake uses package time and starts no
// goroutines, so a synctest bubble can end while containers are still running.
package containertest

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/runtime/container"
)

// Forever is the run time of a program that never exits on its own.
const Forever time.Duration = 1<<63 - 1

// A Process describes the behavior of a fake container.
type Process struct {
	Err            error         // returned by Start
	StartTime      time.Duration // how long Start takes
	Runs           time.Duration // time until the process exits on its own; may be 0 or Forever
	Code           int           // exit code after Runs; 128+n means signal n
	OOMKilled      bool
	IgnoresSIGTERM bool          // ignores SIGTERM
	TermTime       time.Duration // time from SIGTERM until the process exits with TermCode
	TermCode       int
	TermWrites     bool                // it keeps writing during TermTime
	Output         []container.LogLine // written at start; the Driver sets Time
	Message        string              // termination message, used if the Spec has a MessagePath
	Usage          container.Usage
	Ports          []uint16 // TCP ports that Listeners reports while the process runs
	UDPPorts       []uint16 // like Ports, for UDPSockets
	// Dial handles connections to the container's Pod. It returns the client's end, and must serve
	// the other end itself. If Dial is nil, the container does not listen.
	Dial func(network, address string) (net.Conn, error)
	// WaitIdle waits until the process has answered all pending connections. If WaitIdle is nil,
	// the process is always idle.
	WaitIdle func(ctx context.Context) error
	Echo     bool // echoes each line of stdin and exits at EOF
	// Exec runs a command in the container. If nil, every command exits immediately with code 0.
	Exec func(ctx context.Context, spec container.ExecSpec) (int, error)
}

// A Program returns the behavior of a container that is being started.
type Program func(spec container.Spec) Process

// RunForever is a Program that runs until it is stopped.
func RunForever(container.Spec) Process { return Process{Runs: Forever} }

// Driver is a fake container.Driver that starts no real processes.
type Driver struct {
	program Program
	now     func() time.Time // wall clock for timestamps

	freezing chan struct{} // semaphore held during Freeze

	watches container.Watches

	mu        sync.Mutex
	sandboxes map[string]container.Sandbox
	released  map[string]bool // sandboxes that have been released
	instances map[container.ID]*instance
	changed   chan struct{}
	starts    map[container.ID]int
	leases    map[string]*lease // by Pod
	frozen    map[string]bool   // by Pod
	profiles  map[string]bool   // seccomp profiles by name
	pid       int
}

var _ container.Driver = (*Driver)(nil)

type instance struct {
	status    container.Status
	spec      container.Spec
	proc      Process
	lines     []container.LogLine
	files     map[string]entry // files copied in, by path
	stdinOpen bool             // stdin is open
	timer     *time.Timer      // fires when the process exits, on its own or after SIGTERM
}

// New returns a Driver whose containers behave as program specifies.
func New(program Program) *Driver {
	return &Driver{
		program: program, now: time.Now, freezing: make(chan struct{}, 1), sandboxes: map[string]container.Sandbox{}, instances: map[container.ID]*instance{},
		released: map[string]bool{}, changed: make(chan struct{}), starts: map[container.ID]int{},
		leases: map[string]*lease{}, frozen: map[string]bool{}, profiles: map[string]bool{},
	}
}

// SetClock replaces time.Now as the source of timestamps. Call it before any other method.
func (d *Driver) SetClock(now func() time.Time) { d.now = now }

// AddProfile installs a seccomp profile on the fake node.
func (d *Driver) AddProfile(name string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.profiles[name] = true
}

// notify must be called with mu held.
func (d *Driver) notify(pod string) {
	d.watches.Notify(pod)
	close(d.changed)
	d.changed = make(chan struct{})
}

// Watch implements container.Driver.
func (d *Driver) Watch() *container.Watch { return d.watches.Watch() }

// Changed implements container.Driver.
func (d *Driver) Changed() <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.changed
}

// Features reports that all features are supported.
func (d *Driver) Features() container.Features { return container.Features{} }

// Prepare creates a Pod's sandbox.
func (d *Driver) Prepare(ctx context.Context, s container.Sandbox) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.sandboxes[s.Pod] = s
	delete(d.released, s.Pod)
	return ctx.Err()
}

// Start starts a container's program.
func (d *Driver) Start(ctx context.Context, spec container.Spec) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.instances[spec.ID] != nil {
		return nil
	}
	if _, ok := d.sandboxes[spec.ID.Pod]; !ok {
		return fmt.Errorf("start %s: sandbox of %s: %w", spec.ID, spec.ID.Pod, container.ErrNotFound)
	}
	spec.Sandbox = d.sandboxes[spec.ID.Pod]
	if err := spec.Check(); err != nil {
		return fmt.Errorf("start %s: %w", spec.ID, err)
	}
	if name := spec.Security.SeccompProfile; name != "" && !d.profiles[name] {
		return fmt.Errorf("start %s: seccomp profile %q: %w", spec.ID, name, container.ErrNoProfile)
	}
	if t := d.instances[spec.PIDTarget]; spec.PIDTarget != (container.ID{}) && (t == nil || t.status.State != container.Running || t.spec.ID.Pod != spec.ID.Pod) {
		return fmt.Errorf("start %s: target %s: %w", spec.ID, spec.PIDTarget, container.ErrNotFound)
	}
	p := d.program(spec)
	if p.StartTime > 0 {
		d.mu.Unlock()
		err := sleep(ctx, p.StartTime)
		d.mu.Lock()
		if err != nil {
			return fmt.Errorf("start %s: %w", spec.ID, err)
		}
		if _, ok := d.sandboxes[spec.ID.Pod]; !ok || d.instances[spec.ID] != nil {
			return nil // removed or started concurrently
		}
	}
	if p.Err != nil {
		return fmt.Errorf("start %s: %w", spec.ID, p.Err)
	}
	d.pid++
	now := d.now()
	b := &instance{spec: spec, proc: p, lines: slices.Clone(p.Output), status: container.Status{
		ID: spec.ID, State: container.Running, PID: d.pid, StartedAt: now, Labels: maps.Clone(spec.Labels), Allocation: spec.Resources.Allocation(),
	}}
	for i := range b.lines {
		b.lines[i].Time = now
	}
	b.stdinOpen = spec.Stdin
	if p.Echo && !spec.Stdin {
		p.Runs = 0 // stdin is at EOF
	}
	for _, dir := range spec.Volumes {
		b.mkdir(path.Clean("/" + dir))
	}
	d.instances[spec.ID] = b
	if l := d.leases[spec.ID.Pod]; l != nil && d.SinceBoot() >= l.kill {
		// The lease is enforced even on containers started after it expired.
		p.Runs = 0
		p.Code = exitKilled
		b.status.LeaseLost = true
	}
	d.starts[spec.ID]++
	if p.Runs == 0 {
		d.exit(b, p.Code, p.OOMKilled)
	} else if p.Runs != Forever {
		b.timer = time.AfterFunc(p.Runs, func() { d.lockAndExit(b, p.Code, p.OOMKilled) })
	}
	d.notify(spec.ID.Pod)
	return nil
}

func sleep(ctx context.Context, wait time.Duration) error {
	t := time.NewTimer(wait)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-t.C:
		return nil
	}
}

func (d *Driver) lockAndExit(b *instance, code int, oom bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.exit(b, code, oom)
}

// exit marks a container as exited, unless it already is. The caller must hold mu.
func (d *Driver) exit(b *instance, code int, oom bool) {
	if b.status.State == container.Exited {
		return
	}
	if b.timer != nil {
		b.timer.Stop()
	}
	delete(d.frozen, b.status.ID.Pod) // killing a container thaws its Pod
	b.status.State = container.Exited
	b.status.PID = 0
	b.status.FinishedAt = d.now()
	b.status.ExitCode = code
	b.status.OOMKilled = oom
	if code > 128 && code < 128+65 {
		b.status.Signal = code - 128
	}
	if b.spec.MessagePath != "" {
		b.status.Message = container.Clip([]byte(b.proc.Message), container.MaxMessage)
	}
	for _, other := range d.instances {
		if other.spec.PIDTarget == b.status.ID {
			d.exit(other, exitKilled, false)
		}
	}
	d.notify(b.status.ID.Pod)
}

// Resize changes the resources of a running container.
func (d *Driver) Resize(ctx context.Context, id container.ID, to container.Allocation) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	b := d.instances[id]
	if b == nil || b.status.State != container.Running {
		return fmt.Errorf("resize %s: %w", id, container.ErrNotFound)
	}
	if to.MemoryBytes > 0 && max(b.proc.Usage.UnreclaimedBytes, minMemory) > to.MemoryBytes {
		return container.ErrMemoryInUse
	}
	b.spec.Resources.Resize(to)
	b.status.Allocation = to
	d.notify(id.Pod)
	return ctx.Err()
}

// minMemory is the memory that every fake process uses, in bytes.
const minMemory = 64 << 10

// Stop sends SIGTERM and, after grace, SIGKILL.
func (d *Driver) Stop(ctx context.Context, id container.ID, grace time.Duration) error {
	d.mu.Lock()
	b := d.instances[id]
	if b == nil {
		d.mu.Unlock()
		return fmt.Errorf("stop %s: %w", id, container.ErrNotFound)
	}
	if b.status.State == container.Running && grace > 0 && !b.proc.IgnoresSIGTERM {
		if b.proc.TermTime == 0 {
			d.exit(b, b.proc.TermCode, false)
		} else {
			if b.timer != nil {
				b.timer.Stop()
			}
			b.timer = time.AfterFunc(b.proc.TermTime, func() { d.lockAndExit(b, b.proc.TermCode, false) })
		}
	}
	d.mu.Unlock()
	deadline := time.NewTimer(max(grace, 0))
	defer deadline.Stop()
	for {
		changed := d.Changed()
		if d.hasExited(b) {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("stop %s: %w", id, ctx.Err())
		case <-deadline.C:
			d.lockAndExit(b, 137, false)
		case <-changed:
		}
	}
}

// StopExtended is like Stop, but adds extension for a process with TermWrites.
func (d *Driver) StopExtended(ctx context.Context, id container.ID, grace, extension time.Duration) (killed bool, _ error) {
	d.mu.Lock()
	b := d.instances[id]
	d.mu.Unlock()

	if b != nil && b.proc.TermWrites && grace > 0 {
		grace += extension
	}
	wasRunning := b != nil && !d.hasExited(b)
	if err := d.Stop(ctx, id, grace); err != nil {
		return false, err
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	return wasRunning && b.status.ExitCode == exitKilled, nil
}

func (d *Driver) hasExited(b *instance) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return b.status.State == container.Exited
}

// Remove deletes a container.
func (d *Driver) Remove(ctx context.Context, id container.ID) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if b := d.instances[id]; b != nil {
		d.exit(b, 137, false)
		delete(d.instances, id)
		d.notify(id.Pod)
	}
	return ctx.Err()
}

// ReleaseSandbox marks a Pod's sandbox as released.
func (d *Driver) ReleaseSandbox(ctx context.Context, pod string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	for id, b := range d.instances {
		if id.Pod == pod && b.status.State == container.Running {
			return fmt.Errorf("release sandbox of %s: container %s is running", pod, id.Name)
		}
	}
	d.released[pod] = true
	return ctx.Err()
}

// Released reports whether a Pod's sandbox has been released.
func (d *Driver) Released(pod string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.released[pod]
}

// RemoveSandbox deletes a Pod's sandbox and containers.
func (d *Driver) RemoveSandbox(ctx context.Context, pod string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	for id, b := range d.instances {
		if id.Pod == pod {
			d.exit(b, 137, false)
			delete(d.instances, id)
			d.notify(pod)
		}
	}
	delete(d.sandboxes, pod)
	delete(d.released, pod)
	if l := d.leases[pod]; l != nil {
		l.killTimer.Stop()
		delete(d.leases, pod)
	}
	return ctx.Err()
}

// List returns all containers, or those of the given Pods.
func (d *Driver) List(ctx context.Context, pods ...string) ([]container.Status, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	out := make([]container.Status, 0, len(d.instances))
	for _, b := range d.instances {
		if len(pods) > 0 && !slices.Contains(pods, b.status.ID.Pod) {
			continue
		}
		s := b.status
		s.Labels = maps.Clone(s.Labels)
		out = append(out, s)
	}
	slices.SortFunc(out, func(a, b container.Status) int {
		return cmp.Or(cmp.Compare(a.ID.Pod, b.ID.Pod), cmp.Compare(a.ID.Name, b.ID.Name), cmp.Compare(a.ID.Attempt, b.ID.Attempt))
	})
	return out, ctx.Err()
}

// Sandboxes returns all sandboxes.
func (d *Driver) Sandboxes(ctx context.Context) ([]container.Sandbox, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.SortedFunc(maps.Values(d.sandboxes), func(a, b container.Sandbox) int { return cmp.Compare(a.Pod, b.Pod) }), ctx.Err()
}
