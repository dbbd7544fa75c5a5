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

// soakFor limits the duration of the soak test. A round that has started runs to completion.
var soakFor = flag.Duration("soak.for", 15*time.Minute, "do not start another soak round after this long")

// warmUp is the number of initial rounds that fill caches and open long-lived connections. The
// measurements of these rounds are ignored.
const warmUp = 3

// allowance is how much each measurement may grow: a fraction of its baseline, plus a fixed amount
// for normal fluctuation. Measurements that are not listed must not grow at all.
var allowance = map[string]struct {
	fraction float64
	amount   int
}{
	"agent KiB":       {fraction: 0.15, amount: 12 << 10}, // 10 MB of recent changes are kept for watches
	"shim KiB":        {fraction: 0.10, amount: 4 << 10},  // the shim's first garbage collection is at 4 MB
	"descriptors":     {amount: 8},                        // connections between nodes
	"threads":         {amount: 6},
	"raft KiB":        {fraction: 1, amount: 16 << 10}, // Events live for an hour; the log is compacted in steps
	"other data KiB":  {fraction: 0.10, amount: 4 << 10},
	"conntrack flows": {fraction: 1, amount: 500}, // closed connections are tracked for two minutes
	"files":           {fraction: 0.05, amount: 24},
}

// TestSoakNoResourceGrowth repeats a day's typical operations, and measures each node's resource
// usage after every round.
func TestSoakNoResourceGrowth(t *testing.T) {
	l := startLab(t, 3)
	l.awaitVoters(3)
	var measured []map[string]int
	for start := time.Now(); len(measured) < warmUp+4 || time.Since(start) < *soakFor; {
		l.runRound(len(measured))
		measured = append(measured, l.measure())
		t.Logf("round %d, after %v:%s", len(measured), time.Since(start).Round(time.Second), formatMetrics(measured[len(measured)-1]))
	}
	t.Logf("%d rounds", len(measured))
	counted := measured[warmUp:]
	half := len(counted) / 2
	for key := range maps.Keys(counted[0]) {
		first, last := median(counted[:half], key), median(counted[len(counted)-half:], key)
		_, metric, _ := strings.Cut(key, " ")
		a := allowance[metric]
		if limit := first + int(a.fraction*float64(first)) + a.amount; last > limit {
			t.Errorf("%s grows with the rounds: %d in the first half, %d in the second, want at most %d", key, first, last, limit)
		}
	}
}

// median returns the median of one measurement over several rounds.
func median(rounds []map[string]int, key string) int {
	all := make([]int, 0, len(rounds))
	for _, r := range rounds {
		all = append(all, r[key])
	}
	slices.Sort(all)
	return all[len(all)/2]
}

func formatMetrics(metrics map[string]int) string {
	var out strings.Builder
	for _, key := range slices.Sorted(maps.Keys(metrics)) {
		fmt.Fprintf(&out, "\n    %-26s %d", key, metrics[key])
	}
	return out.String()
}

// runRound deploys an application in its own namespace, then inspects, scales, updates, breaks and
// deletes it. It also drains a node and crashes an agent.
func (l *lab) runRound(round int) {
	l.Helper()
	ns := fmt.Sprintf("day-%d", round)
	l.skein("create", "namespace", ns)
	in := func(args ...string) []string { return append([]string{"-n", ns}, args...) }
	l.apply(fmt.Sprintf(soakManifest, ns))
	l.skein(in("expose", "deploy/web", "--port", "80", "--type", "NodePort", "--name", "web-out")...)

	pod := strings.Fields(l.skein(in("get", "pods", "-l", "app=web", "-q")...))[0]
	l.skein(in("logs", pod)...)
	l.skein(in("exec", pod, "--", "/bin/demo", "print", "hello")...)
	localFile := filepath.Join(l.TempDir(), "file")
	if err := os.WriteFile(localFile, make([]byte, 1<<20), 0o600); err != nil {
		l.Fatal(err)
	}
	l.skein(in("cp", localFile, pod+":/tmp/file")...)
	l.skein("status")
	l.skein("top", "pods", "-A")
	l.skein(in("explain", "deploy/web")...)

	l.skein(in("scale", "deploy/web", "--replicas", "6")...)
	l.skein(in("set", "image", "deploy/web", "web=skein/demo:v2")...)
	crashes := strings.Replace(fmt.Sprintf(soakManifest, ns), "image: skein/demo:v1", "image: skein/demo:v1\n        args: [exit, '1']", 1)
	if got := l.tryApply(crashes, "--force"); got.code != 4 {
		l.Fatalf("a bad version: exit code %d, want 4\n%s%s", got.code, got.out, got.err)
	}
	l.skein(in("rollout", "undo", "deploy/web")...)
	l.apply(fmt.Sprintf("{apiVersion: v1, kind: ConfigMap, metadata: {name: settings, namespace: %s}, data: {round: '%d'}}", ns, round))

	l.skein("node", "drain", "n3") // the other agents keep running, so leaks show in their memory
	l.skein("node", "uncordon", "n3")
	l.crash("n3")

	snapshot := filepath.Join(l.TempDir(), "snapshot")
	l.skein("snapshot", "save", snapshot)
	token := l.token("--role", "view")
	l.skein("token", "revoke", token.ID)
	l.skein("delete", "namespace", ns)
	l.await(time.Minute, "the round's Pods to be deleted", func() string { return l.skein("get", "pods", "-A", "-q") })
}

// soakManifest is the application that each round deploys. Its format argument is the namespace.
const soakManifest = `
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

// measure returns the resource usage of every node.
func (l *lab) measure() map[string]int {
	l.Helper()
	out := map[string]int{}
	for node := range l.nodes() {
		agent := l.agentPID(node)
		add := func(key string, n int) { out[node+" "+key] += n }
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
		add("links", strings.Count(l.runOnHost(node, "ip", "-o", "link"), "\n"))
		add("routes", strings.Count(l.runOnHost(node, "ip", "route", "show", "table", "all"), "\n"))
		add("nftables rules", strings.Count(l.runOnHost(node, "nft", "list", "ruleset"), "\n"))
		flows, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/stat/nf_conntrack", agent))
		if err == nil { // the first column of every row is the number of entries, in hexadecimal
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

// runOnHost runs a command in a node's network namespace and returns its output.
func (l *lab) runOnHost(node string, args ...string) string {
	l.Helper()
	got := l.do(l.command("skeind", append([]string{"lab", "exec", "--name", name, node, "--"}, args...)...))
	if got.code != 0 {
		l.Fatalf("%v on %s: exit code %d\n%s", args, node, got.code, got.err)
	}
	return got.out
}

// disk counts a node's files and their sizes. The size of the Raft log is counted separately.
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
		// The archives of logs and usage outlive their Pods by design, so only their size is limited.
		if !strings.Contains(path, "/data/history/") && !strings.Contains(path, "/data/usage/") {
			add("files", 1)
		}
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

// memory returns a process's anonymous resident memory in KiB.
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
