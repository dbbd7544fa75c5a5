package lab

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"
)

const (
	// starvePeriod is the period of a CPU quota in microseconds, and the longest that the kernel
	// allows. An agent that has used its quota is paused until the next period.
	starvePeriod = 1_000_000
	// minCPU corresponds to the kernel's smallest quota, one millisecond.
	minCPU = 0.001
)

func starveCommand() *cli.Command {
	const usage = "[NODE…] [--cpu 0.2%]"
	return &cli.Command{
		Name: "starve", ArgsUsage: "[NODE…]", Usage: "limit the CPU time of the named agents, or of all agents",
		Flags: flags(&cli.StringFlag{Name: "cpu", Usage: "`PERCENT` of a core that each agent can use", Value: "0.2%"}),
		Action: func(c *cli.Context) error {
			names, err := operands(c, 0, -1, usage)
			if err != nil {
				return err
			}
			share, err := parsePercent(c.String("cpu"))
			if err != nil || share < minCPU {
				return usageError("for example --cpu 0.2%", "invalid --cpu %s: must be 0.1%% to 100%%", c.String("cpu"))
			}
			return withLock(c, func(l *Lab) error { return l.Starve(share, names...) })
		},
	}
}

// Starve limits the shim and the agent of each named node to a share of one core, until Heal is
// called. Without names, it limits all nodes that are running.
func (l *Lab) Starve(share float64, names ...string) error {
	for _, name := range names {
		if _, err := l.runningNode(name); err != nil {
			return err
		}
	}
	cpu, err := findCPUController()
	if err != nil {
		return err
	}
	starved := false
	for _, n := range l.Nodes {
		shim, running := l.shim(n)
		if !running || len(names) > 0 && !slices.Contains(names, n.Name) {
			continue
		}
		pids := []int{shim.PID}
		if agent, ok := l.agent(n); ok {
			pids = append(pids, agent.PID)
		}
		n.CPU = share
		starved = true
		if err := errors.Join(cpu.limit(l.starvedCgroup(n), share), cpu.move(l.starvedCgroup(n), pids...)); err != nil {
			return errors.Join(fmt.Errorf("starve node %s: %w", n.Name, err), l.save())
		}
	}
	if !starved {
		return hintError(`see "skeind lab status`+l.nameFlag()+`"`, "there is no running agent to starve")
	}
	return l.save()
}

// starvedCgroup is outside the node's own cgroup, which its agent manages.
func (l *Lab) starvedCgroup(n *node) string { return l.cgroup(n) + "-starved" }

// healCPUs moves the starved processes to the caller's cgroup, where a new node would start too.
func (l *Lab) healCPUs() error {
	for _, n := range l.Nodes {
		if n.CPU == 0 {
			continue
		}
		cpu, err := findCPUController()
		if err == nil {
			err = cpu.release(l.starvedCgroup(n))
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove the CPU limit of node %s: %w", n.Name, err)
		}
		n.CPU = 0
	}
	return nil
}

// cpuController is the cgroup hierarchy that has the cpu controller.
type cpuController struct {
	root string // mount point
	own  string // this process's cgroup
	v2   bool
}

func findCPUController() (cpuController, error) {
	text, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return cpuController{}, err
	}
	unified := cpuController{root: "/sys/fs/cgroup", v2: true}
	for line := range strings.Lines(string(text)) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, path, _ := strings.Cut(rest, ":")
		if slices.Contains(strings.Split(controllers, ","), "cpu") {
			return cpuController{root: "/sys/fs/cgroup/cpu", own: path}, nil
		}
		if controllers == "" {
			unified.own = path
		}
	}
	return unified, nil
}

func (c cpuController) write(group, file, value string) error {
	return os.WriteFile(filepath.Join(c.root, group, file), []byte(value), 0)
}

// limit creates a cgroup with a share of one core.
func (c cpuController) limit(group string, share float64) error {
	if err := os.MkdirAll(filepath.Join(c.root, group), 0o750); err != nil {
		return err
	}
	quota, period := strconv.Itoa(int(share*starvePeriod)), strconv.Itoa(starvePeriod)
	if !c.v2 {
		return errors.Join(c.write(group, "cpu.cfs_period_us", period), c.write(group, "cpu.cfs_quota_us", quota))
	}
	parent := "/"
	for name := range strings.SplitSeq(strings.Trim(group, "/"), "/") {
		if err := c.write(parent, "cgroup.subtree_control", "+cpu"); err != nil {
			return err
		}
		parent = filepath.Join(parent, name)
	}
	return c.write(group, "cpu.max", quota+" "+period)
}

// release removes a cgroup's limit and moves its processes to this process's cgroup.
func (c cpuController) release(group string) error {
	file := "cpu.cfs_quota_us"
	unlimited := "-1"
	if c.v2 {
		file = "cpu.max"
		unlimited = "max"
	}
	if err := c.write(group, file, unlimited); err != nil {
		return err
	}
	members, err := cgroupProcesses(group)
	for _, p := range members {
		err = errors.Join(err, c.move(c.own, p.PID))
	}
	return err
}

// move moves processes to a cgroup, and ignores those that have exited.
func (c cpuController) move(group string, pids ...int) error {
	for _, pid := range pids {
		if err := c.write(group, "cgroup.procs", strconv.Itoa(pid)); err != nil && !errors.Is(err, unix.ESRCH) {
			return err
		}
	}
	return nil
}
