// Package container defines the types that describe a node's containers and the Driver interface
// that runs them. The package has no dependencies on kernel interfaces or on cluster code.
package container

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/netip"
	"strings"
	"time"
	"unicode"
)

// ErrNotFound indicates that a container or sandbox does not exist on this node.
var ErrNotFound = errors.New("not found")

// An ID identifies one run of a container. A restart is a new attempt, and therefore a new
// container.
type ID struct {
	Pod     string // Pod UID
	Name    string // container name within the Pod
	Attempt int    // 0 for the first run
}

func (id ID) String() string { return fmt.Sprintf("%s.%s.%d", id.Pod, id.Name, id.Attempt) }

// A Sandbox holds what a Pod's containers share: network, IPC, hostname and optionally the PID
// namespace. The sandbox has a process of its own only if the containers share a PID namespace.
// That process is not a container.
type Sandbox struct {
	Pod         string // Pod UID
	Namespace   string // Pod namespace, for users inspecting the host
	Name        string // Pod name
	Hostname    string
	Domainname  string `json:",omitempty"` // the NIS domain name
	Names       string `json:",omitempty"` // the Pod's names in /etc/hosts, canonical first; defaults to Hostname
	HostNetwork bool   // use the host network; IPC and hostname remain private
	SharePIDs   bool   `json:",omitempty"` // share one PID namespace among the Pod's containers
	HostPIDs    bool   `json:",omitempty"` // use the host's PID namespace
	HostIPC     bool   `json:",omitempty"` // share IPC and /dev/shm with the host
	Hosts       string `json:",omitempty"` // extra /etc/hosts lines, each ending in a newline
	Users       bool   `json:",omitempty"` // use a user namespace whose IDs map to no host user
	Resolv      string `json:",omitempty"` // content of /etc/resolv.conf; if empty, the image's file is used
	// EtcOwner, if set, makes all containers share the files hosts, hostname and resolv.conf in /etc. It
	// is the name of the only container whose start resets them.
	EtcOwner string `json:",omitempty"`
	// Address is the Pod's IP address on the cluster network. If it is zero and HostNetwork is
	// false, the Pod has only a loopback interface. MTU is the MTU of the Pod's interface, in
	// bytes.
	Address netip.Addr `json:",omitzero"`
	MTU     int        `json:",omitempty"`
	// CPUShares is the Pod's CPU weight relative to other Pods, in millicores. It has the same
	// scale as Resources.CPUShares, the weight of a container within its Pod. Zero selects the
	// minimum.
	CPUShares int64 `json:",omitempty"`
	// Resolver redirects DNS queries sent to a loopback address in the Pod to a nameserver. It
	// requires Address. The zero value sets up no redirect.
	Resolver Redirect `json:",omitzero"`
	// GatewayTo receives the connections to the Pod's default gateway. It is optional, and requires Resolver.
	GatewayTo netip.Addr `json:",omitzero"`
}

// A Redirect forwards traffic from one address to another.
type Redirect struct{ From, To netip.Addr }

// Features describes container features that not every node supports.
type Features struct {
	Users error // why user namespaces are unavailable; nil if they work
}

// A Spec describes a container to run. The Driver uses it as is, because the caller has already
// applied defaults and policy.
type Spec struct {
	ID         ID
	Sandbox    Sandbox
	RootFS     []Mount // one layered file system, as returned by the image store
	Args       []string
	Env        []string // K=V
	Cwd        string
	User       string   // "", "1000", "redis", "1000:1000" or "redis:redis"; names are resolved in the image
	Groups     []uint32 // supplementary group IDs
	GroupNames []string `json:",omitempty"` // supplementary groups, resolved in the image
	Umask      *uint32  `json:",omitempty"` // nil means 022
	// UserGroups adds the user's supplementary groups from the image even if User specifies a
	// group.
	UserGroups bool
	Mounts     []Mount
	// Volumes are absolute paths of directories in the root file system. They are created if
	// missing, and are writable even if the root file system is read-only. They are deleted with
	// the root file system. Paths under Mounts or under a kernel file system are ignored.
	Volumes   []string
	Resources Resources
	Security  Security
	Ulimits   []Ulimit          // per process, in addition to the Driver's open file limit
	Sysctls   map[string]string // sysctls for the Pod's namespaces, by dotted name
	Labels    map[string]string // stored with the container and returned by List
	Stdin     bool              // keep stdin open for Attach
	StdinOnce bool              // close stdin when the first attached client's input ends
	TTY       bool              // allocate a terminal
	// StopSignal is the signal that Stop sends first: "SIGQUIT", "QUIT" or "3". If it is empty or
	// unknown to the kernel, SIGTERM is used.
	StopSignal string
	// MessagePath is the file in which the container may write a termination message, which is
	// reported as Status.Message. An empty path disables termination messages.
	MessagePath string
	LogLimit    int64 // bytes of logs kept on disk; 0 means 10 MiB in two files, and -1 none
	// PIDTarget, if not zero, is a running container of the Pod whose PID namespace this container
	// joins. This container is killed when that one exits.
	PIDTarget ID   `json:",omitzero"`
	DockerEnv bool `json:",omitempty"` // create the empty file /.dockerenv, as Docker does
}

// A Mount holds the arguments of mount(2). Target is empty for a root file system.
type Mount struct {
	Type    string
	Source  string
	Target  string
	Options []string
	// Device marks Source as a host device. The container may read, write and mknod it, or only
	// read it if Options contains "ro".
	Device bool
	// Owner, if not nil, changes the ownership of the files in a bind mount that are not
	// world-readable.
	Owner *Owner
}

// An Owner is the fallback owner of mounted files. The files normally belong to the container's
// user. If that user is root, they belong to Owner instead, because the program may drop privileges
// to another user.
type Owner struct{ UID, GID uint32 }

// Resources holds a container's resource limits. Zero means unlimited.
type Resources struct {
	CPUMilli    int64 // millicores
	CPUShares   int64 // relative weight in millicores, from the request; 0 selects the minimum
	MemoryBytes int64
	PIDs        int64
	OOMScoreAdj int
	CPUSet      string `json:",omitempty"` // allowed CPUs, such as "0-2,5"
	// MemoryRequest has no effect. It is reported in the container's Status.
	MemoryRequest int64 `json:",omitempty"`
}

// An Allocation holds the fields of Resources that can be changed while a container is running.
type Allocation struct{ CPUMilli, CPUShares, MemoryBytes, MemoryRequest int64 }

// Allocation returns the CPU and memory settings.
func (r *Resources) Allocation() Allocation {
	return Allocation{r.CPUMilli, r.CPUShares, r.MemoryBytes, r.MemoryRequest}
}

// Resize replaces the CPU and memory settings.
func (r *Resources) Resize(to Allocation) {
	r.CPUMilli = to.CPUMilli
	r.CPUShares = to.CPUShares
	r.MemoryBytes = to.MemoryBytes
	r.MemoryRequest = to.MemoryRequest
}

// ErrMemoryInUse indicates that a container uses more memory than a new limit allows.
var ErrMemoryInUse = errors.New("it uses more memory than the new limit")

// A Ulimit is a resource limit that applies to each process in a container.
type Ulimit struct {
	Name       string // Docker's name, such as "nofile"
	Soft, Hard uint64 // in the kernel's unit, or Unlimited
}

// Unlimited disables a Ulimit.
const Unlimited uint64 = math.MaxUint64

// Security holds a container's security settings. The zero value selects Docker's default
// capabilities, seccomp profile and masked paths, and sets no_new_privs.
type Security struct {
	// RaisesLimits is set if Resources exceeds what an unprivileged container may request.
	RaisesLimits             bool `json:",omitempty"`
	Privileged               bool
	AllowPrivilegeEscalation bool
	ReadOnlyRoot             bool
	AddCapabilities          []string // "NET_ADMIN", without CAP_
	DropCapabilities         []string // "ALL" drops all
	Unconfined               bool     // no seccomp profile
	SeccompProfile           string   // path in the node's profile directory; empty selects Docker's profile
	AppArmor                 AppArmor `json:",omitzero"`
	Allowed                  Allowed  // which of the above the namespace permits
}

// State is a container's lifecycle state.
type State string

// Container states. A container that was never started is not listed.
const (
	Running State = "running"
	Exited  State = "exited"
)

// Status is the state of a container as observed on disk and in the kernel.
type Status struct {
	ID         ID
	State      State
	PID        int
	StartedAt  time.Time
	FinishedAt time.Time
	// ExitCode is 128+n if the container was killed by signal n, and -1 if it is unknown.
	ExitCode  int
	Signal    int
	OOMKilled bool
	LeaseLost bool // killed because the Pod's lease expired
	// Interrupted is true if the container was stopped for a host shutdown or a resize. It is
	// set by the caller that stopped the container, and not by the driver.
	Interrupted bool
	// Stale is true if the host has rebooted since the container ran, so its sandbox no longer
	// exists. Anything that the container prepared for the Pod's other containers may be lost.
	Stale   bool
	Message string // tail of the file at MessagePath; valid UTF-8, at most MaxMessage bytes
	Labels  map[string]string

	Allocation Allocation // as started or last resized
}

// Succeeded reports whether an exited container has completed its work.
func (s Status) Succeeded() bool { return s.ExitCode == 0 && !s.Interrupted }

// MaxMessage is the maximum size of a termination message in bytes, as in Kubernetes.
const MaxMessage = 4096

// Clip returns the last limit bytes of text as valid UTF-8, without leading and trailing NUL bytes
// and white space.
func Clip(text []byte, limit int) string {
	text = text[max(0, len(text)-limit):]
	text = bytes.TrimFunc(text, func(r rune) bool { return r == 0 || unicode.IsSpace(r) })
	return strings.ToValidUTF8(string(text), "?")
}

// An ExecSpec describes a command to run in a running container.
type ExecSpec struct {
	Args   []string
	User   string // same syntax as Spec.User; defaults to the container's user
	Dir    string // working directory; defaults to the container's
	Env    []string
	TTY    bool
	Stdin  io.Reader // may be nil
	Stdout io.Writer
	Stderr io.Writer // unused with TTY
	Resize <-chan Size
	Size   Size // initial terminal size; zero if unknown
	// Started, if not nil, is called once the runtime has entered the container and started the
	// command. It must not block. A caller that times the command from then on cancels the context
	// with the cause context.DeadlineExceeded, which has the same effect as a deadline.
	Started func()
}

// An AttachSpec holds the streams to attach to a running container.
type AttachSpec struct {
	Stdin  io.Reader // may be nil; with StdinOnce, EOF closes the container's stdin
	Stdout io.Writer
	Stderr io.Writer // unused if the container has a terminal
	Resize <-chan Size
	Size   Size // initial terminal size; zero if unknown
	Replay bool // first send all retained output
}

// A CopySpec specifies where to extract a tar stream. If Archive is set, all entries are extracted
// into the directory Path, which is created if missing. Otherwise the stream holds a single file or
// directory. That entry is placed inside Path if Path is an existing directory, and is named Path
// otherwise.
type CopySpec struct {
	Path    string
	Archive bool
}

// ErrNoInput indicates that a container was started without stdin.
var ErrNoInput = errors.New("the container was started without stdin")

// ErrThawed indicates that frozen Pods resumed before the work passed to Freeze had finished.
var ErrThawed = errors.New("the Pod resumed too early")

// Size is a terminal size, in characters.
type Size struct{ Columns, Rows uint16 }

// LogOptions selects which part of a container's output to read.
type LogOptions struct {
	Since  time.Time // zero starts at the oldest retained line
	Tail   int64     // number of lines from the end; -1 for all
	Follow bool      // read until the container exits and its output is drained
	Exact  bool      // a last line without a newline stays partial after the container has exited
}

// A LogLine is one line of output without its newline, or a fragment of a long line.
type LogLine struct {
	Time    time.Time
	Stderr  bool
	Partial bool // continued in the next LogLine
	Text    []byte
}

// A Driver runs containers on this node. All methods are idempotent.
type Driver interface {
	// Features returns the optional features that this node supports.
	Features() Features
	// Prepare creates a Pod's sandbox.
	Prepare(ctx context.Context, sandbox Sandbox) error
	// Start starts a container in its Pod's sandbox, which must exist, and returns once the process
	// is running. It does nothing if a container with this ID was started before, whatever its
	// state.
	Start(ctx context.Context, spec Spec) error
	// Stop sends the stop signal, sends SIGKILL to all of the container's processes after grace,
	// and waits for the container to exit. It does nothing if the container has already exited.
	Stop(ctx context.Context, id ID, grace time.Duration) error
	// StopExtended is like Stop for a container that may have data to save. If its first process does
	// not handle the stop signal, or exits early, the signal goes to the descendants that handle it.
	// Once any process has, SIGKILL is delayed by up to extension while the container keeps writing.
	// killed reports whether SIGKILL was needed, which the exit code may not show.
	StopExtended(ctx context.Context, id ID, grace, extension time.Duration) (killed bool, err error)
	// Resize changes the CPU and memory of a running container. It returns ErrMemoryInUse, and changes
	// nothing, if the container would be killed for exceeding the new memory limit.
	Resize(ctx context.Context, id ID, to Allocation) error
	// Remove deletes a container, its root file system and its logs. A running container is killed
	// first.
	Remove(ctx context.Context, id ID) error
	// ReleaseSandbox frees the kernel resources of a terminated Pod: its namespaces, shared memory
	// and cgroup. The Pod's containers remain listed and keep their logs. ReleaseSandbox fails if a
	// container is running.
	ReleaseSandbox(ctx context.Context, pod string) error
	// RemoveSandbox deletes a Pod's namespaces, cgroup and directory, and any remaining containers.
	RemoveSandbox(ctx context.Context, pod string) error
	// List returns the Driver's containers, or only those of the given Pods. It reflects the state
	// on disk and in the kernel, so it is accurate after an agent restart.
	List(ctx context.Context, pods ...string) ([]Status, error)
	// Sandboxes returns the sandboxes on this node.
	Sandboxes(ctx context.Context) ([]Sandbox, error)
	// Changed returns a channel that is closed when the result of List changes. Call it before
	// List.
	Changed() <-chan struct{}
	// Watch returns a Watch that collects the Pods whose List or LeaseFreeze results change from now
	// on.
	Watch() *Watch
	// Exec runs a command in a running container and returns its exit code.
	Exec(ctx context.Context, id ID, spec ExecSpec) (int, error)
	// Attach connects to the stdin and output of a running container. It returns the exit code once
	// the container has exited and all output is delivered. Several clients may attach at once.
	Attach(ctx context.Context, id ID, spec AttachSpec) (int, error)
	// CopyOut writes a tar archive of a path in a running container, read as the container's user.
	// Entry names start with the last element of the path, and links are preserved. It returns
	// user-facing notices about skipped files.
	CopyOut(ctx context.Context, id ID, path string, w io.Writer) (notices []string, err error)
	// CopyIn extracts a tar archive in a running container, with the permissions of the container's
	// user. It returns user-facing notices about skipped files.
	CopyIn(ctx context.Context, id ID, spec CopySpec, r io.Reader) (notices []string, err error)
	// Logs calls the function each for every line of the container's output, in order. It returns
	// when the output is exhausted, the function returns an error, or ctx is done.
	Logs(ctx context.Context, id ID, opt LogOptions, each func(LogLine) error) error
	// Dial connects to address from inside the Pod's network namespace.
	Dial(ctx context.Context, pod, network, address string) (net.Conn, error)
	// WaitIdle waits until the Pod has accepted and answered all pending connections to its TCP
	// ports. It returns immediately for a Pod on the host network.
	WaitIdle(ctx context.Context, pod string) error
	// SinceBoot reads the clock used for leases. It advances during suspend and is not affected by
	// changes to the wall clock.
	SinceBoot() time.Duration
	// Lease sets two deadlines, as durations since boot, for all processes in a Pod's sandbox. At
	// the freeze deadline, the processes are frozen until the lease is extended. At the kill
	// deadline, they are killed, as is any process started afterwards. The deadlines are enforced
	// even if the caller dies. A Pod that never had a lease runs indefinitely.
	Lease(ctx context.Context, pod string, freeze, kill time.Duration) error
	// LeaseFreeze returns when a Pod was last frozen because any of its leases had expired, and when
	// it resumed, as durations since boot. end is 0 while the Pod is frozen. Both are 0 if that has
	// never happened. Calls of Freeze do not count.
	LeaseFreeze(pod string) (start, end time.Duration)
	// Freeze pauses all processes of the given Pods, calls work, and resumes the Pods. If work has
	// not returned after timeout, the Pods resume anyway, even if the caller has died. In that case
	// work's context is canceled and Freeze returns ErrThawed. Freeze also returns ErrThawed if one
	// of the Pods is killed in the meantime. While a Pod is frozen, commands run in it and
	// connections to it block.
	Freeze(ctx context.Context, pods []string, timeout time.Duration, work func(context.Context) error) error
	// Usage returns the current resource usage of the running containers in the Pods with the given
	// UIDs, or in all Pods if none is given.
	Usage(ctx context.Context, pods ...string) ([]Usage, error)
}

// Usage is a container's cumulative and current resource usage.
type Usage struct {
	ID  ID
	At  time.Time     // sample time
	CPU time.Duration // cumulative CPU time

	// Periods counts CPU quota periods. In each period the container runs until it reaches its
	// limit and is throttled for the remainder. Periods is zero for a container without a CPU
	// limit.
	Periods       int64
	Throttled     int64         // periods in which it was throttled
	ThrottledTime time.Duration // time throttled, summed over all threads

	MemoryBytes      int64 // working set: excludes inactive file pages
	ChargedBytes     int64 // all memory charged to the cgroup
	AnonymousBytes   int64 // not backed by a file
	FileBytes        int64 // page cache, including tmpfs
	UnreclaimedBytes int64 // not reclaimable: excludes disk-backed file pages

	// PIDs and Processes are set only when Usage is called for all Pods.
	PIDs      int64 // threads in all processes
	Processes int64
}
