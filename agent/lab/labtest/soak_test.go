//go:build lab && soak

package labtest

import (
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// soakFor bounds the soak: a round that has begun is ended.
var soakFor = flag.Duration("soak.for", 15*time.Minute, "begin no round of the soak after this time")

// Rounds that fill caches and open what is kept open; nothing is compared with them.
const warmUp = 3

// allowance is how far a figure may lie above what it was when the rounds began to
// count: a share of it, and an amount for what comes and goes by itself. What is not
// listed may not grow at all.
var allowance = map[string]struct {
	share  float64
	amount int
}{
	"agent KiB":       {share: 0.15, amount: 12 << 10}, // recent changes are kept for who follows, 10 MB of them
	"shim KiB":        {share: 0.10, amount: 4 << 10},  // it collects its garbage at 4 MB for the first time
	"descriptors":     {amount: 8},                     // connections between nodes
	"threads":         {amount: 6},
	"raft KiB":        {share: 1, amount: 16 << 10}, // Events live for an hour; the log is cut in steps
	"other data KiB":  {share: 0.10, amount: 4 << 10},
	"conntrack flows": {share: 1, amount: 500}, // closed connections are remembered for two minutes
	"files":           {share: 0.05, amount: 24},
}

// TestNothingGrowsWithTheNumberOfRounds repeats what people do to a cluster in a day,
// and measures after each round what every node holds.
func TestNothingGrowsWithTheNumberOfRounds(t *testing.T) {
	l := raise(t, 3)
	l.awaitVoters(3)
	var measured []map[string]int
	for begin := time.Now(); len(measured) < warmUp+4 || time.Since(begin) < *soakFor; {
		l.day(len(measured))
		measured = append(measured, l.held())
		t.Logf("round %d, after %v:%s", len(measured), time.Since(begin).Round(time.Second), list(measured[len(measured)-1]))
	}
	t.Logf("%d rounds", len(measured))
	counted := measured[warmUp:]
	half := len(counted) / 2
	for what := range maps.Keys(counted[0]) {
		first, last := median(counted[:half], what), median(counted[len(counted)-half:], what)
		_, figure, _ := strings.Cut(what, " ")
		a := allowance[figure]
		if limit := first + int(a.share*float64(first)) + a.amount; last > limit {
			t.Errorf("%s grows with the rounds: %d in the first half, %d in the second, at most %d expected", what, first, last, limit)
		}
	}
}

// median is that of one figure over several rounds.
func median(rounds []map[string]int, what string) int {
	all := make([]int, 0, len(rounds))
	for _, r := range rounds {
		all = append(all, r[what])
	}
	slices.Sort(all)
	return all[len(all)/2]
}

func list(figures map[string]int) string {
	var out strings.Builder
	for _, what := range slices.Sorted(maps.Keys(figures)) {
		fmt.Fprintf(&out, "\n    %-26s %d", what, figures[what])
	}
	return out.String()
}

// day is one round: an application comes in a namespace of its own, is looked at,
// changed, spoiled, scaled and taken away, while a node is drained and an agent crashes.
func (l *lab) day(round int) {
	l.Helper()
	ns := fmt.Sprintf("day-%d", round)
	l.skein("create", "namespace", ns)
	in := func(args ...string) []string { return append([]string{"-n", ns}, args...) }
	l.apply(fmt.Sprintf(soaked, ns))
	l.skein(in("expose", "deploy/web", "--port", "80", "--type", "NodePort", "--name", "web-out")...)

	pod := strings.Fields(l.skein(in("get", "pods", "-l", "app=web", "-q")...))[0]
	l.skein(in("logs", pod)...)
	l.skein(in("exec", pod, "--", "/bin/demo", "print", "hello")...)
	here := filepath.Join(l.TempDir(), "file")
	if err := os.WriteFile(here, make([]byte, 1<<20), 0o600); err != nil {
		l.Fatal(err)
	}
	l.skein(in("cp", here, pod+":/tmp/file")...)
	l.skein("status")
	l.skein("top", "pods", "-A")
	l.skein(in("explain", "deploy/web")...)

	l.skein(in("scale", "deploy/web", "--replicas", "6")...)
	l.skein(in("set", "image", "deploy/web", "web=skein/demo:v2")...)
	crashes := strings.Replace(fmt.Sprintf(soaked, ns), "image: skein/demo:v1", "image: skein/demo:v1\n        args: [exit, '1']", 1)
	if got := l.tryApply(crashes, "--force"); got.code != 4 {
		l.Fatalf("a bad version: exit code %d, want 4\n%s%s", got.code, got.out, got.err)
	}
	l.skein(in("rollout", "undo", "deploy/web")...)
	l.apply(fmt.Sprintf("{apiVersion: v1, kind: ConfigMap, metadata: {name: settings, namespace: %s}, data: {round: '%d'}}", ns, round))

	l.skein("node", "drain", "n3") // and the agents of the others live on, so that theirs is the memory to look at
	l.skein("node", "uncordon", "n3")
	l.crash("n3")

	snapshot := filepath.Join(l.TempDir(), "snapshot")
	l.skein("snapshot", "save", snapshot)
	token := l.token("--role", "view")
	l.skein("token", "revoke", token.ID)
	l.skein("delete", "namespace", ns)
	l.await(time.Minute, "the round's Pods are gone", func() string { return l.skein("get", "pods", "-A", "-q") })
}

// soaked is the application of a round: its namespace is filled in.
const soaked = `
{apiVersion: v1, kind: ConfigMap, metadata: {name: settings, namespace: %[1]s}, data: {round: "none"}}
---
{apiVersion: v1, kind: Secret, metadata: {name: password, namespace: %[1]s}, stringData: {password: swordfish}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: %[1]s}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 2
      volumes:
      - {name: scratch, emptyDir: {}}
      - {name: password, secret: {secretName: password}}
      containers:
      - name: web
        image: skein/demo:v1
        envFrom: [{configMapRef: {name: settings}}]
        volumeMounts: [{name: scratch, mountPath: /tmp}, {name: password, mountPath: /password}]
        readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 1}
---
{apiVersion: v1, kind: Service, metadata: {name: web, namespace: %[1]s}, spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}}
`

// held measures every node.
func (l *lab) held() map[string]int {
	l.Helper()
	out := map[string]int{}
	for node := range l.nodes() {
		agent := l.agentPID(node)
		add := func(what string, n int) { out[node+" "+what] += n }
		add("agent KiB", memory(l.T, agent))
		add("shim KiB", memory(l.T, parent(l.T, agent)))
		add("threads", len(glob(l.T, fmt.Sprintf("/proc/%d/task/*", agent))))
		add("descriptors", len(glob(l.T, fmt.Sprintf("/proc/%d/fd/*", agent))))
		mounts, err := os.ReadFile(fmt.Sprintf("/proc/%d/mountinfo", agent))
		if err != nil {
			l.Fatal(err)
		}
		add("mounts", strings.Count(string(mounts), "/lab/"+name+"/"+node+"/"))
		for _, top := range cgroups(l.T) {
			add("cgroups", len(glob(l.T, filepath.Join(top, node, "*", "*"))))
		}
		add("links", strings.Count(l.machineRuns(node, "ip", "-o", "link"), "\n"))
		add("routes", strings.Count(l.machineRuns(node, "ip", "route", "show", "table", "all"), "\n"))
		add("rules of nftables", strings.Count(l.machineRuns(node, "nft", "list", "ruleset"), "\n"))
		flows, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/stat/nf_conntrack", agent))
		if err == nil { // entries is the first column, in hexadecimal, the same in each row
			if rows := strings.Split(string(flows), "\n"); len(rows) > 1 {
				n, err := strconv.ParseInt(strings.Fields(rows[1])[0], 16, 64)
				if err != nil {
					l.Fatal(err)
				}
				add("conntrack flows", int(n))
			}
		}
		l.disk(node, add)
	}
	return out
}

// machineRuns runs a command in the network of a node.
func (l *lab) machineRuns(node string, args ...string) string {
	l.Helper()
	got := l.do(l.command("skeind", append([]string{"lab", "exec", "--name", name, node, "--"}, args...)...))
	if got.code != 0 {
		l.Fatalf("%v on %s: exit code %d\n%s", args, node, got.code, got.err)
	}
	return got.out
}

// disk counts a node's files, those of the raft log apart from all others.
func (l *lab) disk(node string, add func(string, int)) {
	l.Helper()
	top := filepath.Join(l.dir, node)
	err := filepath.WalkDir(top, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return nil //nolint:nilerr // deleted during the walk
		}
		info, err := entry.Info()
		if err != nil || entry.Name() == "agent.log" {
			return nil //nolint:nilerr // deleted during the walk
		}
		add("files", 1)
		if strings.Contains(path, "/data/raft/") {
			add("raft KiB", int(info.Size()>>10))
		} else if info.Mode().IsRegular() {
			add("other data KiB", int(info.Size()>>10))
		}
		return nil
	})
	if err != nil {
		l.Fatal(err)
	}
}

func glob(t *testing.T, pattern string) []string {
	t.Helper()
	found, err := filepath.Glob(pattern)
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// memory is what a process holds of its own, in KiB.
func memory(t *testing.T, pid int) int { return procStatus(t, pid, "RssAnon:") }

func parent(t *testing.T, pid int) int { return procStatus(t, pid, "PPid:") }

func procStatus(t *testing.T, pid int, field string) int {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		t.Fatal(err)
	}
	_, rest, found := strings.Cut(string(text), field)
	if !found {
		t.Fatalf("process %d has no %s", pid, field)
	}
	n, err := strconv.Atoi(strings.Fields(rest)[0])
	if err != nil {
		t.Fatal(err)
	}
	return n
}
