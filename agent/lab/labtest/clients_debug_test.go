//go:build lab && clients

package labtest

import (
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// sizedWeb is a Deployment whose image has no shell, and whose Pod holds a lease.
const sizedWeb = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {selector: {matchLabels: {app: web}}, template: {
  metadata: {labels: {app: web}, annotations: {skein.dev/exclusive: "true"}},
  spec: {containers: [{name: web, image: "skein/demo:v1", resources: {requests: {cpu: 100m, memory: 64Mi}, limits: {cpu: 500m, memory: 128Mi}}}]}}}}`

// kubectl adds containers to a running Pod and resizes it.
func TestClientsChangeRunningPod(t *testing.T) {
	k := startKubeLab(t)
	k.importImage(toolsImage)
	k.subtest("resize", testResize)
	k.subtest("debug", testDebug)
}

// runSizedWeb returns the name and the node of the Pod of sizedWeb.
func (k *kubeLab) runSizedWeb() (pod, node string) {
	k.Helper()
	apply := k.client("kubectl", "apply", "-f", "-")
	apply.Stdin = strings.NewReader(sizedWeb)
	k.succeed(apply)
	k.kubectl("rollout", "status", "deploy/web")
	pod, node, _ = strings.Cut(k.kubectl("get", "pods", "-o", "jsonpath={.items[0].metadata.name} {.items[0].spec.nodeName}"), " ")
	return pod, node
}

// expectUndisturbed checks that pod is the only Pod, and that its container was never restarted.
func (k *kubeLab) expectUndisturbed(pod string) {
	k.Helper()
	k.awaitOutput(pod+" 0 true", "get", "pods", "-o", "jsonpath={.items[*].metadata.name} {.items[*].status.containerStatuses[0]['restartCount','ready']}")
}

func (k *kubeLab) restartAgent(node string) {
	k.Helper()
	agent := k.agentPID(node)
	if err := syscall.Kill(agent, syscall.SIGKILL); err != nil {
		k.Fatal(err)
	}
	k.await(clientTimeout, "the agent of "+node+" to restart", func() string {
		if got := k.agentPID(node); got == agent || got == 0 {
			return "no new process"
		}
		return ""
	})
}

func (k *kubeLab) expectRefusal(want string, args ...string) {
	k.Helper()
	if got := k.do(k.client("kubectl", args...)); got.code != 1 || !strings.Contains(got.err, want) {
		k.Errorf("kubectl %s: exit code %d, want 1 and %q\n%s", strings.Join(args, " "), got.code, want, got.err)
	} else {
		k.Log(got.err)
	}
}

// podCgroup returns a function that reads a control file below a Pod's cgroup. It reads v1 or v2,
// whichever exists.
func (k *kubeLab) podCgroup(pod string) func(v1, v2 string) string {
	uid := k.kubectl("get", "pod", pod, "-o", "jsonpath={.metadata.uid}")
	return func(v1, v2 string) string {
		k.Helper()
		for _, file := range []string{v1, v2} {
			for depth := range 6 {
				if found, _ := filepath.Glob("/sys/fs/cgroup/" + strings.Repeat("*/", depth) + uid + "/" + file); len(found) > 0 {
					return strings.TrimSpace(k.readFile(found[0]))
				}
			}
		}
		return ""
	}
}

func testDebug(k *kubeLab) {
	pod, node := k.runSizedWeb()
	debug := []string{"debug", pod, "--image", toolsImage, "--target", "web"}
	const state = "jsonpath={.status.ephemeralContainerStatuses[0].state.terminated.exitCode}"

	master, slave, err := openPTY()
	if err != nil {
		k.Fatal(err)
	}
	defer master.Close()
	screen, err := os.Create(filepath.Join(k.TempDir(), "screen"))
	if err != nil {
		k.Fatal(err)
	}
	defer screen.Close()
	cmd := k.client("kubectl", append(debug, "-it", "-c", "shell", "--", "sh")...)
	start := time.Now()
	cmd.Stdin = slave
	cmd.Stdout = slave
	cmd.Stderr = slave
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := cmd.Start(); err != nil {
		k.Fatal(err)
	}
	_ = slave.Close()
	go func() { _, _ = io.Copy(screen, master) }()
	k.awaitMatch(screen.Name(), `command prompt`)
	k.Logf("kubectl debug attached after %s", time.Since(start))
	_, _ = master.WriteString("ps\n") // the next line reports a failure
	k.awaitMatch(screen.Name(), `\n +1 .*demo`)
	_, _ = master.WriteString("exit 3\n")
	if err := cmd.Wait(); err != nil {
		k.Errorf("kubectl debug: %v\n%s", err, k.readFile(screen.Name()))
	}
	k.awaitOutput("3", "get", "pod", pod, "-o", state)

	k.kubectl(append(debug, "-c", "stays", "--", "sh", "-c", "echo started; sleep 600")...)
	k.awaitOutput("started", "logs", pod, "-c", "stays")
	cgroup := k.podCgroup(pod)
	processes := cgroup("stays.0/cgroup.procs", "")
	k.restartAgent(node)
	k.awaitOutput("alive", "exec", pod, "-c", "stays", "--", "echo", "alive")
	if got := cgroup("stays.0/cgroup.procs", ""); got != processes || got == "" {
		k.Errorf("processes after the agent's restart = %q, want %q", got, processes)
	}

	got := k.try("debug", "web", "-n", "debug", "--image", toolsImage, "--user", "1000:1000", "--", "sh", "-c", "ps; ls /proc/1/root/bin; exit 7")
	if got.code != 7 || strings.Count(got.out, "demo") < 2 {
		k.Errorf("skein debug: exit code %d, want 7 and the target's process and files\n%s%s", got.code, got.out, got.err)
	}
	piped := k.command("skein", "debug", "web", "-n", "debug", "--image", toolsImage, "-i", "--", "cat")
	piped.Stdin = strings.NewReader("hello")
	contains(k.lab, "output", k.succeed(piped), "hello")
	k.expectError(1, "no such command: bash", "debug", "web", "-n", "debug", "--image", toolsImage, "--", "bash")
	k.expectError(2, "its containers are: web", "debug", "web", "-n", "debug", "--target", "wbe")
	k.expectRefusal("--profile=baseline", append(debug, "--profile=general")...)
	k.kubectl("label", "namespace", "debug", "pod-security.kubernetes.io/enforce=restricted")
	k.expectRefusal(`violates PodSecurity "restricted`, debug...)
	k.kubectl("label", "namespace", "debug", "pod-security.kubernetes.io/enforce-")
	k.expectUndisturbed(pod)
	k.expectField("pod/"+pod, ".status.ephemeralContainerStatuses[?(@.name=='shell')].state.terminated.exitCode", "3")

	// A container that does not depend on the target's process must still end with the Pod's lease.
	k.kubectl("debug", pod, "--image", toolsImage, "-c", "apart", "--", "sh", "-c", "echo started; sleep 600")
	k.awaitOutput("started", "logs", pod, "-c", "apart")
	pid, err := strconv.Atoi(strings.Fields(cgroup("apart.0/cgroup.procs", ""))[0])
	if err != nil {
		k.Fatal(err)
	}
	first := k.other(node)
	k.lab.lab("partition", node, first+","+k.other(node, first))
	k.await(clientTimeout, "the debug container to be killed", func() string {
		if syscall.Kill(pid, 0) == nil {
			return "it is running"
		}
		return ""
	})
}

func testResize(k *kubeLab) {
	pod, node := k.runSizedWeb()
	resize := func(resources string) []string {
		return []string{"patch", "pod", pod, "--subresource", "resize", "-p", `{"spec": {"containers": [{"name": "web", "resources": ` + resources + `}]}}`}
	}
	awaitStatus := func(want string) {
		k.Helper()
		k.awaitOutput(want, "get", "pod", pod, "-o", "jsonpath={.status.containerStatuses[0].resources.requests['cpu','memory']} "+
			"{.status.containerStatuses[0].resources.limits['cpu','memory']} "+
			"{.status.conditions[?(@.type=='PodResizePending')].reason}{.status.conditions[?(@.type=='PodResizeInProgress')].type}")
	}
	cgroup := k.podCgroup(pod)
	expect := func(v1, want1, v2, want2 string) {
		k.Helper()
		if got := cgroup(v1, v2); got != want1 && got != want2 {
			k.Errorf("%s = %q, want %s; on cgroup v2, want %s in %s", v1, got, want1, want2, v2)
		}
	}
	awaitStatus("100m 64Mi 500m 128Mi")

	start := time.Now()
	k.kubectl(resize(`{"requests": {"cpu": "250m"}, "limits": {"cpu": "1", "memory": "256Mi"}}`)...)
	awaitStatus("250m 64Mi 1 256Mi")
	k.Logf("the resize took %s", time.Since(start))
	expect("web.0/memory.limit_in_bytes", "268435456", "web.0/memory.max", "268435456")
	expect("web.0/cpu.cfs_quota_us", "100000", "web.0/cpu.max", "100000 100000")
	expect("web.0/cpu.shares", "256", "web.0/cpu.weight", "35")
	expect("cpu.shares", "256", "cpu.weight", "25")
	contains(k.lab, "node", k.skein("describe", "node", node), "250m")

	k.kubectl(resize(`{"requests": {"cpu": "999"}, "limits": {"cpu": "999"}}`)...)
	awaitStatus("250m 64Mi 1 256Mi Infeasible")
	contains(k.lab, "status", k.try("status").out, "its resize is not applied (Infeasible)")
	k.restartAgent(node)
	k.kubectl(resize(`{"requests": {"cpu": "250m"}, "limits": {"cpu": "300m", "memory": "96Mi"}}`)...)
	awaitStatus("250m 64Mi 300m 96Mi")
	expect("web.0/memory.limit_in_bytes", "100663296", "web.0/memory.max", "100663296")

	k.kubectl("create", "quota", "small", "--hard", "requests.cpu=400m")
	k.expectRefusal("exceeded quota", resize(`{"requests": {"cpu": "500m"}, "limits": {"cpu": "500m"}}`)...)
	k.expectRefusal("QoS class", resize(`{"requests": {"cpu": "300m", "memory": "96Mi"}}`)...)
	k.expectUndisturbed(pod)
}
