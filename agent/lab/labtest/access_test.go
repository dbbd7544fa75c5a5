//go:build lab

package labtest

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// agentLog returns the log of a node's shim and agent.
func (l *lab) agentLog(node string) string {
	l.Helper()
	text, err := os.ReadFile(filepath.Join(l.dir, node, "agent.log"))
	if err != nil {
		l.Fatal(err)
	}
	return string(text)
}

type token struct {
	ID    string `json:"id"`
	Token string `json:"token"`
}

func (l *lab) token(flags ...string) (created token) {
	l.Helper()
	text := l.skein(append([]string{"token", "create", "-o", "json"}, flags...)...)
	if err := json.Unmarshal([]byte(text), &created); err != nil {
		l.Fatalf("read %s: %v", text, err)
	}
	return created
}

// join starts an extra agent in n1's network namespace, and the agent tries to join the cluster
// with token.
func (l *lab) join(token string) result {
	l.Helper()
	dir := l.TempDir()
	return l.do(l.command("skeind", "lab", "exec", "--name", name, "n1", "--", filepath.Join(bin, "skeind"), "agent",
		"--name", "stranger", "--data-dir", dir, "--socket", filepath.Join(dir, "s"), "--cgroup-parent", "/skein-lab/"+name+"/stranger",
		"--listen", "0.0.0.0:7999", "--advertise", "10.213.0.1:7999", "--join", "10.213.0.1:7373", "--token", token))
}

func TestJoinRejectsInvalidTokens(t *testing.T) {
	l := startLab(t, 1)
	other := l.token("--role", "view").Token
	revoked, short := l.token(), l.token("--ttl", "1ms")
	l.skein("token", "revoke", revoked.ID)
	good := l.token().Token
	flip := func(s string, i int) string {
		c := "a"
		if s[i] == 'a' {
			c = "b"
		}
		return s[:i] + c + s[i+1:]
	}
	for desc, tt := range map[string]struct{ token, want string }{
		"revoked":           {revoked.Token, "token"},
		"expired":           {short.Token, "expired"},
		"user token":        {other, "token"},
		"wrong fingerprint": {flip(good, len("skein1-")+5), "token"},
		"malformed":         {"hello", "token"},
	} {
		got := l.join(tt.token)
		lines := strings.Split(strings.TrimSpace(got.err), "\n")
		errLine := lines[len(lines)-1]
		if strings.HasPrefix(errLine, "hint:") && len(lines) > 1 {
			errLine = lines[len(lines)-2]
		}
		t.Logf("%s: %s", desc, errLine)
		if got.code == 0 || !strings.HasPrefix(errLine, "skeind: ") || !strings.Contains(errLine, tt.want) || len(lines) > 3 {
			t.Errorf("join with token (%s): got exit code %d, want a one-line error containing %q\n%s", desc, got.code, tt.want, got.err)
		}
	}
	if n := len(l.nodes()); n != 1 {
		t.Errorf("got %d nodes, want 1", n)
	}
}

func TestTokenRolesAreEnforced(t *testing.T) {
	l := startLab(t, 1)
	view := l.token("--role", "view")
	l.skein("ctx", "add", "viewer", "--server", fmt.Sprintf("https://127.0.0.1:%d", l.port), "--token", view.Token)
	l.skein("ctx", "use", "viewer")
	l.skein("get", "nodes")
	l.expectError(6, "", "run", "web", "--image", "skein/demo:v1")
	l.expectError(6, "", "token", "create")
	l.skein("ctx", "use", "lab-"+name)
	l.skein("token", "revoke", view.ID)
	l.skein("ctx", "use", "viewer")
	l.expectError(6, "", "get", "nodes")
	l.skein("ctx", "use", "lab-"+name)
}

func TestInvalidManifestChangesNothing(t *testing.T) {
	l := startLab(t, 1)
	got := l.tryApply(onePod("good", "Always", "sleep") + strings.Replace(onePod("bad", "Always", "sleep"), "restartPolicy:", "restartPolice:", 1))
	if got.code != 2 || !strings.Contains(got.err, "restartPolice") || !strings.Contains(got.err, "restartPolicy") || !strings.Contains(got.err, "stdin:16:") {
		t.Errorf("got exit code %d, want 2 and an error with line 16, the field and a suggestion\n%s", got.code, got.err)
	}
	if n := len(l.pods("")); n != 0 {
		t.Errorf("got %d Pods, want none", n)
	}
}

func TestUnschedulablePodIsReported(t *testing.T) {
	l := startLab(t, 3)
	got := l.try("run", "huge", "--image", "skein/demo:v1", "--cpu", "1000", "--timeout", "3s")
	if got.code != 3 || !strings.Contains(got.err, "cpu") || !strings.Contains(got.err, "3") {
		t.Errorf("got exit code %d, want 3 and the number of nodes that each filter rejected\n%s", got.code, got.err)
	}
	t.Log(strings.TrimSpace(got.err))
	contains(l, "describe", l.skein("describe", "pod", l.onlyPod("huge")), "cpu")
	l.skein("node", "cordon", "n1")
	l.skein("scale", "deploy/huge", "--replicas", "0")
}

func TestDeleteWaitsForCleanup(t *testing.T) {
	l := startLab(t, 2)
	runWeb(l, "4")
	start := time.Now()
	l.skein("delete", "deploy/web")
	t.Logf("deleted four Pods in %.2f s", time.Since(start).Seconds())
	if n := len(l.pods("app=web")); n != 0 {
		t.Errorf("%d Pods remain", n)
	}
	for _, n := range []string{"n1", "n2"} {
		if got := processes(t, n); len(got) > 0 {
			t.Errorf("processes remain on %s: %v", n, got)
		}
	}
	l.apply("{apiVersion: v1, kind: Namespace, metadata: {name: team}}")
	l.skein("run", "web", "-n", "team", "--image", "skein/demo:v1", "--replicas", "2", "--timeout", "20s")
	l.skein("delete", "namespace", "team")
	for _, n := range []string{"n1", "n2"} {
		if got := processes(t, n); len(got) > 0 {
			t.Errorf("processes of the namespace remain on %s: %v", n, got)
		}
	}
	if out := l.skein("get", "deployments", "-A"); strings.Contains(out, "web") {
		t.Errorf("objects remain after the namespace was deleted:\n%s", out)
	}
	l.expectError(1, "team", "get", "namespace", "team")
}
