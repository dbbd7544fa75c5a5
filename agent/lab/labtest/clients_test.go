//go:build lab && clients

package labtest

import (
	"context"
	"debug/elf"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
)

const (
	// clientTimeout limits one run of a client, and one wait for the cluster.
	clientTimeout = 3 * time.Minute
	clientData    = "testdata/clients"
	// toolsImage contains busybox. Its tag is not "latest", so no node queries a registry for it.
	toolsImage = "tools:1"
)

// kubeLab is a lab that is used through Kubernetes clients.
type kubeLab struct {
	*lab
	home  string // the clients' home directory, which contains the kubeconfig
	netns string // the path of the clients' network namespace; empty for the test's own
}

// startKubeLab starts a lab of three nodes and writes its kubeconfig.
func startKubeLab(t *testing.T) *kubeLab {
	t.Helper()
	k := &kubeLab{lab: startLab(t, 3), home: t.TempDir()}
	k.run(filepath.Join(bin, "skein"), "ctx", "kubeconfig", "--write")
	return k
}

// subtest runs test in a new namespace, which is the default namespace of its clients.
func (k *kubeLab) subtest(namespace string, test func(*kubeLab)) {
	k.Run(namespace, func(t *testing.T) {
		sub := &kubeLab{lab: &lab{T: t, port: k.port, config: k.config, dir: k.dir}, home: k.home, netns: k.netns}
		sub.kubectl("create", "namespace", namespace)
		sub.kubectl("config", "set-context", "--current", "--namespace", namespace)
		test(sub)
	})
}

func (k *kubeLab) kubeconfig() string { return filepath.Join(k.home, ".kube", "config") }

// client returns a command whose environment points only at this lab.
func (k *kubeLab) client(program string, args ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(k.Context(), clientTimeout)
	k.Cleanup(cancel)
	if k.netns != "" {
		program, args = "nsenter", append([]string{"--net=" + k.netns, program}, args...)
	}
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + k.home, "KUBECONFIG=" + k.kubeconfig(), "SKEIN_CONFIG=" + k.config}
	cmd.WaitDelay = time.Second
	return cmd
}

// succeed runs cmd and returns its standard output. It fails the test if the command fails.
func (k *kubeLab) succeed(cmd *exec.Cmd) string {
	k.Helper()
	got := k.do(cmd)
	if got.code != 0 {
		k.Fatalf("%s: exit code %d, want 0\n%s%s", strings.Join(cmd.Args, " "), got.code, got.out, got.err)
	}
	return got.out
}

func (k *kubeLab) run(program string, args ...string) string {
	k.Helper()
	return k.succeed(k.client(program, args...))
}

func (k *kubeLab) kubectl(args ...string) string {
	k.Helper()
	return k.run("kubectl", args...)
}

// expectField checks the value of a JSONPath expression, such as ".spec.replicas", in an object.
func (k *kubeLab) expectField(object, path, want string) {
	k.Helper()
	if got := k.kubectl("get", object, "-o", "jsonpath={"+path+"}"); got != want {
		k.Errorf("%s of %s = %q, want %q", path, object, got, want)
	}
}

// awaitOutput runs kubectl until it prints want.
func (k *kubeLab) awaitOutput(want string, args ...string) {
	k.Helper()
	k.await(clientTimeout, "kubectl "+strings.Join(args, " "), func() string {
		got := k.do(k.client("kubectl", args...))
		if got.code == 0 && strings.TrimSpace(got.out) == want {
			return ""
		}
		return "got " + got.out + got.err + ", want " + want
	})
}

// deploy applies the Deployment and Service "web" and waits for its two Pods.
func (k *kubeLab) deploy() {
	k.Helper()
	k.kubectl("apply", "-f", clientData+"/web.yaml")
	k.kubectl("rollout", "status", "deploy/web")
}

// background starts cmd, which runs until the test ends, and returns the file with its output.
func (k *kubeLab) background(cmd *exec.Cmd) string {
	k.Helper()
	out, err := os.CreateTemp(k.TempDir(), "output")
	if err != nil {
		k.Fatal(err)
	}
	defer out.Close()
	cmd.Stdout = out
	cmd.Stderr = out
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		k.Fatal(err)
	}
	k.Cleanup(func() { _ = cmd.Wait() }) // the end of the test's context kills it
	return out.Name()
}

// awaitMatch waits until a file matches pattern, and returns the match and its submatches.
func (k *kubeLab) awaitMatch(path, pattern string) (match []string) {
	k.Helper()
	re := regexp.MustCompile(pattern)
	k.await(time.Minute, pattern, func() string {
		text, err := os.ReadFile(path)
		if err != nil {
			k.Fatal(err)
		}

		match = re.FindStringSubmatch(string(text))
		if match != nil {
			return ""
		}
		return "the output ends with:\n" + string(text[max(0, len(text)-4000):])
	})
	return match
}

func (k *kubeLab) writeFile(path, text string) {
	k.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		k.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		k.Fatal(err)
	}
}

func (k *kubeLab) readFile(path string) string {
	k.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		k.Fatal(err)
	}
	return string(text)
}

func (k *kubeLab) lookPath(program string) string {
	k.Helper()
	path, err := exec.LookPath(program)
	if err != nil {
		k.Fatalf(`%v; "make clients-test" installs it`, err)
	}
	return path
}

// importImage imports an image with busybox and the given programs of the host in /bin.
func (k *kubeLab) importImage(ref string, programs ...string) {
	k.Helper()
	files := map[string]string{}
	for _, applet := range []string{"sh", "cat", "echo", "httpd", "sleep", "tar", "wget"} {
		files["bin/"+applet] = k.lookPath("busybox")
	}
	library := regexp.MustCompile(`\s/(\S+) \(0x`)
	for _, program := range programs {
		files["bin/"+program] = k.lookPath(program)
		// ldd fails for a static program, which needs no libraries.
		for _, m := range library.FindAllStringSubmatch(k.do(k.client("ldd", k.lookPath(program))).out, -1) {
			files[m[1]] = "/" + m[1]
		}
		if path := k.loader(k.lookPath(program)); path != "" {
			files[path[1:]] = path
		}
	}
	config := v1.Config{Env: []string{"PATH=/bin"}}
	k.skein("image", "import", saveGuideImage(k.T, ref, empty.Image, guideLayer(k.T, files), config))
}

// loader returns the path of a program's dynamic loader, or "". A position-independent program
// needs one even if it uses no libraries.
func (k *kubeLab) loader(program string) string {
	k.Helper()
	f, err := elf.Open(program)
	if err != nil {
		k.Fatal(err)
	}
	defer f.Close()
	section := f.Section(".interp")
	if section == nil {
		return ""
	}
	path, err := section.Data()
	if err != nil {
		k.Fatal(err)
	}
	return strings.TrimRight(string(path), "\x00")
}

// Unmodified Kubernetes clients work with the kubeconfig that skein writes.
func TestClientsTools(t *testing.T) {
	k := startKubeLab(t)
	k.importImage(toolsImage)
	k.subtest("kubectl", testKubectl)
	k.subtest("helm", testHelm)
	k.subtest("k9s", testK9s)
	k.subtest("stern", testStern)
	k.subtest("prometheus", testPrometheus)
	k.subtest("opentofu", testOpenTofu)
	k.subtest("python", testPython)
}

// stern follows the Pods that exist, and those that start later.
func testStern(k *kubeLab) {
	say := func(pod string) {
		k.kubectl("run", pod, "--image", toolsImage, "--", "sh", "-c", "trap exit TERM; echo hello from "+pod+"; sleep 600 & wait")
	}
	say("say-first")
	k.kubectl("wait", "--for=condition=Ready", "pod/say-first", "--timeout=1m")
	out := k.background(k.client("stern", "say-", "--color", "never"))
	k.awaitMatch(out, `say-first say-first hello from say-first`)
	say("say-second")
	k.awaitMatch(out, `say-second say-second hello from say-second`)
	k.kubectl("delete", "pod", "say-first")
	k.awaitMatch(out, `- say-first`)
}

// OpenTofu creates, updates and destroys objects, and finds no drift after it has applied a plan.
func testOpenTofu(k *kubeLab) {
	// conda-forge installs providers in the layout of a file system mirror. Without a "direct"
	// block, OpenTofu contacts no registry.
	mirror := filepath.Join(filepath.Dir(k.lookPath("tofu")), "..", "plugins")
	k.writeFile(filepath.Join(k.home, ".tofurc"), "provider_installation {\n  filesystem_mirror {\n    path = \""+mirror+"\"\n  }\n}\n")
	dir := k.TempDir()
	k.writeFile(filepath.Join(dir, "main.tf"), k.readFile(clientData+"/main.tf"))
	tofu := func(command string, args ...string) {
		k.Helper()
		k.run("tofu", append([]string{"-chdir=" + dir, command, "-no-color", "-input=false"}, args...)...)
	}
	tofu("init")
	tofu("apply", "-auto-approve")
	k.expectField("deploy/web", ".status.readyReplicas", "2")
	k.expectField("namespace/opentofu", ".metadata.labels.release", "v1")
	// The exit code is 2 if the objects that the provider reads differ from those that it wrote.
	tofu("plan", "-detailed-exitcode")

	tofu("apply", "-auto-approve", "-var", "release=v2")
	k.expectField("deploy/web", ".spec.template.spec.containers[0].image", "skein/demo:v2")
	k.expectField("namespace/opentofu", ".metadata.labels.release", "v2")
	tofu("plan", "-detailed-exitcode", "-var", "release=v2")

	tofu("destroy", "-auto-approve")
	k.awaitOutput("", "get", "deployments,services,secrets,jobs", "-o", "name")
}

func testPython(k *kubeLab) {
	contains(k.lab, "output", k.run("python3", clientData+"/client.py", toolsImage), "all checks passed")
}
