package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// labName is the name of the lab in chapters that run one lab at a time.
const labName = "bench"

// A lab is a cluster on this host.
type lab struct {
	b    *bench
	ctx  context.Context
	name string
	env  []string
}

// startLab starts a lab with the given number of nodes and extra flags. The caller must call down.
func (b *bench) startLab(ctx context.Context, nodes int, flags ...string) (*lab, error) {
	return b.startNamedLab(ctx, labName, nodes, flags...)
}

func (b *bench) startNamedLab(ctx context.Context, name string, nodes int, flags ...string) (*lab, error) {
	// A GOGC that was meant for the compiler would change the agents' memory usage.
	env := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "GOGC=") })
	l := &lab{b: b, ctx: ctx, name: name, env: append(env, "SKEIN_CONFIG="+filepath.Join(b.dir, "contexts", "config.json"))}
	if _, err := l.skeind("lab", "down", "--name", l.name); err != nil { // left over from an interrupted run
		return nil, err
	}
	if _, err := l.skeind(append([]string{"lab", "up", "--name", l.name, "--nodes", fmt.Sprint(nodes), "--port", fmt.Sprint(b.port)}, flags...)...); err != nil {
		l.down()
		return nil, err
	}
	return l, nil
}

// withLab starts a lab, calls measure and takes the lab down.
func (b *bench) withLab(ctx context.Context, nodes int, measure func(*lab) error, flags ...string) error {
	l, err := b.startLab(ctx, nodes, flags...)
	if err != nil {
		return err
	}
	defer l.down()
	return measure(l)
}

// applyThin is like apply, but makes the claims with the class "mirrored" thin. Release 0.4.0 has no
// thin volumes, so the build that is measured for comparison reserves them.
func (l *lab) applyThin(manifest string, flags ...string) error {
	if l.b.bin != ownBuild {
		manifest = strings.ReplaceAll(manifest, `skein.dev/thin: "true"`, "")
	}
	return l.apply(manifest, flags...)
}

func (l *lab) down() {
	l.ctx = context.WithoutCancel(l.ctx)
	if _, err := l.skeind("lab", "down", "--name", l.name); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
	}
}

func (l *lab) command(stdin, program string, args ...string) (string, error) {
	cmd := exec.CommandContext(l.ctx, filepath.Join(l.b.bin, program), args...)
	cmd.Env = l.env
	if stdin != "" {
		cmd.Stdin = strings.NewReader(stdin)
	}
	var errs bytes.Buffer
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		return string(out), fmt.Errorf("%s %s: %w: %s", program, strings.Join(args, " "), err, strings.TrimSpace(errs.String()))
	}
	return string(out), nil
}

func (l *lab) skein(args ...string) (string, error)  { return l.command("", "skein", args...) }
func (l *lab) skeind(args ...string) (string, error) { return l.command("", "skeind", args...) }
func (l *lab) lab(subcommand string, args ...string) error {
	_, err := l.skeind(append([]string{"lab", subcommand, "--name", l.name}, args...)...)
	return err
}

// A pod is a Pod's name and node.
type pod struct{ name, node string }

// ready returns the Pods that are running and ready.
func (l *lab) ready(flags ...string) ([]pod, error) {
	out, err := l.skein(append([]string{"get", "pods", "-o", "json"}, flags...)...)
	if err != nil {
		return nil, err
	}
	var list struct {
		Items []struct {
			Metadata struct{ Name, DeletionTimestamp string }
			Spec     struct{ NodeName string }
			Status   struct {
				Phase      string
				Conditions []struct{ Type, Status string }
			}
		}
	}
	if err := json.Unmarshal([]byte(out), &list); err != nil {
		return nil, fmt.Errorf("read the list of Pods: %w", err)
	}
	var pods []pod
	for _, p := range list.Items {
		for _, c := range p.Status.Conditions {
			if c.Type == "Ready" && c.Status == "True" && p.Status.Phase == "Running" && p.Metadata.DeletionTimestamp == "" {
				pods = append(pods, pod{p.Metadata.Name, p.Spec.NodeName})
			}
		}
	}
	return pods, nil
}

// nodes summarizes the nodes of a cluster.
type nodes struct {
	leader        string
	ready, voters int
}

func (l *lab) nodes() (all nodes, err error) {
	out, err := l.skein("get", "nodes", "-o", "json")
	if err != nil {
		return all, err
	}
	var list struct {
		Items []struct {
			Metadata struct {
				Name   string
				Labels map[string]string
			}
			Status struct {
				Conditions []struct{ Type, Status string }
			}
		}
	}
	if err := json.Unmarshal([]byte(out), &list); err != nil {
		return all, fmt.Errorf("read the list of nodes: %w", err)
	}
	for _, n := range list.Items {
		if n.Metadata.Labels["skein.dev/leader"] == "true" {
			all.leader = n.Metadata.Name
		}
		if n.Metadata.Labels["skein.dev/voter"] == "true" {
			all.voters++
		}
		for _, c := range n.Status.Conditions {
			if c.Type == "Ready" && c.Status == "True" {
				all.ready++
			}
		}
	}
	return all, nil
}

var errTimeout = errors.New("timed out")

// until polls cond until it returns true or the timeout expires. It retries on errors.
func (l *lab) until(desc string, timeout time.Duration, cond func() (bool, error)) error {
	end := time.Now().Add(timeout)
	for {
		ok, err := cond()
		if ok && err == nil {
			return nil
		}
		if l.ctx.Err() != nil {
			return l.ctx.Err()
		}
		if time.Now().After(end) {
			return fmt.Errorf("%s: %w", desc, errors.Join(errTimeout, err))
		}
	}
}

// awaitNodes waits for a leader, n ready nodes and the expected number of voters.
func (l *lab) awaitNodes(n int) error {
	voters := map[bool]int{true: 1, false: 3}[n < 3]
	return l.until("wait for all nodes", time.Minute, func() (bool, error) {
		all, err := l.nodes()
		return all.leader != "" && all.ready == n && all.voters >= voters, err
	})
}

// agents returns the PID of every agent by node name.
func (l *lab) agents() (map[string]int, error) {
	out := map[string]int{}
	paths, err := filepath.Glob(filepath.Join("/run/skein/lab", labName, "n*", "data", "keeper", "agent.pid"))
	if err != nil {
		return nil, err
	}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		var pid int
		if _, err := fmt.Sscan(string(text), &pid); err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		rel, _ := filepath.Rel(filepath.Join("/run/skein/lab", labName), path)
		out[strings.Split(rel, "/")[0]] = pid
	}
	return out, nil
}
