package lab

import (
	"fmt"
	"io"
	"math"
	"os/exec"
	"strconv"
	"strings"
	"text/tabwriter"

	"golang.org/x/sys/unix"
)

// Row is one row of "lab status".
type Row struct {
	Node    string
	State   string // running, stopped, killed, starting (shim but no agent), down (no shim), removed or disk-hangs
	PID     int    // the agent's PID, or 0
	Address string
	Link    string
}

// Status returns the state of each node as observed in the kernel.
func (l *Lab) Status() []Row {
	var out []Row
	for _, n := range l.Nodes {
		r := Row{Node: n.Name, Address: l.public(n).String(), Link: l.linkStatus(n)}
		if l.diskHangs(n) { // the pid files are on that disk
			r.State = "disk-hangs"
			out = append(out, r)
			continue
		}
		agent, running := l.agent(n)
		_, hasShim := l.shim(n)
		switch {
		case n.Killed:
			r.State = "killed"
		case running:
			r.State = "running"
			r.PID = agent.PID
		case l.removed(n):
			r.State = "removed"
		case l.held(n):
			r.State = "stopped"
		case hasShim:
			r.State = "starting"
		default:
			r.State = "down"
		}
		out = append(out, r)
	}
	return out
}

// show prints the table of nodes.
func (l *Lab) show(w io.Writer) error {
	if l.Hosts != nil {
		return l.showHosts(w)
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	_, _ = fmt.Fprintln(t, "NODE\tSTATE\tPID\tADDRESS\tLINK") // Flush reports any error
	for _, r := range l.Status() {
		pid := "-"
		if r.PID > 0 {
			pid = strconv.Itoa(r.PID)
		}
		_, _ = fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\n", r.Node, r.State, pid, r.Address, r.Link)
	}
	if err := t.Flush(); err != nil {
		return err
	}
	return l.showPublished(w)
}

// Exec replaces this process with a command that runs in a node's network namespace. It returns
// only on failure.
func (l *Lab) Exec(name string, argv, env []string) error {
	n, err := l.node(name)
	if err != nil {
		return err
	}
	path, err := exec.LookPath(argv[0])
	if err != nil {
		return hintError("", "program %q not found on this host", argv[0])
	}
	return inNamespace(l.namespace(n), func() error {
		if err := unix.Exec(path, argv, env); err != nil {
			return fmt.Errorf("start %s in node %s: %w", argv[0], name, err)
		}
		return nil
	})
}

// parsePercent parses a percentage such as 5% or 0.5% and returns it as a fraction.
func parsePercent(text string) (float64, error) {
	p, err := strconv.ParseFloat(strings.TrimSuffix(text, "%"), 64)
	if err != nil || math.IsNaN(p) || p < 0 || p > 100 {
		return 0, usageError("for example --loss 5%", "invalid --loss %q: must be 0%% to 100%%", text)
	}
	return p / 100, nil
}

func percent(fraction float64) string {
	return strconv.FormatFloat(fraction*100, 'g', 4, 64) + "%"
}
