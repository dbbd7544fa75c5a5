//go:build lab

package composetest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// lab is a skein cluster on the local host.
type lab struct {
	bin    string
	config string
	nodes  []host
}

func startLab(t *testing.T, nodes int) *lab {
	t.Helper()
	bin, err := filepath.Abs(cmp.Or(os.Getenv("SKEIN_BIN"), "../../../bin"))
	if err != nil {
		t.Fatal(err)
	}
	l := &lab{bin: bin, config: filepath.Join(t.TempDir(), "config")}
	name := cmp.Or(os.Getenv("SKEIN_LAB_NAME"), "compose")
	skeind := func(args ...string) string {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
		defer cancel()
		cmd := exec.CommandContext(ctx, filepath.Join(bin, "skeind"), slices.Concat([]string{"lab"}, args, []string{"--name", name})...)
		cmd.Env = append(os.Environ(), "SKEIN_CONFIG="+l.config)
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%q: %v\n%s", cmd.Args, err, out)
		}
		return string(out)
	}
	skeind("down") // clean up after an interrupted run
	t.Cleanup(func() { skeind("down") })
	skeind("up", "--nodes", fmt.Sprint(nodes), "--port", cmp.Or(os.Getenv("SKEIN_LAB_PORT"), freePort(t)))
	if !*directories {
		if out, err := l.command(t.Context(), []string{"volume", "mirror", "--default"}).CombinedOutput(); err != nil {
			t.Fatalf("make mirrored volumes the default: %v\n%s", err, out)
		}
	}

	for _, row := range strings.Split(strings.TrimSpace(skeind("status")), "\n")[1:] {
		// The columns are NODE, STATE, PID, ADDRESS and LINK.
		fields := strings.Fields(row)
		if len(l.nodes) < nodes {
			l.nodes = append(l.nodes, host{address: fields[3], netns: "/run/netns/skein-" + name + "-" + fields[0]})
		}
	}
	for i := range l.nodes {
		l.nodes[i].client = l.nodes[(i+1)%nodes].netns
	}
	return l
}

func freePort(t *testing.T) string {
	t.Helper()
	listener, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	return fmt.Sprint(listener.Addr().(*net.TCPAddr).Port)
}

func (l *lab) command(ctx context.Context, args []string) *exec.Cmd {
	timeout := "--timeout=" + stepTimeout.String()
	rest := args[1:]
	switch args[0] {
	case "up":
		// Pass --allow, because Docker grants capabilities and host paths without asking. Drop
		// --wait, because apply always waits.
		args = []string{"apply", "--allow", timeout}
		if !slices.Contains(rest, "-f") {
			args = append(args, "-f", ".")
		}
		args = append(args, slices.DeleteFunc(slices.Clone(rest), func(arg string) bool { return arg == "--wait" })...)
	case "stop":
		args = []string{"scale", timeout}
		for _, service := range rest {
			args = append(args, service+"=0")
		}
	case "discard":
		args = []string{"down", "--project-name", rest[0], "--volumes", "--no-wait", "--grace-period", "1"}
	}
	cmd := exec.CommandContext(ctx, filepath.Join(l.bin, "skein"), args...)
	cmd.Env = []string{"SKEIN_CONFIG=" + l.config}
	return cmd
}

// pod holds the fields of a Pod that determine the state of its containers.
type pod struct {
	Metadata struct {
		CreationTimestamp time.Time
		OwnerReferences   []struct{ Kind string }
	}
	Spec struct {
		Containers []struct{ Name string }
	}
	Status struct {
		ContainerStatuses []struct {
			Name  string
			Ready bool
			State struct {
				Running    *struct{}
				Terminated *struct{ ExitCode int }
			}
		}
	}
}

func (p *pod) state(container string) string {
	for _, c := range p.Status.ContainerStatuses {
		switch {
		case c.Name != container:
		case c.State.Terminated != nil:
			return fmt.Sprint("exited ", c.State.Terminated.ExitCode)
		case c.State.Running != nil && c.Ready:
			return "running"
		case c.State.Running != nil:
			return "unready"
		}
	}
	return "starting"
}

func (l *lab) states(p *project, service string) ([]string, error) {
	r := p.compose(options{}, "ps", service, "-o", "json")
	if r.code != 0 {
		return nil, errors.New(r.detail())
	}
	var list struct{ Items []pod }
	if err := json.Unmarshal([]byte(r.stdout), &list); err != nil {
		return nil, fmt.Errorf("%w: %s", err, r.detail())
	}
	slices.SortFunc(list.Items, func(a, b pod) int { return a.Metadata.CreationTimestamp.Compare(b.Metadata.CreationTimestamp) })
	var states []string
	for _, pod := range list.Items {
		// A Job creates a Pod for each attempt, whereas Docker restarts one container.
		if owners := pod.Metadata.OwnerReferences; len(owners) > 0 && owners[0].Kind == "Job" {
			states = nil
		}
		states = append(states, pod.state(pod.Spec.Containers[0].Name))
	}
	return states, nil
}

func (l *lab) hosts() []host { return l.nodes }

// describe returns the Pods and events of a project, to explain a failure.
func (l *lab) describe(p *project) string {
	return p.compose(options{}, "get", "pods", "-o", "wide", "-n", p.name).stdout +
		p.compose(options{}, "events", "-n", p.name).stdout
}
