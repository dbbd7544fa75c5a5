//go:build lab

package labtest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	refs "github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/internal/dev/testregistry"
)

// testRegistry is a registry on the host's loopback interface that counts the bytes it serves.
type testRegistry struct {
	*httptest.Server
	addr string
	sent atomic.Int64
}

func countingRegistry(t *testing.T) *testRegistry {
	t.Helper()
	c := &testRegistry{}
	handler := testregistry.New()
	c.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		handler.ServeHTTP(&countingWriter{w, &c.sent}, r)
	}))
	t.Cleanup(c.Close)
	c.addr = strings.Replace(c.Listener.Addr().String(), "127.0.0.1", "localhost", 1)
	return c
}

type countingWriter struct {
	http.ResponseWriter
	n *atomic.Int64
}

func (c *countingWriter) Write(p []byte) (int, error) {
	c.n.Add(int64(len(p)))
	return c.ResponseWriter.Write(p)
}

// sleeper pushes an image with a program that sleeps, plus the given number of random layers of the
// given size. It returns the image's reference and total size.
func (c *testRegistry) sleeper(t *testing.T, image string, layers, megabytes int) (ref string, size int64) {
	t.Helper()
	program := filepath.Join(t.TempDir(), "sleeper")
	build := exec.Command("go", "build", "-trimpath", "-buildvcs=false", "-ldflags", "-s -w", "-o", program, "./testdata/sleeper")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the sleeper: %v\n%s", err, out)
	}
	code, err := os.ReadFile(program)
	if err != nil {
		t.Fatal(err)
	}
	all := []v1.Layer{static.NewLayer(archive(t, entry{"sleeper", 0o755, code}), types.DockerUncompressedLayer)}
	for range layers {
		l, err := random.Layer(int64(megabytes)<<20, types.DockerLayer)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, l)
	}
	img, err := mutate.AppendLayers(empty.Image, all...)
	if err != nil {
		t.Fatal(err)
	}
	cfg, err := img.ConfigFile()
	if err != nil {
		t.Fatal(err)
	}
	cfg.OS = "linux"
	cfg.Architecture = runtime.GOARCH
	cfg.Config.Entrypoint = []string{"/sleeper"}
	if img, err = mutate.ConfigFile(img, cfg); err != nil {
		t.Fatal(err)
	}
	full := c.addr + "/" + image
	if err := testregistry.Push(full, img, testregistry.OCIIndex); err != nil {
		t.Fatal(err)
	}
	for _, l := range all {
		n, err := l.Size()
		if err != nil {
			t.Fatal(err)
		}
		size += n
	}
	c.sent.Store(0)
	return full, size
}

// When five nodes start the same image at once, the registry serves it only once.
func TestImageIsPulledFromRegistryOnce(t *testing.T) {
	r := countingRegistry(t)
	ref, size := r.sleeper(t, "big:1", 3, 20)
	l := startLab(t, 5)
	l.skein("run", "big", "--image", ref, "--replicas", "5", "--timeout", "2m")
	if sent := r.sent.Load(); sent > size*11/10 || sent < size {
		t.Errorf("the registry served %d bytes to five nodes, want about the image's size of %d bytes", sent, size)
	}
	if got := l.skein("image", "ls"); !strings.Contains(got, "/big:1") {
		t.Errorf("image ls does not list the image:\n%s", got)
	}
}

// After the registry goes down, nodes fetch the image from each other, even if one node's copy is
// corrupt.
func TestPeersServeImageWhenRegistryIsDown(t *testing.T) {
	r := countingRegistry(t)
	ref, _ := r.sleeper(t, "web:1", 2, 5)
	l := startLab(t, 4)
	l.skein("run", "web", "--image", ref, "--replicas", "2", "--timeout", "1m")
	r.Close()
	var holders []string
	for _, p := range l.pods("app=web") {
		holders = append(holders, p.Spec.NodeName)
	}
	if len(holders) != 2 || holders[0] == holders[1] {
		t.Fatalf("two replicas run on %v, want two nodes", holders)
	}
	l.corruptBlobs(holders[0])
	l.skein("scale", "deploy/web", "--replicas", "4", "--timeout", "1m")
	nodes := map[string]bool{}
	for _, p := range l.pods("app=web") {
		nodes[p.Spec.NodeName] = true
	}
	if len(nodes) != 4 {
		t.Errorf("four replicas run on %v, want four nodes", nodes)
	}
	// An image that no node has cannot be pulled, and the Pod reports why.
	l.expectError(3, "refused", "run", "none", "--image", r.addr+"/none:1", "--timeout", "3s")
}

// corruptBlobs flips a byte in each large layer that a node stores.
func (l *lab) corruptBlobs(node string) {
	l.Helper()
	files, err := filepath.Glob(filepath.Join(l.dataDir(node), "images", "content", "blobs", "sha256", "*"))
	if err != nil || len(files) == 0 {
		l.Fatalf("node %s has no blobs: %v", node, err)
	}
	n := 0
	for _, path := range files {
		info, err := os.Stat(path)
		if err != nil || info.Size() < 4<<20 {
			continue
		}
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		if err != nil {
			l.Fatal(err)
		}
		var b [1]byte
		_, rerr := f.ReadAt(b[:], info.Size()/2)
		b[0] ^= 0xff
		_, werr := f.WriteAt(b[:], info.Size()/2)
		if err := f.Close(); rerr != nil || werr != nil || err != nil {
			l.Fatal(rerr, werr, err)
		}
		n++
	}
	if n == 0 {
		l.Fatal("no layer is large enough to corrupt")
	}
}

// If the node that is pulling an image loses power, another node takes over.
func TestPullSurvivesPowerLoss(t *testing.T) {
	r := countingRegistry(t)
	ref, size := r.sleeper(t, "big:2", 1, 150)
	l := startLab(t, 4)
	l.skein("run", "big", "--image", ref, "--replicas", "4", "--no-wait")
	l.await(20*time.Second, "part of the image to be sent", func() string {
		if sent := r.sent.Load(); sent < size/10 {
			return fmt.Sprint(sent, " bytes")
		}
		return ""
	})
	var fetching string
	l.await(20*time.Second, "a node to start pulling", func() string {
		for node := range l.nodes() {
			if files, _ := filepath.Glob(filepath.Join(l.dataDir(node), "images", "content", "ingest", "*", "data")); len(files) > 0 {
				fetching = node
				return ""
			}
		}
		return "none"
	})
	l.killUnpredicted("the Pods are still pulling their image", fetching)
	l.await(2*time.Minute, "all replicas to run on the remaining nodes", func() string {
		var list corev1.PodList
		got := l.try("get", "pods", "-l", "app=big", "-o", "json")
		if got.code != 0 {
			return got.err // the killed node may have been the leader
		}
		if err := json.Unmarshal([]byte(got.out), &list); err != nil {
			return err.Error()
		}
		ready := 0
		for _, p := range list.Items {
			if p.Spec.NodeName != fetching && p.Status.Phase == "Running" {
				ready++
			}
		}
		if ready < 4 {
			return fmt.Sprint(ready, " of 4")
		}
		return ""
	})
	if sent := r.sent.Load(); sent > size*22/10 {
		t.Errorf("the registry served %d bytes, want at most 2.2 times the image's size of %d bytes", sent, size)
	}
}

// derived pushes an image that adds a small layer to the base image from.
func (c *testRegistry) derived(t *testing.T, from, image string) (ref string) {
	t.Helper()
	old, err := refs.ParseReference(from, refs.Insecure)
	if err != nil {
		t.Fatal(err)
	}
	base, err := remote.Image(old, remote.WithPlatform(v1.Platform{OS: "linux", Architecture: runtime.GOARCH}))
	if err != nil {
		t.Fatal(err)
	}
	img, err := mutate.AppendLayers(base, static.NewLayer(archive(t, entry{"note", 0o644, []byte(image)}), types.DockerUncompressedLayer))
	if err != nil {
		t.Fatal(err)
	}
	full := c.addr + "/" + image
	if err := testregistry.Push(full, img, testregistry.OCIIndex); err != nil {
		t.Fatal(err)
	}
	c.sent.Store(0)
	return full
}

// If a node has a layer as part of another image, other nodes fetch the layer from that node. This
// holds even after all agents have restarted and lost their in-memory state.
func TestSharedLayerIsFetchedFromPeer(t *testing.T) {
	r := countingRegistry(t)
	ref, size := r.sleeper(t, "base:1", 2, 10)
	l := startLab(t, 3)
	l.skein("run", "base", "--image", ref, "--timeout", "1m")
	next := r.derived(t, ref, "next:1")
	holder := l.pods("app=base")[0].Spec.NodeName
	for node := range l.nodes() {
		l.lab("stop", node)
		l.awaitNode(recoveryTimeout, node, "Unknown AgentGone")
		l.lab("start", node)
		l.awaitNode(recoveryTimeout, node, "True AgentReady")
	}
	start := time.Now()
	l.await(10*time.Second, "the 3 s that nodes take to announce their blobs", func() string {
		if since := time.Since(start); since < 3*time.Second {
			return since.String()
		}
		return ""
	})
	l.skein("run", "next", "--image", next, "--replicas", "3", "--timeout", "1m")
	nodes := map[string]bool{}
	for _, p := range l.pods("app=next") {
		nodes[p.Spec.NodeName] = true
	}
	if len(nodes) != 3 {
		t.Fatalf("the Pods run on %v, want three nodes", nodes)
	}
	if sent := r.sent.Load(); sent > size/10 {
		t.Errorf("the registry served %d bytes although %s had the layers (%d bytes)", sent, holder, size)
	}
}
