//go:build lab

package labtest

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/lab/place"
)

// A remoteUser runs the CLI on the lab's network, where it reaches each node directly.
type remoteUser struct {
	*lab
	place place.Place
	home  string
}

// newRemoteUser returns a workstation whose context names one node.
func (l *lab) newRemoteUser(node, role string, tokenFlags ...string) *remoteUser {
	l.Helper()
	w := &remoteUser{lab: l, place: l.client("10.213.0.240"), home: l.TempDir()}
	token := strings.TrimSpace(l.skein(append([]string{"token", "create", "--quiet", "--role", role}, tokenFlags...)...))
	w.run("ctx", "add", "prod", "--server", nodeServer(node), "--token", token)
	return w
}

func nodeServer(node string) string {
	return "https://10.213.0." + strings.TrimPrefix(node, "n") + ":7373"
}

func (w *remoteUser) cli(args ...string) *exec.Cmd {
	cmd := exec.CommandContext(w.Context(), "nsenter", append([]string{"--net=" + w.place.Path, filepath.Join(bin, "skein")}, args...)...)
	cmd.Env = []string{"HOME=" + w.home}
	return cmd
}

// run runs skein, logs its duration and fails the test if the command fails.
func (w *remoteUser) run(args ...string) result {
	w.Helper()
	start := time.Now()
	got := w.do(w.cli(args...))
	if got.code != 0 {
		w.Fatalf("skein %s: exit code %d, want 0\n%s%s", args[0], got.code, got.out, got.err)
	}
	w.Logf("skein %s took %.2f s\n%s", strings.Join(args[:2], " "), time.Since(start).Seconds(), got.err)
	return got
}

// start runs skein in the background. It returns the output so far, and a function that waits for
// the command.
func (w *remoteUser) start(args ...string) (output func() string, wait func() error) {
	w.Helper()
	out, err := os.CreateTemp(w.TempDir(), "output")
	if err != nil {
		w.Fatal(err)
	}
	defer out.Close()
	cmd := w.cli(args...)
	cmd.Stdout = out
	cmd.Stderr = out
	if err := cmd.Start(); err != nil {
		w.Fatal(err)
	}
	w.Cleanup(func() { _ = cmd.Wait() }) // the end of the test's context kills it
	return func() string {
		text, _ := os.ReadFile(out.Name())
		return string(text)
	}, cmd.Wait
}

func (w *remoteUser) awaitText(what string, output func() string, want string) time.Duration {
	w.Helper()
	return w.await(time.Minute, what, func() string {
		if text := output(); !strings.Contains(text, want) {
			return fmt.Sprintf("want %q in\n%s", want, text)
		}
		return ""
	})
}

// switchedTo returns the node that the CLI's last warning names.
func (w *remoteUser) switchedTo(stderr string) string {
	w.Helper()
	all := regexp.MustCompile(`; using https://10\.213\.0\.(\d+):7373`).FindAllStringSubmatch(stderr, -1)
	if all == nil {
		w.Fatalf("the CLI did not report a failover:\n%s", stderr)
	}
	return "n" + all[len(all)-1][1]
}

func TestContextFailsOver(t *testing.T) {
	l := startLab(t, 3)
	followers(l)
	leader, _ := l.leader()
	w := l.newRemoteUser(leader, "view", "-n", "default") // the least privileged user
	config := filepath.Join(w.home, ".config", "skein", "config.json")
	before, _ := os.ReadFile(config)
	w.run("get", "pods")
	contains(l, "ctx show", w.run("ctx", "show").out, "10.213.0.1:7373", "10.213.0.2:7373", "10.213.0.3:7373")

	l.killUnpredicted("only the client is under test", leader)
	current := w.switchedTo(w.run("get", "pods").err)
	if got := w.run("get", "pods"); strings.Contains(got.err, nodeServer(leader)) {
		t.Errorf("the next command tried the dead node again:\n%s", got.err)
	}
	if got := w.do(w.cli("get", "pods", "--server", nodeServer(leader))); got.code != 1 || !strings.Contains(got.err, "cannot reach "+nodeServer(leader)) {
		t.Errorf("an explicit server: got %+v, want it to be unreachable", got)
	}
	w.run("get", "pods", "--server", nodeServer(leader)+","+nodeServer(current))
	if after, _ := os.ReadFile(config); string(after) != string(before) {
		t.Errorf("the contexts file changed:\n%s", after)
	}
	l.lab("heal")
	l.awaitNode(time.Minute, leader, "True AgentReady")
}

func TestContextLeavesNodeWithoutLeader(t *testing.T) {
	l := startLab(t, 3)
	follower, _ := followers(l)
	w := l.newRemoteUser(follower, "admin")
	w.run("get", "pods")
	others := strings.Trim(strings.Replace(",n1,n2,n3,", ","+follower+",", ",", 1), ",")
	l.lab("partition", follower, others)
	l.await(time.Minute, follower+" to lose its leader", func() string {
		if got := w.do(w.cli("get", "pods", "--server", nodeServer(follower))); !strings.Contains(got.err, "no leader") {
			return got.out + got.err + "."
		}
		return ""
	})
	contains(l, "a write", w.run("create", "configmap", "once").err, "has no leader; using")
	if got := w.run("get", "configmap", "once"); got.err != "" {
		t.Errorf("the next command printed:\n%s", got.err)
	}
	l.lab("heal")
}

const lateDeployment = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: late}
spec:
  selector: {matchLabels: {app: late}}
  template:
    metadata: {labels: {app: late}}
    spec:
      nodeSelector: {late: "yes"}
      containers: [{name: c, image: "skein/demo:v1"}]
`

func TestStreamsContinueOnAnotherNode(t *testing.T) {
	l := startLab(t, 3)
	follower, _ := followers(l)
	leader, _ := l.leader()
	l.apply(`{apiVersion: v1, kind: Pod, metadata: {name: talker}, spec: {nodeSelector: {kubernetes.io/hostname: ` + leader + `}, containers: [{name: c, image: "skein/demo:v1"}]}}`)
	w := l.newRemoteUser(follower, "admin")
	manifest := filepath.Join(w.home, "late.yaml")
	if err := os.WriteFile(manifest, []byte(lateDeployment), 0o600); err != nil {
		t.Fatal(err)
	}
	applied, waitApply := w.start("apply", "-f", manifest)
	w.awaitText("apply", applied, "deployment/late created")
	watched, _ := w.start("get", "pods", "-w")
	logs, _ := w.start("logs", "-f", "talker")
	_, waitWait := w.start("wait", "deploy/late", "--for=condition=Available")
	w.awaitText("the watch", watched, "late-")
	w.awaitText("the log", logs, "\n")

	l.killUnpredicted("only the client is under test", follower)
	start := time.Now()
	l.skein("label", "node", leader, "late=yes")
	if err := errors.Join(waitApply(), waitWait()); err != nil {
		t.Fatalf("apply and wait: %v\n%s", err, applied())
	}
	t.Logf("apply and wait finished %.2f s after the power loss:\n%s", time.Since(start).Seconds(), applied())
	l.apply(`{apiVersion: v1, kind: Pod, metadata: {name: after}, spec: {containers: [{name: c, image: "skein/demo:v1"}]}}`)
	w.awaitText("the watch", watched, "after")
	w.awaitText("the log", logs, "; using https://")
	t.Logf("get -w:\n%s\nlogs -f:\n%s", watched(), logs())
	l.lab("heal")
}

const (
	floatingAddress = "10.213.0.230"
	floatingRouter  = pool + "\n---\n{apiVersion: skein.dev/v1, kind: Router, metadata: {name: default}, spec: {address: " + floatingAddress + "}}"
)

// awaitFloatingKubeconfig waits until the workstation's kubeconfig uses the floating address.
func (w *remoteUser) awaitFloatingKubeconfig() {
	w.Helper()
	w.awaitText("the kubeconfig", func() string { return w.do(w.cli("ctx", "kubeconfig", "--write")).err }, "uses the floating address https://"+floatingAddress+":7373")
}

func TestFloatingAddressServesAPI(t *testing.T) {
	l := startLab(t, 3)
	w := l.newRemoteUser("n1", "admin")
	contains(l, "without a floating address", w.run("ctx", "kubeconfig").err, "uses "+nodeServer("n1"), "fail while it is down")
	l.apply(floatingRouter)
	w.awaitFloatingKubeconfig()
	contains(l, "kubeconfig", w.run("ctx", "kubeconfig").out, "server: https://"+floatingAddress+":7373", "tls-server-name: skein")
	server := "https://" + floatingAddress + ":7373"

	// A firewall that limits the port also covers the floating address, even if it accepts translated
	// connections as firewalld does.
	holder := l.holder(floatingAddress)
	nft := func(script string) { l.skeind("lab", "exec", "--name", name, holder, "--", "nft", script) }
	nft("table ip host { chain input { type filter hook input priority 10; ct status dnat accept; ip saddr 10.213.0.240 tcp dport 7373 reject; }; }")
	if got := w.do(w.cli("get", "nodes", "--server", server)); got.code == 0 {
		t.Error("the floating address bypasses the host firewall")
	}
	contains(l, "with a closed port", w.run("ctx", "kubeconfig").err, "not using the floating address")
	nft("delete table ip host")

	l.killUnpredicted("only the client is under test", holder)
	took := l.await(time.Minute, "the API at the floating address", func() string {
		if got := w.do(w.cli("get", "nodes", "--server", server, "--request-timeout", "500ms")); got.code != 0 {
			return got.err + "."
		}
		return ""
	})
	t.Logf("the floating address served the API again %.2f s after its holder lost power", took.Seconds())
	l.lab("heal")
}

// A connection that a Pod opens while its agent is down waits for the next agent.
func TestPodKeepsAPIWhileAgentRestarts(t *testing.T) {
	l := startLab(t, 4)
	voter, nonvoter := followers(l)
	leader, _ := l.leader()
	l.apply(controllerRights)
	code, answer := kubeRequest(l, "", http.MethodPost, "/api/v1/namespaces/default/serviceaccounts/robot/token", "application/json",
		`{"apiVersion":"authentication.k8s.io/v1","kind":"TokenRequest","spec":{}}`)
	var issued struct{ Status struct{ Token string } }
	if err := json.Unmarshal([]byte(answer), &issued); err != nil || code != http.StatusCreated {
		t.Fatalf("create a token: %d %s", code, answer)
	}
	for _, node := range []string{voter, nonvoter, leader} {
		l.apply(`{apiVersion: v1, kind: Pod, metadata: {name: ` + node + `}, spec: {nodeSelector: {kubernetes.io/hostname: ` + node + `}, containers: [{name: c, image: "skein/demo:v1"}]}}`)
		transport := &http.Transport{DialContext: l.inPod(l.pod(node)).Dial, DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
		get := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			req, _ := http.NewRequestWithContext(ctx, http.MethodGet, "https://10.96.0.1/api/v1/namespaces/default/configmaps", nil)
			req.Header.Set("Authorization", "Bearer "+issued.Status.Token)
			resp, err := transport.RoundTrip(req)
			if err != nil {
				return err
			}

			resp.Body.Close()
			if resp.StatusCode != http.StatusOK {
				return errors.New(resp.Status)
			}
			return nil
		}
		for _, signal := range []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM} {
			l.awaitNode(time.Minute, node, "True AgentReady")
			if err := get(); err != nil {
				t.Fatalf("%s, before the restart: %v", node, err)
			}
			agent := l.agentPID(node)
			if agent == 0 || syscall.Kill(agent, signal) != nil {
				t.Fatalf("cannot signal the agent of %s", node)
			}
			// The requests are sequential, so only one can be in progress when the agent stops.
			var failures []error
			var longest time.Duration
			for deadline, done := time.Now().Add(2*time.Minute), false; !done; time.Sleep(5 * time.Millisecond) {
				pid := l.agentPID(node)
				start := time.Now()
				err := get()
				longest = max(longest, time.Since(start))
				if err != nil {
					failures = append(failures, err)
				}

				done = pid != agent && pid != 0 && err == nil
				if len(failures) > 1 || time.Now().After(deadline) {
					t.Fatalf("the agent of %s was %v, and requests failed: %v", node, signal, failures)
				}
			}
			t.Logf("the agent of %s was %v: the longest request took %.2f s; interrupted: %v", node, signal, longest.Seconds(), failures)
		}
	}
}
