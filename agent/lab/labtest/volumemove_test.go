//go:build lab

package labtest

import (
	"bytes"
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// writer is a Deployment that appends lines with its Pod's name and the time. It logs each line
// once the line is synced to disk.
const writer = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: writer}
spec:
  replicas: 1
  selector: {matchLabels: {app: writer}}
  template:
    metadata: {labels: {app: writer}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: "python:3.11"
        command: [python3, -u, -c]
        args:
        - |
          import os, socket, time, uuid
          f = open("/data/lines", "a")
          while True:
              line = "%s %s %.6f" % (uuid.uuid4().hex, socket.gethostname(), time.time())
              f.write(line + "\n"); f.flush(); os.fsync(f.fileno())
              print("kept", line)
              time.sleep(0.02)
        volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
`

// logCollector collects the log output of writers.
type logCollector struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logCollector) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

var keptLine = regexp.MustCompile(`kept ([0-9a-f]{32} \S+ [0-9.]+)\n`)

// lines returns the lines that writers have reported as synced.
func (l *logCollector) lines() (out []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, m := range keptLine.FindAllStringSubmatch(l.text.String(), -1) {
		out = append(out, m[1])
	}
	return out
}

// followLogs collects a Pod's logs until the Pod exits.
func (l *lab) followLogs(pod string) (logs *logCollector, wait func()) {
	logs = &logCollector{}
	cmd := l.command("skein", "logs", "-f", pod)
	cmd.Stdout = logs
	if err := cmd.Start(); err != nil {
		l.Fatal(err)
	}
	return logs, func() { _ = cmd.Wait() }
}

// writerOn waits until the writer is ready on a node other than exclude.
func (l *lab) writerOn(exclude string) (pod, node string) {
	l.Helper()
	l.await(time.Minute, "a ready writer on a node other than "+exclude, func() string {
		for _, p := range l.pods("app=writer") {
			if isReady(&p) && p.Spec.NodeName != exclude {
				pod = p.Name
				node = p.Spec.NodeName
				return ""
			}
		}
		return "no such Pod is ready"
	})
	return pod, node
}

// missingLines returns the lines of synced that are not in the volume. It fails the test if pod
// started writing before the previous writer stopped.
func (l *lab) missingLines(pod string, synced []string) []string {
	l.Helper()
	if len(synced) < 20 {
		l.Fatalf("the writer logged only %d lines, want at least 20", len(synced))
	}
	stored := strings.Split(strings.TrimSpace(l.skein("exec", pod, "--", "cat", "/data/lines")), "\n")
	timestamp := func(line string) string { return line[strings.LastIndexByte(line, ' ')+1:] }
	last := slices.MaxFunc(synced, func(a, b string) int { return cmp.Compare(timestamp(a), timestamp(b)) })
	for _, line := range stored {
		if strings.Contains(line, " "+pod+" ") && timestamp(line) <= timestamp(last) {
			l.Errorf("two writers overlapped: %s and %s", line, last)
			break
		}
	}
	return slices.DeleteFunc(slices.Clone(synced), func(line string) bool { return slices.Contains(stored, line) })
}

func TestVolumeDrainAndFailover(t *testing.T) {
	l := startLab(t, 3)
	l.skein("image", "import", filepath.Join(cmpOr(os.Getenv("SKEIN_IMAGES"), "../../../.cache/images"), "python.tar"))
	l.apply(writer, "--timeout", "2m")
	pod, node := l.writerOn("")
	logs, waitLogs := l.followLogs(pod)
	time.Sleep(2 * time.Second) // let the writer produce some lines
	l.expectError(5, "--move-volumes", "node", "drain", node, "--timeout", "30s")
	start := time.Now()
	l.skein("node", "drain", node, "--move-volumes", "--timeout", "1m")
	t.Logf("the drain took %.2f s", time.Since(start).Seconds())
	waitLogs()
	pod, next := l.writerOn(node)
	if lost := l.missingLines(pod, logs.lines()); len(lost) > 0 {
		t.Errorf("of %d lines, %d were lost in the drain; the first is %s", len(logs.lines()), len(lost), lost[0])
	}
	l.skein("node", "uncordon", node)

	replica := regexp.MustCompile(` n\d+: \S+ old`)
	l.await(time.Minute, "the volume to have a replica", func() string {
		if got := l.skein("volume", "ls"); !replica.MatchString(got) {
			return got
		}
		return ""
	})
	logs, waitLogs = l.followLogs(pod)
	time.Sleep(2 * time.Second)
	l.expectError(1, "is still running", "volume", "failover", "data", "--node-is-off")
	l.lab("kill", next)
	l.awaitNode(recoveryTimeout, next, "Unknown NodeLost")
	waitLogs()
	l.expectError(1, "before the node was lost", "volume", "failover", "data")
	l.await(recoveryTimeout, "the writer to be unready", func() string { // it stays for a moment, in case its node returns
		if pods := l.pods("app=writer"); len(pods) != 1 || isReady(&pods[0]) {
			return "the leader still waits for node " + next
		}
		return ""
	})
	contains(l, "explain", l.skein("explain", "pod/"+l.pods("app=writer")[0].Name), "skein volume failover data -n default")
	start = time.Now()
	l.skein("volume", "failover", "data", "--node-is-off")
	pod, _ = l.writerOn(next)
	t.Logf("the writer failed over to the replica after %.2f s", time.Since(start).Seconds())
	lost := l.missingLines(pod, logs.lines())
	t.Logf("%d of %d lines were newer than the replica", len(lost), len(logs.lines()))
	l.lab("heal")
	l.await(time.Minute, "the old owner's data to be quarantined", func() string {
		if got := l.try("status"); !strings.Contains(got.out, "node "+next+" still has the data") {
			return got.out + got.err
		}
		return ""
	})
}
