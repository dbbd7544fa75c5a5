//go:build lab

package labtest

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/skein-dev/skein/internal/dev/testregistry"
	"github.com/skein-dev/skein/runtime/runc"
)

// programs are the images that "make images" builds from Debian packages. Each image runs its
// package's default command as the package's default user.
var programs = []struct {
	image, manifest string
	command         []string // command to run in the container
	want            string
}{
	{"nginx:1.22", `
apiVersion: v1
kind: Pod
metadata: {name: nginx, labels: {app: nginx}}
spec:
  containers:
  - name: nginx
    image: $IMAGE
    readinessProbe: {httpGet: {path: /, port: 80}, periodSeconds: 1}
    volumeMounts: [{name: www, mountPath: /var/www/html}]
  initContainers:
  - name: page
    image: $IMAGE
    command: [sh, -c, "echo it is nginx >/www/index.html"]
    volumeMounts: [{name: www, mountPath: /www}]
  volumes: [{name: www, emptyDir: {}}]
`, []string{"cat", "/var/www/html/index.html"}, "it is nginx"},
	{"apache:2.4", `
apiVersion: v1
kind: Pod
metadata: {name: apache, labels: {app: apache}}
spec:
  containers:
  - name: apache
    image: $IMAGE
    readinessProbe: {httpGet: {path: /, port: 80}, periodSeconds: 1}
    volumeMounts: [{name: www, mountPath: /var/www/html, readOnly: true}]
  initContainers:
  - name: page
    image: $IMAGE
    command: [sh, -c, "echo it is apache >/www/index.html"]
    volumeMounts: [{name: www, mountPath: /www}]
  volumes: [{name: www, emptyDir: {}}]
`, []string{"cat", "/var/www/html/index.html"}, "it is apache"},
	{"redis:7", `
apiVersion: v1
kind: Pod
metadata: {name: redis, labels: {app: redis}}
spec:
  securityContext: {fsGroup: 999, runAsNonRoot: false}
  containers:
  - name: redis
    image: $IMAGE
    readinessProbe: {exec: {command: [redis-cli, ping]}, periodSeconds: 1}
    volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, emptyDir: {}}]
`, []string{"sh", "-c", "redis-cli set k kept >/dev/null && redis-cli save && ls -l /data && id -un"}, "dump.rdb"},
	{"postgres:15", `
apiVersion: v1
kind: Pod
metadata: {name: postgres, labels: {app: postgres}}
spec:
  containers:
  - name: postgres
    image: $IMAGE
    args: [-k, /tmp]
    command: [postgres]
    readinessProbe: {exec: {command: [pg_isready, -h, /tmp]}, periodSeconds: 1}
    volumeMounts: [{name: data, mountPath: /var/lib/postgresql/data}]
  initContainers:
  - name: own
    image: $IMAGE
    command: [chown, postgres, /var/lib/postgresql/data]
    securityContext: {runAsUser: 0}
    volumeMounts: [{name: data, mountPath: /var/lib/postgresql/data}]
  - name: init
    image: $IMAGE
    command: [initdb, --auth=trust]
    volumeMounts: [{name: data, mountPath: /var/lib/postgresql/data}]
  volumes: [{name: data, emptyDir: {}}]
`, []string{"psql", "-h", "/tmp", "-Atc", "select current_user || ' ' || 6*7"}, "postgres 42"},
	{"python:3.11", `
apiVersion: v1
kind: Pod
metadata: {name: python, labels: {app: python}}
spec:
  containers:
  - name: python
    image: $IMAGE
    args: [python3, -c, "import http.server as h; h.HTTPServer(('', 8080), h.SimpleHTTPRequestHandler).serve_forever()"]
    workingDir: /data
    securityContext: {runAsUser: 65534, readOnlyRootFilesystem: true}
    readinessProbe: {httpGet: {path: /, port: 8080}, periodSeconds: 1}
    volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, emptyDir: {medium: Memory}}]
`, []string{"python3", "-c", "import os; open('/data/x', 'w'); print(os.getuid(), os.listdir('/data'))"}, "65534 ['x']"},
}

// debianRegistry runs Debian's docker-registry on the host's loopback interface, as a user who
// tries skein on a laptop would, and returns its address.
func debianRegistry(t *testing.T) string {
	t.Helper()
	addr := fmt.Sprintf("localhost:%d", freePort(t))
	config := filepath.Join(t.TempDir(), "registry.yml")
	text := fmt.Sprintf("version: 0.1\nstorage: {filesystem: {rootdirectory: %s}}\nhttp: {addr: %q}\n", t.TempDir(), addr)
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("docker-registry", "serve", config)
	cmd.Env = append(os.Environ(), "OTEL_TRACES_EXPORTER=none")
	if err := cmd.Start(); err != nil {
		t.Fatalf("start Debian's docker-registry, which \"make lab-test\" installs: %v", err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	for deadline := time.Now().Add(20 * time.Second); ; {
		c, err := net.Dial("tcp", addr)
		if err == nil {
			_ = c.Close()
			return addr
		}
		if time.Now().After(deadline) {
			t.Fatalf("docker-registry is not listening: %v", err)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// upload pushes an image built by "make images" to a registry and returns its reference.
func upload(t *testing.T, addr, image string) string {
	t.Helper()
	archive := filepath.Join(cmpOr(os.Getenv("SKEIN_IMAGES"), "../../../.cache/images"), strings.Split(image, ":")[0]+".tar")
	img, err := tarball.ImageFromPath(archive, nil)
	if err != nil {
		t.Fatalf(`read the image built by "make images": %v`, err)
	}
	ref := addr + "/" + image
	if err := testregistry.Push(ref, img, testregistry.OCIIndex); err != nil {
		t.Fatal(err)
	}
	return ref
}

// Unmodified Debian programs run from a real registry as their usual users, and store their data in
// a volume. They also run in a user namespace.
func TestRealPrograms(t *testing.T) {
	l := startLab(t, 3)
	addr := debianRegistry(t)
	var manifests, pods []string
	for _, p := range programs {
		manifests = append(manifests, strings.ReplaceAll(p.manifest, "$IMAGE", upload(t, addr, p.image)))
		pods = append(pods, strings.Split(p.image, ":")[0])
	}
	manifest := strings.Join(manifests, "---")
	l.runPrograms(manifest)
	l.skein(append([]string{"delete", "pods", "--now"}, pods...)...)

	l.runPrograms(strings.ReplaceAll(manifest, "\nspec:\n", "\nspec:\n  hostUsers: false\n"))
	// Root in the nginx container is not root on the host.
	out := l.skein("exec", "nginx", "--", "cat", "/proc/self/uid_map")
	if f := strings.Fields(out); len(f) != 3 || f[0] != "0" || f[1] == "0" || f[2] != "65536" {
		t.Errorf("uid_map = %q, want 65536 IDs mapped to a non-root range", out)
	}
	if got := l.copyIn("nginx", "/var/www/html/new", 10); got.code != 0 {
		t.Errorf("cp: %s", got.err)
	}
	if out := l.skein("exec", "nginx", "--", "ls", "-n", "/var/www/html/new"); len(strings.Fields(out)) < 4 || strings.Fields(out)[2] != "0" {
		t.Errorf("the copied file is not owned by root: %q", out)
	}
	l.skein(append([]string{"delete", "pods", "--now"}, pods...)...)
	for _, node := range []string{"n1", "n2", "n3"} {
		users, err := filepath.Glob(filepath.Join(runc.UsersDir(filepath.Join(l.dir, node, "data")), "*"))
		if err != nil || len(users) > 0 {
			t.Errorf("user namespace state left on %s: %v, %v", node, users, err)
		}
	}
}

func (l *lab) runPrograms(manifest string) {
	l.Helper()
	l.apply(manifest, "--timeout", "5m")
	for _, p := range programs {
		pod := strings.Split(p.image, ":")[0]
		if got := l.skein(append([]string{"exec", pod, "--"}, p.command...)...); !strings.Contains(got, p.want) {
			l.Errorf("%s: %v printed %q, want %q in it", pod, p.command, got, p.want)
		}
	}
}
