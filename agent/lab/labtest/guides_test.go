//go:build lab

package labtest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/skein-dev/skein/agent/lab/place"
)

// The tests in this file run the guides in docs/start, docs/deploy and docs/operate, and the
// examples in the reference pages on backups.
//
// Each sh block runs in its own bash with -e and pipefail. Exported variables carry over to the
// page's next block. A yaml block whose first line is "# NAME.yaml" is written to that file. The
// blocks run on a "workstation": a network namespace that reaches only the lab. The example
// addresses 192.0.2.N are those of the lab's nodes, and "sudo" runs a command on n1.
//
// A comment of the form <!-- test: DIRECTIVE --> controls the test:
//
//	skip REASON         do not run the next block
//	needs-postgres      run the next block only with real PostgreSQL, not with its stand-in
//	exit CODE           the next block must exit with CODE instead of 0
//	output TEXT         the next block must print TEXT
//	retry               repeat the next block until it passes, for state that settles
//	replace OLD => NEW  replace text in the next block
//	run SCRIPT          run a hidden block; the script may span lines
//	new-cluster         replace the lab with an empty one
//
// To run one page: go test -tags lab ./agent/lab/labtest -run 'TestGuides$/./volumes'

const (
	guideRepo = "../../.."
	// guideTimeout bounds one block, including its retries.
	guideTimeout = 90 * time.Second
	// labGuide creates its own lab, so it runs on the host and not on a workstation.
	labGuide = "start/lab"
	// tutorialGuide also runs alone, with real PostgreSQL.
	tutorialGuide = "start/first-application"
)

// guideSequences lists the guides that start with three nodes. The pages of a sequence run in order on one lab. The first page
// uses the namespace "default", and each other page has its own namespace. Sequences run in
// parallel. With more than one lab per processor, the agents are starved of CPU and lose their
// leader. Pages that create an Ingress cannot follow deploy/exposing, whose Service takes port 80.
var guideSequences = [][]string{
	{"start/install", tutorialGuide, "start/concepts", "start/coming-from", "deploy/compose", "deploy/ci", "deploy/examples", "operate/monitoring", "operate/dashboard"},
	{"operate/backup", "reference/restores", "reference/volume-backups", "reference/backups", "operate/access", "operate/production", "operate/logs", "deploy/https", "deploy/login", "deploy/gateway", "operate/troubleshooting", "deploy/jobs", "deploy/autoscaling", "deploy/database"},
	{"operate/nodes", "operate/upgrade", "operate/damaged-files", "operate/security", "deploy/exposing", "deploy/volumes", "deploy/images", "deploy/updates", "deploy/api-access", "deploy/configuration", "deploy/kubectl"},
	{"operate/failures", "operate/dead-server", "operate/notifications", "operate/drill", "deploy/dns", "deploy/helm", "deploy/operators", "deploy/gitops", "start/move-from-docker"},
	{"deploy/mirrored-volumes"},
	{"deploy/automatic-updates"},
	{labGuide},
}

func TestGuides(t *testing.T) {
	images := guideImages(t)
	for i, pages := range guideSequences {
		t.Run(strconv.Itoa(i), func(t *testing.T) {
			t.Parallel()
			runGuides(t, strconv.Itoa(i), images, pages)
		})
	}
}

// oneServerGuides run in order on a lab that starts with one node.
var oneServerGuides = []string{"start/daily-work", "start/update-and-undo", "start/add-servers"}

func TestGuidesOnOneServer(t *testing.T) {
	g := newGuideLab(t, "one", guideImages(t))
	g.nodes = 1 // the last page adds two
	g.runPages(t, oneServerGuides)
}

// This test needs "make images". "make package-test" also runs it on systems without a checkout.
func TestFirstApplicationWithPostgreSQL(t *testing.T) {
	images := guideImages(t)
	images["postgres:18"] = realPostgres(t)
	g := newGuideLab(t, "pg", images)
	g.nodes = 1 // the page adds two
	g.hasPostgres = true
	g.runPages(t, []string{tutorialGuide})
}

// postgresGuides are the other pages that have blocks with the directive needs-postgres.
var postgresGuides = []string{"deploy/ci", "deploy/database"}

// This test needs "make images".
func TestGuidesWithPostgreSQL(t *testing.T) {
	images := guideImages(t)
	images["postgres:18"] = realPostgres(t)
	g := newGuideLab(t, "db", images)
	g.hasPostgres = true
	g.runPages(t, postgresGuides)
}

var (
	// guideCommand matches a skein or skeind command and its arguments, up to the next shell
	// operator.
	guideCommand = regexp.MustCompile(`(?m)(?:^|[\s(])(skeind?)((?: [a-z][a-z-]*\b){1,3})([^|;&)#\n]*)`)
	guideFlag    = regexp.MustCompile(` (--?[a-zA-Z][a-z-]*)`)
	guideSpan    = regexp.MustCompile("`([^`]+)`")
	guideSetting = regexp.MustCompile(`(?m)^SKEIN_[A-Z_]+`)
)

// TestGuidesNameExistingCommands checks the text that TestGuides does not run: skipped blocks,
// commands in prose, and the agent's settings.
func TestGuidesNameExistingCommands(t *testing.T) {
	helps := map[string]string{}
	help := func(page string, words ...string) string {
		key := strings.Join(words, " ")
		if _, ok := helps[key]; !ok {
			out, err := exec.CommandContext(t.Context(), filepath.Join(bin, words[0]), slices.Concat(words[1:], []string{"--help"})...).CombinedOutput()
			if err != nil {
				t.Errorf("%s: %s: %v\n%s", page, key, err, out)
			}
			helps[key] = string(out)
		}
		return helps[key]
	}
	for _, dir := range []string{"start", "deploy", "operate"} {
		files, err := filepath.Glob(filepath.Join(guideRepo, "docs", dir, "*.md"))
		if err != nil || len(files) == 0 {
			t.Fatalf("no guides in docs/%s: %v", dir, err)
		}
		for _, file := range files {
			page := dir + "/" + strings.TrimSuffix(filepath.Base(file), ".md")
			isRun := slices.Contains(slices.Concat(guideSequences...), page) || slices.Contains(oneServerGuides, page)
			if !isRun && page != dockerGuide {
				t.Errorf("%s is not in guideSequences", page)
			}
			var lines []string
			for _, span := range guideSpan.FindAllStringSubmatch(guideElement.ReplaceAllString(readGuide(t, page), ""), -1) {
				lines = append(lines, span[1])
			}
			for _, step := range parseGuide(t, page) {
				if step.needsPostgres && page != tutorialGuide && !slices.Contains(postgresGuides, page) {
					t.Errorf("%s is not in postgresGuides", page)
				}
				if step.skip || step.needsPostgres {
					lines = append(lines, strings.ReplaceAll(step.text, "\\\n", " "))
				}
				if step.kind != "ini" {
					continue
				}
				for _, setting := range guideSetting.FindAllString(step.text, -1) {
					if !containsWord(help(page, "skeind", "run")+help(page, "skeind", "handover"), setting) {
						t.Errorf("%s: the agent has no setting %s", page, setting)
					}
				}
			}
			for _, m := range guideCommand.FindAllStringSubmatch(strings.Join(lines, "\n"), -1) {
				words := strings.Fields(m[1] + m[2])
				if words[0] == "skeind" {
					depth := 3 // skeind rejects --help after an argument
					if slices.Contains(words, "hosts") {
						depth = 4
					}
					words = words[:min(len(words), depth)]
				}
				text := help(page, words...) + help(page, words[0])
				args, _, _ := strings.Cut(m[3], " -- ")
				for _, flag := range guideFlag.FindAllStringSubmatch(args, -1) {
					if flag[1] != "-it" && !containsWord(text, flag[1]) {
						t.Errorf("%s: %s has no flag %s", page, strings.Join(words, " "), flag[1])
					}
				}
			}
		}
	}
}

func containsWord(text, word string) bool {
	return regexp.MustCompile(`[^\w-]` + regexp.QuoteMeta(word) + `[^\w-]`).MatchString(text)
}

// A guideStep is a code block, or a directive that does not apply to a block.
type guideStep struct {
	line    int
	kind    string // the block's language, or "new-cluster"
	text    string
	skip    bool
	retry   bool
	exit    int
	outputs []string
	replace []string // pairs of old and new text

	needsPostgres bool
}

var (
	guideElement = regexp.MustCompile("(?ms)^ *```(\\w*)\n(.*?)^ *```$|^<!-- test: ([a-z-]+)(.*?)-->$")
	guideFile    = regexp.MustCompile(`\A# ([\w.-]+\.yaml)\n`)
)

func readGuide(t *testing.T, page string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(guideRepo, "docs", page+".md"))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func parseGuide(t *testing.T, page string) []guideStep {
	t.Helper()
	text := readGuide(t, page)
	var steps []guideStep
	var next guideStep
	for _, at := range guideElement.FindAllStringIndex(text, -1) {
		m := guideElement.FindStringSubmatch(text[at[0]:at[1]])
		next.line = 1 + strings.Count(text[:at[0]], "\n")
		directive := m[3]
		arg := strings.TrimSpace(m[4])
		valid := arg != ""
		switch directive {
		case "":
			next.kind = m[1]
			next.text = m[2]
			valid = slices.Contains([]string{"sh", "yaml", "ini", "toml", "text"}, next.kind)
		case "run":
			next.kind = "sh"
			next.text = arg + "\n"
		case "new-cluster":
			next.kind = directive
			valid = true
		case "skip":
			next.skip = true
		case "needs-postgres":
			next.needsPostgres = true
			valid = true
		case "retry":
			next.retry = true
			valid = true
		case "exit":
			code, err := strconv.Atoi(arg)
			next.exit = code
			valid = err == nil
		case "output":
			next.outputs = append(next.outputs, arg)
		case "replace":
			before, after, found := strings.Cut(arg, " => ")
			next.replace = append(next.replace, before, after)
			valid = found
		default:
			valid = false
		}
		if !valid {
			t.Fatalf("docs/%s.md:%d: invalid directive or block language:\n%s", page, next.line, m[0])
		}
		if next.kind != "" {
			steps = append(steps, next)
			next = guideStep{}
		}
	}
	return steps
}

// A guideLab is the lab and the workstation that a sequence of guides shares.
type guideLab struct {
	name      string
	nodes     int // at the start
	port      int // API port on the host
	published int // the host port that the lab guide publishes
	dir       string
	images    guideImageSet
	bucket    http.Handler

	hasPostgres bool // images has real PostgreSQL

	workstation string // path of its network namespace
	stop        func() // removes the workstation; nil while the lab is down
	token       string // admin token
	imported    map[string]bool
}

var guidePorts = struct {
	sync.Mutex
	next int
}{next: 7610}

// guidePort returns a free port that no other lab of this process has been given.
func guidePort(t *testing.T) int {
	t.Helper()
	guidePorts.Lock()
	defer guidePorts.Unlock()
	for range 100 {
		port := guidePorts.next
		guidePorts.next++
		if ln, err := net.Listen("tcp4", fmt.Sprintf("127.0.0.1:%d", port)); err == nil {
			ln.Close()
			return port
		}
	}
	t.Fatal("no free port")
	return 0
}

func newGuideLab(t *testing.T, id string, images guideImageSet) *guideLab {
	t.Helper()
	objects := s3mem.New()
	if err := objects.CreateBucket("my-bucket"); err != nil {
		t.Fatal(err)
	}
	g := &guideLab{
		name: "guides-" + name + id, nodes: 3, port: guidePort(t), published: guidePort(t), dir: t.TempDir(), images: images,
		bucket: gofakes3.New(objects, gofakes3.WithLogger(gofakes3.DiscardLog())).Server(),
	}
	g.down(t) // an interrupted run may have left the lab behind
	t.Cleanup(func() { g.down(t) })
	return g
}

func runGuides(t *testing.T, id string, images guideImageSet, pages []string) {
	t.Helper()
	newGuideLab(t, id, images).runPages(t, pages)
}

func (g *guideLab) runPages(t *testing.T, pages []string) {
	t.Helper()
	for i, page := range pages {
		namespace := path.Base(page)
		if i == 0 {
			namespace = "default"
		}
		if !t.Run(path.Base(page), func(t *testing.T) { g.runPage(t, page, namespace) }) {
			return // later pages may depend on this page's state
		}
	}
}

// env returns the environment of a page whose contexts are in the file config.
func (g *guideLab) env(t *testing.T, config string) []string {
	t.Helper()
	repo, err := filepath.Abs(guideRepo)
	if err != nil {
		t.Fatal(err)
	}
	// The commands in testdata/guides/bin stand in for the commands of a real workstation.
	wrappers := filepath.Join(repo, "agent/lab/labtest/testdata/guides/bin")
	return []string{
		"PATH=" + wrappers + ":" + bin + ":" + os.Getenv("PATH"), "HOME=" + g.dir, "SKEIN_CONFIG=" + config, "REPO=" + repo,
		"LAB=" + g.name, "LAB_BIN=" + bin, "LAB_PORT=" + strconv.Itoa(g.port), "LAB_CONFIG=" + filepath.Join(g.dir, "lab.json"),
		"LAB_HOST_NETNS=" + fmt.Sprintf("/proc/%d/ns/net", os.Getpid()), "LAB_BUILT_IMAGE=" + g.images[builtImage],
	}
}

// host runs a setup script in the host's network namespace, and returns its standard output.
func (g *guideLab) host(t *testing.T, script string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.Command("bash", "-euc", script) // not bound to t.Context, because cleanups use it
	cmd.Env = g.env(t, os.DevNull)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", script, err, out, &stderr)
	}
	return strings.TrimSpace(string(out))
}

func (g *guideLab) up(t *testing.T) {
	t.Helper()
	// This process holds the workstation's namespace until its input is closed.
	holder := exec.Command("cat")
	holder.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	input, err := holder.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := holder.Start(); err != nil {
		t.Fatal(err)
	}
	s3 := &http.Server{Handler: g.bucket, ReadHeaderTimeout: guideTimeout}
	g.stop = func() {
		s3.Close()
		input.Close()
		_ = holder.Wait() // only reaps the process
	}
	g.workstation = fmt.Sprintf("/proc/%d/ns/net", holder.Process.Pid)
	g.imported = map[string]bool{}
	g.token = g.host(t, fmt.Sprintf(`skeind lab up --nodes %d >&2
nsenter --net="/run/netns/skein-$LAB-switch" ip link add workstation up master br0 type veth peer name eth0 netns %d
nsenter --net=%s sh -ec 'ip addr add 10.213.0.250/24 dev eth0; ip link set eth0 up; ip link set lo up'
sudo skein token create --role admin --quiet`, g.nodes, holder.Process.Pid, g.workstation))
	ln, err := place.Place{Path: g.workstation}.Listen("10.213.0.250:9000")
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = s3.Serve(ln) }() // returns when the server is closed
}

func (g *guideLab) down(t *testing.T) {
	t.Helper()
	if g.stop != nil {
		g.stop()
		g.stop = nil
	}
	g.host(t, "skeind lab down")
}

// prepare starts the lab if necessary and imports the stand-ins for the public images that the page
// needs. It returns a script that selects a context for the page.
func (g *guideLab) prepare(t *testing.T, page, namespace string) string {
	t.Helper()
	if g.stop == nil {
		g.up(t)
	}
	text := readGuide(t, page)
	if page == "deploy/examples" {
		text += "postgres:18" // used by a manifest that the page applies
	}
	for ref, archive := range g.images {
		if ref != builtImage && !g.imported[ref] && strings.Contains(text, ref) {
			g.host(t, "sudo skein image import --quiet "+archive)
			g.imported[ref] = true
		}
	}
	if page == "start/install" {
		return "" // the page creates the context itself
	}
	script := "skein ctx add prod --server https://192.0.2.1:7373 --token " + g.token + "\n"
	if namespace != "default" {
		script += fmt.Sprintf("skein create namespace %[1]s\nskein ctx use -n %[1]s\n", namespace)
	}
	return script
}

func (g *guideLab) runPage(t *testing.T, page, namespace string) {
	t.Helper()
	steps := parseGuide(t, page)
	config := filepath.Join(t.TempDir(), "config.json")
	shell := &guideShell{dir: t.TempDir(), scratch: t.TempDir(), env: g.env(t, config)}
	addresses := strings.NewReplacer(
		"192.0.2.", "10.213.0.",
		"https://s3.example.com", "http://10.213.0.250:9000",
		"/run/skein/skein.sock", "/run/skein/lab/"+g.name+"/n1/skein.sock",
		"--publish 8080", fmt.Sprintf("--publish %d", g.published),
		"127.0.0.1:8080", fmt.Sprintf("127.0.0.1:%d", g.published),
	)
	if page == labGuide {
		shell.env = append(shell.env, "LAB_CONFIG="+config)
	} else {
		steps = slices.Insert(steps, 0, guideStep{kind: "sh", text: g.prepare(t, page, namespace)})
		shell.netns = g.workstation
	}
	for _, step := range steps {
		where := fmt.Sprintf("docs/%s.md:%d", page, step.line)
		for pair := range slices.Chunk(step.replace, 2) {
			if !strings.Contains(step.text, pair[0]) {
				t.Fatalf("%s: the block does not contain %q", where, pair[0])
			}
		}
		step.text = addresses.Replace(strings.NewReplacer(step.replace...).Replace(step.text))
		switch file := guideFile.FindStringSubmatch(step.text); {
		case step.skip, step.needsPostgres && !g.hasPostgres:
		case step.kind == "new-cluster":
			g.down(t)
			g.up(t)
			shell.netns = g.workstation
		case step.kind == "yaml" && file != nil:
			if err := os.WriteFile(filepath.Join(shell.dir, file[1]), []byte(step.text), 0o600); err != nil {
				t.Fatal(err)
			}
		case step.kind == "sh":
			start := time.Now()
			out, err := shell.runStep(t, step)
			t.Logf("%s (%.1f s)\n%s---\n%.3000s", where, time.Since(start).Seconds(), step.text, out)
			if err != nil {
				t.Errorf("%s: %v", where, err)
				t.Log(g.host(t, "sudo skein get pods -A -o wide && sudo skein status || true"))
				return
			}
		}
	}
}

// A guideShell runs the blocks of one page.
type guideShell struct {
	netns   string // path of the network namespace; empty for the host's
	dir     string
	scratch string
	env     []string
}

// runStep runs a block and returns its last output. It retries the block if it has the retry
// directive.
func (s *guideShell) runStep(t *testing.T, step guideStep) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), guideTimeout)
	defer cancel()
	for {
		out, code := s.run(ctx, t, step.text)
		var err error
		if code != step.exit {
			err = fmt.Errorf("exit code %d, want %d", code, step.exit)
		}
		for _, want := range step.outputs {
			if !strings.Contains(out, want) {
				err = errors.Join(err, fmt.Errorf("the output does not contain %q", want))
			}
		}
		// Stop retrying early enough that the timeout does not kill the last attempt and truncate
		// its output.
		if deadline, _ := ctx.Deadline(); err == nil || !step.retry || time.Until(deadline) < guideTimeout/2 {
			return out, err
		}
		<-time.After(300 * time.Millisecond)
	}
}

// run runs a script once. The script's background processes keep running until the page ends.
func (s *guideShell) run(ctx context.Context, t *testing.T, script string) (output string, code int) {
	t.Helper()
	// With a pipe instead of a file, Wait would block until background processes exit.
	out, err := os.CreateTemp(s.scratch, "output")
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	envFile := out.Name() + ".env"
	args := []string{"bash", "-eu", "-o", "pipefail", "-c", script + "\nenv -0 >" + envFile}
	if s.netns != "" {
		args = append([]string{"nsenter", "--net=" + s.netns}, args...)
	}
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir = s.dir
	cmd.Env = s.env
	cmd.Stdout = out
	cmd.Stderr = out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	runErr := cmd.Run()
	if cmd.ProcessState == nil {
		t.Fatal(runErr)
	}
	if syscall.Kill(-cmd.Process.Pid, 0) == nil {
		t.Cleanup(func() { _ = cmd.Cancel() }) // fails if the process group has already exited
	}
	if env, err := os.ReadFile(envFile); err == nil {
		s.env = strings.Split(strings.TrimSuffix(string(env), "\x00"), "\x00")
	}
	text, err := os.ReadFile(out.Name())
	if err != nil {
		t.Fatal(err)
	}
	return string(text), cmd.ProcessState.ExitCode()
}
