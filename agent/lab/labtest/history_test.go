//go:build lab

package labtest

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
)

func demoJob(name, args string) string {
	return fmt.Sprintf(`{"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": %q}, "spec": {"template": {"spec": {
  "restartPolicy": "Never", "containers": [{"name": "main", "image": "skein/demo:v1", "args": [%s]}]}}}}`, name, args)
}

func TestLogsSurvivePowerCut(t *testing.T) {
	l := startLab(t, 3)
	l.apply(demoJob("once", `"print", "farewell"`))
	l.skein("run", "web", "--image", "skein/demo:v1", "--replicas", "3", "--timeout", "60s", "--", "count", "6000", "20")
	l.skein("wait", "job/once", "--for", "condition=Complete", "--timeout", "60s")
	l.skein("delete", "job/once")
	_, victim := l.leader()
	var lost string
	for _, p := range l.pods("app=web") {
		if p.Spec.NodeName == victim {
			lost = p.Name
		}
	}
	l.skein("logs", lost, "-f", "--limit-bytes", "600") // returns after about four seconds of output
	power := l.predictPowerCut(victim)
	cut := time.Now()
	power.kill()
	l.awaitNode(30*time.Second, victim, "Unknown NodeLost")

	check := func() {
		t.Helper()
		out := l.skein("logs", "deploy/web", "--since", "12h", "--timestamps")
		lines := regexp.MustCompile(`(?m)^`+lost+` \| (\S+) line (\d+)$`).FindAllStringSubmatch(out, -1)
		if len(lines) == 0 {
			t.Fatalf("no line of Pod %s in:\n%s", lost, out)
		}
		for i, m := range lines {
			if m[2] != strconv.Itoa(i+1) {
				t.Fatalf("line %d of Pod %s is %q", i+1, lost, m[0])
			}
		}
		last, err := time.Parse(time.RFC3339, lines[len(lines)-1][1])
		t.Logf("the last line was written %s before the power cut began", cut.Sub(last))
		if err != nil || cut.Sub(last) > 2*time.Second {
			t.Errorf("the last line is too old (%v)", err)
		}
	}
	check()
	contains(l, "the note", l.try("logs", lost, "--since", "1h").err, "cannot read the archive on "+victim)
	l.skein("node", "rm", victim, "--force")
	l.await(30*time.Second, "the lost Pod is deleted", func() string { return l.skein("get", "pod", lost, "-o", "name", "--ignore-not-found") })
	check()
	contains(l, "the deleted Job's logs", l.skein("logs", "job/once", "--since", "1h"), "farewell")
	if got := l.skein("logs", lost, "--since", "1h", "--grep", "^line 1[12]$"); got != "line 11\nline 12\n" {
		t.Errorf("--grep printed %q", got)
	}
	if got := l.skein("logs", "deploy/web", "--until", "1h"); got != "" {
		t.Errorf("--until printed %q", got)
	}
	l.expectError(1, "not found", "logs", "job/once")
	l.skein("delete", "events", "--all")
	contains(l, "archived Events", l.skein("events", "--since", "1h", "--types", "Warning"), "NodeLost")
}

func TestLogFloodIsBounded(t *testing.T) {
	const lines, limit = 1_500_000, (2 << 30) / 500
	t.Setenv("SKEIN_LOG_DISK_PERCENT", "0.2")
	l := startLab(t, 1, "--disk", "2G")
	l.apply(demoJob("quiet", `"print", "still here"`))
	l.skein("wait", "job/quiet", "--for", "condition=Complete", "--timeout", "60s")
	l.skein("delete", "job/quiet")

	// Responses are compressed. Without the random text, nearly all lines would fit into the client's
	// HTTP/2 window of 4 MiB, and the client would not fall behind.
	l.apply(demoJob("flood", fmt.Sprintf(`"count", "%d", "150000", "random"`, lines)))

	// The client stops reading until the flood is over, so it falls behind the log's rotation.
	follow := l.command("skein", "logs", "job/flood", "-f")
	stdout, err := follow.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := follow.Start(); err != nil {
		t.Fatal(err)
	}
	l.skein("wait", "job/flood", "--for", "condition=Complete", "--timeout", "120s")
	out, _ := io.ReadAll(stdout) // Wait reports a failure
	if err := follow.Wait(); err != nil {
		t.Fatal(err)
	}
	next := 0
	gaps := 0
	for text := range strings.Lines(string(out)) {
		if rest, ok := strings.CutPrefix(text, "[skein: "); ok {
			count, _, _ := strings.Cut(strings.ReplaceAll(rest, ",", ""), " ")
			n, _ := strconv.Atoi(count)
			next += n
			gaps++
			continue
		}
		number, _, _ := strings.Cut(strings.TrimPrefix(text, "line "), " ")
		n, _ := strconv.Atoi(number)
		if next != 0 && n != next {
			t.Fatalf("got %q, want line %d or a report of the gap", text, next)
		}
		next = n + 1
	}
	if next != lines+1 || gaps == 0 {
		t.Errorf("logs -f ended before line %d with %d gaps, want all lines accounted for and a gap", next, gaps)
	}

	l.skein("delete", "job/flood")
	l.await(30*time.Second, "the Pod is deleted", func() string { return l.skein("get", "pods", "-o", "name") })
	files, _ := filepath.Glob(filepath.Join(l.dir, "n1", "data", "history", "*"))
	var size int64
	for _, path := range files {
		if info, err := os.Stat(path); err == nil {
			size += info.Size()
		}
	}

	t.Logf("the archive has %d of at most %d bytes", size, limit)
	if size > limit || size < limit/2 {
		t.Error("the archive must be nearly full, and within its limit")
	}
	contains(l, "the quiet Job's logs", l.skein("logs", "job/quiet", "--since", "1h"), "still here")
	contains(l, "the flood's last line", l.skein("logs", "job/flood", "--since", "1h", "--tail", "1"), fmt.Sprint("line ", lines))
}
