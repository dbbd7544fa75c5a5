package lab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"text/tabwriter"

	"golang.org/x/sync/errgroup"
)

const (
	maxHosts   = 20
	hostPrefix = "h"
)

// hostSet describes a lab that has hosts instead of nodes. A host is a container that boots systemd
// and starts out without skein.
type hostSet struct {
	Image   string `json:"image"` // root file system, shared by all hosts and never written
	Count   int    `json:"count"`
	Private bool   `json:"private,omitempty"` // the hosts also share a private network
	// Visitors adds IPv6, a neighbor on the hosts' link, and a visitor behind a router.
	Visitors bool `json:"visitors,omitempty"`
}

// HostOptions configures UpHosts. A zero field keeps the lab's current value, or selects the
// default for a new lab.
type HostOptions struct {
	Name     string
	Hosts    int
	Image    string // directory built by hosts/image.sh; required for a new lab
	Private  bool
	Visitors bool
	Disk     int64     // size of each host's virtual disk in bytes; default none
	Out      io.Writer // receives progress messages
}

// UpHosts creates a lab of empty hosts, or adds hosts to it and starts those that are off. It
// returns when every host accepts SSH connections.
func UpHosts(ctx context.Context, o HostOptions) error {
	l, err := create(ctx, o.Name, o.Disk > 0, o.Out)
	if err != nil {
		return err
	}
	defer func() { _ = l.Close() }()
	if err := l.configureHosts(o); err != nil {
		l.abandon(ctx)
		return err
	}
	if err := errors.Join(l.ensureHostNetwork(), l.ensureWorkstation(ctx)); err != nil {
		return err
	}
	var g errgroup.Group
	for _, h := range l.hosts() {
		g.Go(func() error { return l.StartHost(ctx, h.Name) })
	}
	return g.Wait()
}

func (l *Lab) configureHosts(o HostOptions) error {
	recreate := `delete it first with "skeind lab down` + l.nameFlag() + `"`
	if len(l.Nodes) > 0 {
		return usageError(recreate+", or choose another --name", "lab %q has nodes and cannot also have hosts", l.Name)
	}
	image := o.Image
	if image != "" {
		var err error
		if image, err = filepath.Abs(image); err != nil {
			return err
		}
	}
	set := *cmp.Or(l.Hosts, &hostSet{Image: image, Private: o.Private, Visitors: o.Visitors})
	count := cmp.Or(o.Hosts, set.Count, defaultNodes)
	switch _, err := os.Stat(filepath.Join(set.Image, hostInit)); {
	case count < 1 || count > maxHosts:
		return usageError("", "invalid --hosts %d: must be 1 to %d", count, maxHosts)
	case count < set.Count:
		return usageError(recreate, "lab %q has %d hosts and cannot shrink", l.Name, set.Count)
	case o.Private && !set.Private || image != "" && image != set.Image || l.Hosts != nil && o.Disk > 0 && o.Disk != l.Disk:
		return usageError(recreate, "lab %q already exists with a different --image, --private or --disk", l.Name)
	case o.Visitors && !set.Visitors:
		return usageError(recreate, "lab %q already exists without --visitors", l.Name)
	case set.Image == "" || err != nil:
		return usageError(`build one with "make hosts-image" in a checkout, and pass --image .cache/hosts`, "--image must be a root file system that contains systemd")
	}
	set.Count = count
	l.Hosts = &set
	l.Disk = max(l.Disk, o.Disk)
	return l.save()
}

func (l *Lab) hosts() []*node {
	var out []*node
	for i := 1; l.Hosts != nil && i <= l.Hosts.Count; i++ {
		out = append(out, prefixedNode(hostPrefix, i))
	}
	return out
}

func (l *Lab) requireHosts() error {
	if l.Hosts == nil {
		return usageError(`see "skeind lab --help" for the commands that act on nodes`, "lab %q has nodes, not hosts", l.Name)
	}
	return nil
}

// host returns the host with the given name.
func (l *Lab) host(name string) (*node, error) {
	if err := l.requireHosts(); err != nil {
		return nil, err
	}
	all := l.hosts()
	if i := slices.IndexFunc(all, func(h *node) bool { return h.Name == name }); i >= 0 {
		return all[i], nil
	}
	return nil, usageError(`list the hosts with "skeind lab status`+l.nameFlag()+`"`, "lab %q has no host %q", l.Name, name)
}

// hostStorage returns the directory that holds everything that h writes.
func (l *Lab) hostStorage(h *node) string {
	if l.Disk > 0 {
		return l.dataDir(h)
	}
	return l.nodeDir(h)
}

// Paths of a host's files. Its root directory is an overlay of hostFiles on the image. /var/lib is
// a plain directory, because the agent's own overlays cannot be stored on an overlay.
func (l *Lab) hostFiles(h *node) string  { return filepath.Join(l.hostStorage(h), "files") }
func (l *Lab) hostVarLib(h *node) string { return filepath.Join(l.hostStorage(h), "lib") }
func (l *Lab) hostLog(h *node) string    { return filepath.Join(l.nodeDir(h), "boot.log") }
func (l *Lab) hostPID(h *node) string    { return filepath.Join(l.nodeDir(h), "supervisor.pid") }

// supervisor returns the process that runs superviseHost for h. It exists while the host is on.
func (l *Lab) supervisor(h *node) (process, bool) { return readPID(l.hostPID(h), l.switchName()) }

// StartHost powers a host on, unless it is on, and waits until it has booted.
func (l *Lab) StartHost(ctx context.Context, name string) error {
	h, err := l.host(name)
	if err != nil {
		return err
	}
	if _, on := l.supervisor(h); !on {
		l.printf("starting %s", h.Name)
		if err := l.attach(ctx, h); err != nil {
			return err
		}
		if err := l.provision(ctx, h); err != nil {
			return fmt.Errorf("create host %s: %w", h.Name, err)
		}
		if err := l.startSupervisor(h); err != nil {
			return fmt.Errorf("start host %s: %w", h.Name, err)
		}
	}
	var bootErr error
	poll(ctx, readyTimeout, func() bool {
		if _, on := l.supervisor(h); !on {
			bootErr = errors.New(cmp.Or(lastLine(l.hostLog(h)), "systemd exited"))
			return true
		}
		bootErr = l.awaitSystemd(ctx, h)
		return bootErr == nil || !sleep(ctx, 10*pollInterval)
	})
	if bootErr != nil {
		journal := filepath.Join(l.hostFiles(h), "var/log/journal")
		return hintError(`read its journal with "journalctl --directory `+journal+`"`, "host %s did not boot: %v", h.Name, bootErr)
	}
	return nil
}

// startSupervisor starts the supervisor in the switch's namespace, where Down finds it.
func (l *Lab) startSupervisor(h *node) error {
	log, err := os.Create(l.hostLog(h))
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command(l.exe, "lab", "hosts", "supervise", "--name", l.Name, h.Name)
	cmd.Dir = "/"
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := inNamespace(l.switchName(), cmd.Start); err != nil {
		return err
	}
	go func() { _ = cmd.Wait() }() // the supervisor logs why it exited
	return os.WriteFile(l.hostPID(h), []byte(strconv.Itoa(cmd.Process.Pid)), 0o600)
}

// KillHost cuts a host's power. Writes that were not synced are lost only if it has a virtual disk.
func (l *Lab) KillHost(ctx context.Context, name string) error {
	h, err := l.host(name)
	if err != nil {
		return err
	}
	err = killAll(ctx, func() ([]process, error) {
		if p, ok := l.supervisor(h); ok {
			return []process{p}, nil
		}
		return nil, nil
	})
	if err == nil {
		err = errors.Join(l.disconnectHost(h), l.cutDisk(h), l.clearHost(ctx, h), unmountBelow(l.nodeDir(h)))
	}
	if err != nil {
		return fmt.Errorf("kill host %s: %w", name, err)
	}
	return nil
}

// clearHost removes what does not survive a boot. The links go first, so that the host's peers are
// not told that its connections have closed. Mounts disappear with the host's mount namespace.
func (l *Lab) clearHost(ctx context.Context, h *node) error {
	if err := l.disconnectHost(h); err != nil {
		return err
	}
	if err := l.clearCgroup(ctx, l.cgroup(h)); err != nil {
		return err
	}
	return unpinNamespace(l.namespace(h))
}

// showHosts prints the table of hosts.
func (l *Lab) showHosts(w io.Writer) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "HOST\tPOWER\tADDRESSES")
	for _, h := range l.hosts() {
		power := "off"
		if _, on := l.supervisor(h); on {
			power = "on"
		}
		var addrs []string
		for _, n := range l.hostNetworks() {
			addrs = append(addrs, n.addr(h.number()).String())
		}
		fmt.Fprintf(t, "%s\t%s\t%s\n", h.Name, power, strings.Join(addrs, ", "))
	}
	return t.Flush()
}
