//go:build lab

package labtest

import (
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
)

const (
	// composeTimeout bounds each command and each wait of TestComposeProjects.
	composeTimeout = 4 * time.Minute
	// extraMarker precedes the service "extra" at the end of each Compose file.
	extraMarker = "  # The test adds the rest of this file later"
)

// A composeProject describes a directory of testdata/compose. Each project runs main.py as the
// service "app", and has a variable with the value "hello".
type composeProject struct {
	name             string
	port             int
	services         string // the running containers, one name for each replica
	rename           string // the service to rename
	store            string // the service that writes the data; the test crashes it and loads a dump into it
	load             string // the command that reads a dump from its input: psql, redis-cli or tar
	sharedFile       string // a file that the added service shares with the others
	uploads          bool   // the proxy serves each record as a file, and the project starts with one record
	proxyHasGreeting bool   // the proxy's configuration file also contains the variable's value
	migration        bool   // a migration adds a record for each release
	anonymous        bool   // the data is in an anonymous volume, so it is lost after "down"
}

var composeProjects = []composeProject{
	{name: "blog", port: 8101, services: "proxy app db", rename: "db", store: "db", load: "psql -U postgres"},
	{name: "wiki", port: 8102, services: "proxy app db", rename: "app", store: "db", load: "psql -U postgres", migration: true},
	{name: "reports", port: 8103, services: "app worker queue", rename: "worker", store: "worker", load: "tar -xC /results", sharedFile: "/backup/results/up"},
	{name: "ledger", port: 8104, services: "app db", rename: "db", store: "db", load: "psql -U postgres", sharedFile: "/wal/archive_status"},
	{name: "gallery", port: 8105, services: "proxy app cache", rename: "proxy", store: "app", load: "tar -xC /uploads", sharedFile: "/srv/uploads/up", uploads: true, proxyHasGreeting: true},
	{name: "cms", port: 8106, services: "proxy app", rename: "app", store: "app", load: "tar -xC /data/uploads", sharedFile: "/project/data/uploads/up", uploads: true},
	{name: "shop", port: 8107, services: "proxy app worker queue db", rename: "queue", store: "db", load: "psql -U postgres"},
	{name: "sessions", port: 8108, services: "proxy app app app store", rename: "store", store: "store", load: "redis-cli", sharedFile: "/state/appendonlydir"},
	{name: "notes", port: 8109, services: "app store", rename: "app", store: "store", load: "redis-cli", sharedFile: "/data/appendonlydir", anonymous: true},
	{name: "forum", port: 8110, services: "proxy app cache db", rename: "db", store: "db", load: "psql -U postgres", sharedFile: "/volumes/postgres/PG_VERSION", proxyHasGreeting: true},
}

// TestComposeProjects runs ten projects with real programs through their lifecycle and a node
// drain. After each step, every node must serve all data written so far on the published port.
func TestComposeProjects(t *testing.T) {
	l := startLab(t, 3)
	l.importServerImages()
	l.importAppImages("1")
	client := l.client("10.213.0.240").Client(false)
	var addresses []string
	for _, node := range l.nodes() {
		addresses = append(addresses, node.Status.Addresses[0].Address)
	}
	var projects []*runningProject
	for _, p := range composeProjects {
		projects = append(projects, &runningProject{
			composeProject: p, root: filepath.Join(t.TempDir(), p.name), http: client, addresses: addresses,
			files: map[string]string{}, records: map[string]string{}, greeting: "hello", release: "1",
		})
	}
	// step runs an action on all projects at once. A project that fails skips the later steps.
	step := func(step string, action func(*runningProject)) {
		t.Run(step, func(t *testing.T) {
			var wg sync.WaitGroup
			for _, p := range projects {
				wg.Go(func() {
					t.Run(p.name, func(t *testing.T) {
						if p.failed {
							t.Skip("an earlier step failed")
						}
						p.lab = &lab{T: t, port: l.port, config: l.config, dir: l.dir}
						defer p.logFailure()
						action(p)
						p.verify()
						p.write(step)
					})
				})
			}
			wg.Wait()
		})
	}

	step("up", func(p *runningProject) {
		if p.uploads {
			p.records["seed"] = "from the project"
		}
		p.up()
	})
	step("edit", func(p *runningProject) {
		p.greeting = "goodbye"
		p.up()
	})
	step("add", func(p *runningProject) {
		p.extra = true
		p.up()
		if p.sharedFile != "" {
			p.compose("", "exec", "-T", "extra", "ls", p.sharedFile)
		}
	})
	step("rename", func(p *runningProject) {
		p.renamed = true
		p.up("--remove-orphans")
	})
	step("remove", func(p *runningProject) {
		p.extra = false
		p.up("--remove-orphans")
	})
	step("restart", (*runningProject).restartBackend)
	l.importAppImages("2")
	step("new-image", func(p *runningProject) {
		p.release = "2"
		p.up()
	})
	step("crash", (*runningProject).crash)
	step("load-dump", func(p *runningProject) {
		dump := map[string]string{}
		for i := range 100 {
			dump[fmt.Sprint("dump-", i)] = fmt.Sprint("row-", i)
		}
		p.loadDump(dump)
		maps.Copy(p.records, dump)
	})
	step("down-up", (*runningProject).downAndUp)

	node := l.nodeWithMostClaims()
	l.skein("node", "drain", node, "--move-volumes", "--timeout", "10m")
	step("drain", func(p *runningProject) {
		for _, c := range p.containers() {
			if c.node == node {
				p.Errorf("%s still runs on %s", c.Name, node)
			}
		}
	})
}

func (l *lab) nodeWithMostClaims() string {
	l.Helper()
	var pods corev1.PodList
	l.object(&pods, "pods", "-A")
	claims := map[string]int{}
	most := ""
	for _, pod := range pods.Items {
		for _, v := range pod.Spec.Volumes {
			if v.PersistentVolumeClaim != nil {
				claims[pod.Spec.NodeName]++
			}
		}
		if claims[pod.Spec.NodeName] > claims[most] {
			most = pod.Spec.NodeName
		}
	}
	l.Logf("mounted claims by node: %v", claims)
	return most
}

// A runningProject is a copy of a project that runs in a lab, together with the project's expected
// state.
type runningProject struct {
	composeProject
	*lab      // reports to the current subtest
	root      string
	http      *http.Client
	addresses []string // node addresses
	failed    bool

	files             map[string]string // the contents of root
	records           map[string]string
	greeting, release string
	extra, renamed    bool
}

// service returns the current name of a service.
func (p *runningProject) service(original string) string {
	if p.renamed && original == p.rename {
		return original + "-new"
	}
	return original
}

// compose runs skein in the project's directory.
func (p *runningProject) compose(input string, args ...string) {
	p.Helper()
	cmd := p.command("skein", args...)
	cmd.Dir = p.root
	cmd.Stdin = strings.NewReader(input)
	got := p.do(cmd)
	p.Logf("skein %s\n%s%s", strings.Join(args, " "), got.out[:min(len(got.out), 2000)], got.err)
	if got.code != 0 {
		p.Fatalf("exit code %d, want 0", got.code)
	}
}

// up updates the project's files to match the expected state, and applies the project.
func (p *runningProject) up(flags ...string) {
	p.Helper()
	write := func(name, text string) {
		if p.files[name] != text {
			p.files[name] = text
			p.check(os.MkdirAll(filepath.Dir(filepath.Join(p.root, name)), 0o755))
			p.check(os.WriteFile(filepath.Join(p.root, name), []byte(text), 0o644))
		}
	}
	code, err := os.ReadFile("testdata/compose/main.py")
	p.check(err)
	write("code/main.py", string(code))
	// A reference to the service is a whole word that is not an image name or part of a path.
	reference := regexp.MustCompile(`(?m)image: \S+|(^|[ \["=]|//)` + p.rename + `([:,}\]]|$)`)
	template := os.DirFS(filepath.Join("testdata/compose", p.name))
	p.check(fs.WalkDir(template, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		data, err := fs.ReadFile(template, name)
		text := strings.ReplaceAll(string(data), "hello", p.greeting)
		if !p.extra {
			text, _, _ = strings.Cut(text, extraMarker)
		}
		write(name, reference.ReplaceAllStringFunc(text, func(match string) string {
			if strings.HasPrefix(match, "image: ") {
				return match
			}
			return strings.Replace(match, p.rename, p.service(p.rename), 1)
		}))
		return err
	}))
	p.compose("", append([]string{"apply", "-f", ".", "--timeout", composeTimeout.String()}, flags...)...)
	if p.migration {
		p.records["migration-"+p.release] = "done"
	}
}

type projectContainer struct {
	corev1.ContainerStatus
	node, podUID string
}

// containers returns the project's running containers.
func (p *runningProject) containers() (running []projectContainer) {
	p.Helper()
	var pods corev1.PodList
	p.object(&pods, "pods", "-n", p.name)
	for _, pod := range pods.Items {
		for _, status := range pod.Status.ContainerStatuses {
			if status.State.Running != nil {
				running = append(running, projectContainer{status, pod.Spec.NodeName, string(pod.UID)})
			}
		}
	}
	return running
}

// restartBackend restarts the application. The proxy must reach the application again without being
// restarted itself.
func (p *runningProject) restartBackend() {
	before := map[string]bool{}
	for _, c := range p.containers() {
		before[c.ContainerID] = true
	}
	p.compose("", "restart", p.service("app"), "--timeout", composeTimeout.String())
	for _, c := range p.containers() {
		if got, want := !before[c.ContainerID], c.Name == p.service("app"); got != want {
			p.Errorf("%s was restarted: %t, want %t", c.Name, got, want)
		}
	}
}

// crash kills all processes of the service that writes the data.
func (p *runningProject) crash() {
	running := p.containers()
	victim := running[slices.IndexFunc(running, func(c projectContainer) bool { return c.Name == p.service(p.store) })]
	for cgroup, pids := range processes(p.T, victim.node) {
		if strings.HasPrefix(cgroup, victim.podUID+"/"+victim.Name+".") {
			for _, pid := range pids {
				_ = syscall.Kill(pid, syscall.SIGKILL) // the process may have exited with its parent
			}
		}
	}
	p.await(composeTimeout, "the container to restart", func() string {
		for _, c := range p.containers() {
			if c.Name == victim.Name && c.RestartCount > victim.RestartCount {
				return ""
			}
		}
		return "the container's restart count has not changed"
	})
}

// loadDump pipes records into the store, like "docker compose exec -T db psql <dump.sql".
func (p *runningProject) loadDump(records map[string]string) {
	p.Helper()
	command := strings.Fields(p.load)
	var dump strings.Builder
	var files []entry
	for key, value := range records {
		switch command[0] {
		case "psql":
			fmt.Fprintf(&dump, "insert into records values ('%s', '%s');\n", key, value)
		case "redis-cli":
			fmt.Fprintf(&dump, "hset records %s %q\n", key, value)
		case "tar":
			files = append(files, entry{key, 0o644, []byte(value)})
		}
	}
	if files != nil {
		dump.Write(archive(p.T, files...))
	}
	p.compose(dump.String(), append([]string{"exec", "-T", p.service(p.store)}, command...)...)
}

func (p *runningProject) downAndUp() {
	p.compose("", "down", "--timeout", composeTimeout.String())
	if running := p.containers(); len(running) > 0 {
		p.Errorf("%s runs after down", running[0].Name)
	}
	if _, err := p.request(p.addresses[0], http.MethodGet, "/info", ""); err == nil {
		p.Error("the published port answers after down")
	}
	p.up()
	if p.anonymous { // as in Docker, the service starts with a new volume
		saved := p.records
		p.records = map[string]string{}
		p.verify()
		p.loadDump(saved)
		p.records = saved
	}
}

func (p *runningProject) request(address, method, path, body string) (string, error) {
	url := "http://" + net.JoinHostPort(address, strconv.Itoa(p.composeProject.port)) + path
	req, err := http.NewRequestWithContext(p.Context(), method, url, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	res, err := p.http.Do(req)
	if err != nil {
		return "", err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err == nil && res.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s %s: %s", method, url, res.Status)
	}
	return string(text), err
}

// mustRequest retries a request until it succeeds, because a program may still be starting.
func (p *runningProject) mustRequest(address, method, path, body string) (text string) {
	p.Helper()
	p.await(composeTimeout/2, "the published port to respond", func() string {
		var err error
		if text, err = p.request(address, method, path, body); err != nil {
			return err.Error()
		}
		return ""
	})
	return text
}

func (p *runningProject) getMap(address, path string) (values map[string]string) {
	p.Helper()
	p.check(json.Unmarshal([]byte(p.mustRequest(address, http.MethodGet, path, "")), &values))
	return values
}

// verify compares the project with its expected state. It does not retry after a wrong response.
func (p *runningProject) verify() {
	p.Helper()
	expect := func(what string, want, got any) {
		p.Helper()
		if diff := cmp.Diff(want, got); diff != "" {
			p.Fatalf("%s (-want +got):\n%s", what, diff)
		}
	}
	for _, address := range p.addresses {
		expect("configuration at "+address, map[string]string{"greeting": p.greeting, "release": p.release}, p.getMap(address, "/info"))
	}
	if p.proxyHasGreeting {
		expect("the proxy's configuration", p.greeting, p.mustRequest(p.addresses[0], http.MethodGet, "/greeting", ""))
	}
	expect("records", p.records, p.getMap(p.addresses[0], "/records"))
	if p.uploads {
		for key, value := range p.records {
			expect("upload "+key, value, p.mustRequest(p.addresses[0], http.MethodGet, "/uploads/"+key, ""))
		}
	}

	var want, got []string
	for service := range strings.FieldsSeq(p.services) {
		want = append(want, p.service(service))
	}
	if p.extra {
		want = append(want, "extra")
	}
	for _, c := range p.containers() {
		got = append(got, c.Name)
	}
	slices.Sort(want)
	slices.Sort(got)
	expect("running containers", want, got)
}

// write stores a record through the published port, and waits until a worker has processed it.
func (p *runningProject) write(key string) {
	p.Helper()
	p.records[key] = p.name + "-" + key
	p.mustRequest(p.addresses[0], http.MethodPut, "/records/"+key, p.records[key])
	p.await(composeTimeout/2, "the record to be stored", func() string {
		return cmp.Diff(p.records, p.getMap(p.addresses[0], "/records"))
	})
}

func (p *runningProject) logFailure() {
	p.failed = p.Failed()
	if p.failed {
		for _, args := range [][]string{{"get", "pods,pvc", "-o", "wide", "-n"}, {"events", "-n"}, {"logs", "--tail", "15", "--project-name"}} {
			got := p.try(append(args, p.name)...)
			p.Logf("skein %s\n%s%s", args[0], got.out, got.err)
		}
	}
}
