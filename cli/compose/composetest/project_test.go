//go:build lab

package composetest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// engine runs Compose projects. It is either Docker or a skein lab.
type engine interface {
	// command translates the arguments of "docker compose" into a command of this engine.
	command(ctx context.Context, args []string) *exec.Cmd
	// states returns the state of each container of a service: "running", "unready" (its health
	// check has not passed), "starting" or "exited CODE".
	states(p *project, service string) ([]string, error)
	// hosts returns the hosts on which ports are published.
	hosts() []host
}

// Each scenario has its own ports, ${PORT1} to ${PORT4}, below the ephemeral range.
const (
	firstPort       = 21000
	portsPerProject = 4
)

// project is one run of a scenario on one engine.
type project struct {
	t        *testing.T
	name     string
	dir      string
	engine   engine
	registry *registry
	env      map[string]string // interpolated into Compose files and step arguments
	saved    string            // shell assignments from "set" steps
}

// observation is the outcome of a step.
type observation struct {
	text   string // compared between the engines; empty or ends with a newline
	failed bool   // the command failed, or the condition was not met in time
	detail string // for diagnosis only
}

// newProject writes a scenario's files to a directory in root. The directory must outlive the
// scenario. If it were deleted, apply would treat the project as renamed and refuse to start a
// later project with the same volumes.
func newProject(t *testing.T, root string, s *scenario, index int, e engine, r *registry) *project {
	t.Helper()
	p := &project{
		t: t, name: s.name, dir: filepath.Join(root, s.name), engine: e, registry: r,
		env: map[string]string{"IMAGE": r.baseImage(), "REPO": r.address + "/" + s.name},
	}
	for n := range portsPerProject {
		p.env[fmt.Sprint("PORT", n+1)] = strconv.Itoa(firstPort + index*portsPerProject + n)
	}
	for _, file := range s.files {
		path := filepath.Join(p.dir, file.Name)
		p.must(os.MkdirAll(filepath.Dir(path), 0o755))
		p.must(os.WriteFile(path, file.Data, 0o644))
	}
	t.Cleanup(func() {
		// This only frees resources for other scenarios; the whole engine is removed at the end.
		p.compose(options{}, "discard", p.name)
	})
	return p
}

func (p *project) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

// run executes a step. A step that waits for a condition also stops waiting once its observation
// matches the declared difference from Docker.
func (p *project) run(s *step, declared *difference) observation {
	start := time.Now()
	defer func() { p.t.Logf("%5.1fs %s", time.Since(start).Seconds(), s.line) }()

	words := make([]string, len(s.words))
	for i, word := range s.words {
		words[i] = os.Expand(word, func(name string) string { return p.env[name] })
	}
	until := func(observe func() observation) observation { return poll(declared, observe) }
	switch s.command {
	case "up", "down", "restart", "scale", "stop", "cp":
		return p.compose(options{}, append([]string{s.command}, words...)...).outcome()
	case "exec", "run":
		return p.inContainer(s.command, words, s.text).output()
	case "wait":
		return until(func() observation { return p.inContainer("exec", words, s.text).condition() })
	case "set":
		r := p.inContainer("exec", words[1:], s.text)
		p.saved += fmt.Sprintf("%s='%s'; ", words[0], strings.ReplaceAll(strings.TrimSpace(r.stdout), "'", `'\''`))
		return r.outcome()
	case "crash":
		return p.crash(words)
	case "status":
		return until(func() observation { return p.status(words[0], s.text) })
	case "logs":
		return until(func() observation { return p.logs(words, s.text) })
	case "probe":
		return until(func() observation { return p.probe(words, s.text) })
	case "edit":
		p.edit(words[0], s.text)
	case "push":
		p.must(p.registry.push(p.env["REPO"]+"/"+words[0], filepath.Join(p.dir, words[1])))
	case "host":
		return p.execute(options{}, func(ctx context.Context) *exec.Cmd {
			return exec.CommandContext(ctx, "sh", "-ec", s.text)
		}).condition()
	default:
		p.t.Fatalf("%s: unknown command", s.line)
	}
	return observation{}
}

// poll repeats an observation until it succeeds, equals the declared difference, or times out.
func poll(declared *difference, observe func() observation) observation {
	deadline := time.Now().Add(*stepTimeout)
	for delay := 100 * time.Millisecond; ; delay = min(2*delay, 2*time.Second) {
		o := observe()
		if !o.failed || declared != nil && o.text == declared.observation || time.Now().After(deadline) {
			return o
		}
		time.Sleep(delay)
	}
}

// inContainer runs the command "exec" or "run". If text is not empty, it is run as a shell command
// in the container.
func (p *project) inContainer(command string, words []string, text string) result {
	var opts options
	if i := slices.Index(words, "--stdin"); i >= 0 {
		opts.stdin = words[i+1]
		words = slices.Delete(slices.Clone(words), i, i+2)
	}
	args := []string{command}
	opts.terminal = slices.Contains(words, "-it")
	if command == "run" {
		args = append(args, "--rm")
	} else if !opts.terminal {
		args = append(args, "-T")
	}
	args = append(args, words...)
	if text != "" {
		args = append(args, "--", "sh", "-c", p.saved+text)
	}
	return p.compose(opts, args...)
}

// crash makes the "idle" program of a service exit with code 1, and waits until the container has
// restarted.
func (p *project) crash(words []string) observation {
	const startTime = "cut -d' ' -f22 /proc/1/stat"
	before := poll(nil, func() observation {
		return p.inContainer("exec", words, "idle --ready && "+startTime).condition()
	})
	if before.failed {
		return before
	}
	p.inContainer("exec", words, "kill -USR1 1") // may be killed along with the container
	return poll(nil, func() observation {
		return p.inContainer("exec", words, "test $("+startTime+") != "+strings.TrimSpace(before.text)).outcome()
	})
}

func (p *project) status(service, want string) observation {
	states, err := p.engine.states(p, service)
	if err != nil {
		return observation{text: "[failed]\n", failed: true, detail: err.Error()}
	}
	slices.Sort(states)
	got := strings.Join(states, ", ")
	if got == "" {
		got = "none"
	}
	return observation{text: got + "\n", failed: want != "" && got != want}
}

// logs returns the sorted lines of a service's log, because the order of standard output and
// standard error is not defined.
func (p *project) logs(words []string, want string) observation {
	r := p.compose(options{}, append([]string{"logs", "--no-log-prefix"}, words...)...)
	o := r.condition()
	o.text = strings.Join(slices.Sorted(strings.Lines(o.text)), "")
	for part := range strings.SplitSeq(want, " && ") {
		o.failed = o.failed || !strings.Contains(o.text, part)
	}
	return o
}

// edit applies "OLD => NEW" to a file. Both may contain \n.
func (p *project) edit(name, change string) {
	before, after, ok := strings.Cut(strings.ReplaceAll(change, `\n`, "\n"), " =>")
	path := filepath.Join(p.dir, name)
	data, err := os.ReadFile(path)
	p.must(err)
	if !ok || !strings.Contains(string(data), before) {
		p.t.Fatalf("edit %s: want \"OLD => NEW\", where the file contains OLD; got %q", name, change)
	}
	p.must(os.WriteFile(path, []byte(strings.ReplaceAll(string(data), before, strings.TrimPrefix(after, " "))), 0o644))
}
