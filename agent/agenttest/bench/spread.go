package main

import (
	"archive/tar"
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	refs "github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// Parameters of the image that is pulled. It has layers of random data and one binary.
const (
	spreadNodes     = 5
	spreadLayers    = 6
	spreadLayerSize = 50 << 20 // bytes per layer
)

// spreadBandwidth is the bandwidth of a registry behind a 400 Mbit/s link, in bytes per second.
// With an unlimited registry, the result depends on the CPUs that the five nodes share and not on
// how the image is distributed.
const spreadBandwidth = 50_000_000

// spread measures pulling a large image to one node, and pulling another image of the same size to
// five nodes at once. It also counts the bytes that the registry serves.
func spread(ctx context.Context, b *bench) error {
	if err := b.spread(ctx, "300 MB image at 50 MB/s", spreadBandwidth); err != nil {
		return err
	}
	return b.spread(ctx, "300 MB image, unlimited", 0)
}

func (b *bench) spread(ctx context.Context, desc string, bandwidth int64) error {
	one := figure{name: desc + ": one node ready", unit: "s"}
	last := figure{name: "5 nodes at once: last node ready", unit: "s", goal: "2 x one node"}
	times := figure{name: "  relative to one node", unit: "times", goal: "2"}
	served := figure{name: "bytes served by the registry, relative to the image", unit: "times", goal: "1.1"}
	for range b.runs {
		err := b.withLab(ctx, spreadNodes, func(l *lab) error {
			r, err := newRegistry(b.dir, bandwidth)
			if err != nil {
				return err
			}
			defer r.end()
			alone, err := l.pull(r, "one", 1)
			if err != nil {
				return err
			}
			all, err := l.pull(r, "five", spreadNodes)
			if err != nil {
				return err
			}
			one.values = append(one.values, seconds(alone.took))
			last.values = append(last.values, seconds(all.took))
			times.values = append(times.values, seconds(all.took)/seconds(alone.took))
			served.values = append(served.values, float64(all.sent)/float64(all.size))
			return nil
		})
		if err != nil {
			return err
		}
	}
	for _, f := range []figure{one, last, times, served} {
		b.report(f)
	}
	return nil
}

// pullStats describes a pull to one or more nodes.
type pullStats struct {
	took       time.Duration
	sent, size int64 // bytes served by the registry, and image size
}

// pull runs a new image on the given number of nodes, one Pod on each.
func (l *lab) pull(r *meteredRegistry, name string, replicas int) (pullStats, error) {
	ref, size, err := r.image(name)
	if err != nil {
		return pullStats{}, err
	}
	if err := l.awaitNodes(spreadNodes); err != nil {
		return pullStats{}, err
	}
	before := r.sent.Load()
	took, err := timed(func() error {
		_, err := l.skein("run", name, "--image", ref, "--replicas", fmt.Sprint(replicas), "--timeout", "3m")
		return err
	})
	if err != nil {
		return pullStats{}, err
	}
	sent := r.sent.Load() - before
	pods, err := l.ready()
	if err != nil {
		return pullStats{}, err
	}
	nodes := map[string]bool{}
	for _, p := range pods {
		if strings.HasPrefix(p.name, name+"-") {
			nodes[p.node] = true
		}
	}
	if len(nodes) != replicas {
		return pullStats{}, fmt.Errorf("%d Pods run on %d nodes, want one Pod per node", replicas, len(nodes))
	}
	_, err = l.skein("delete", "deploy/"+name)
	return pullStats{took: took, sent: sent, size: size}, err
}

// A meteredRegistry is a registry on the host's loopback interface. It limits its bandwidth and
// counts the bytes that it serves. The nodes reach it through the lab's outbound route.
type meteredRegistry struct {
	*httptest.Server
	addr      string
	dir       string
	bandwidth int64 // bytes per second; 0 means unlimited
	sent      atomic.Int64

	mu   sync.Mutex
	next time.Time // when the link is next free
}

func newRegistry(parent string, bandwidth int64) (*meteredRegistry, error) {
	dir, err := os.MkdirTemp(parent, "registry-")
	if err != nil {
		return nil, err
	}
	c := &meteredRegistry{dir: dir, bandwidth: bandwidth}
	handler := registry.New(registry.Logger(slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo)), registry.WithBlobHandler(registry.NewDiskBlobHandler(dir)))
	c.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		handler.ServeHTTP(&meter{w, c}, r)
	}))
	_, port, err := net.SplitHostPort(c.Listener.Addr().String())
	c.addr = "localhost:" + port
	return c, err
}

func (c *meteredRegistry) end() {
	c.Close()
	_ = os.RemoveAll(c.dir) // also removed at the end of the run
}

// wait counts n bytes and blocks for as long as the link takes to send them.
func (c *meteredRegistry) wait(n int) {
	c.sent.Add(int64(n))
	if c.bandwidth == 0 {
		return
	}
	c.mu.Lock()
	now := time.Now()
	if c.next.Before(now) {
		c.next = now
	}
	c.next = c.next.Add(time.Duration(n) * time.Second / time.Duration(c.bandwidth))
	until := c.next
	c.mu.Unlock()
	time.Sleep(time.Until(until))
}

type meter struct {
	http.ResponseWriter
	registry *meteredRegistry
}

// Write writes p at the registry's bandwidth.
func (m *meter) Write(p []byte) (int, error) {
	m.registry.wait(len(p))
	return m.ResponseWriter.Write(p)
}

// programLayer returns a layer with a binary at /demo. The layer is unique to the image name.
func programLayer(path, name string) (v1.Layer, error) {
	code, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	if err := w.WriteHeader(&tar.Header{Name: "of-" + name}); err != nil {
		return nil, err
	}
	if err := w.WriteHeader(&tar.Header{Name: "demo", Mode: 0o755, Size: int64(len(code))}); err != nil {
		return nil, err
	}
	if _, err := w.Write(code); err != nil {
		return nil, err
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	return static.NewLayer(b.Bytes(), types.DockerUncompressedLayer), nil
}

// image pushes a new image to the registry and returns its reference and size in bytes.
func (c *meteredRegistry) image(name string) (ref string, size int64, err error) {
	program, err := programLayer(filepath.Join("bin", "payload", "demo"), name)
	if err != nil {
		return "", 0, err
	}
	all := []v1.Layer{program}
	for range spreadLayers {
		l, err := random.Layer(spreadLayerSize, types.DockerLayer)
		if err != nil {
			return "", 0, err
		}
		all = append(all, l)
	}
	img, err := mutate.AppendLayers(empty.Image, all...)
	if err != nil {
		return "", 0, err
	}
	cfg, err := img.ConfigFile()
	if err != nil {
		return "", 0, err
	}
	cfg.OS = "linux"
	cfg.Architecture = runtime.GOARCH
	cfg.Config.Entrypoint = []string{"/demo"}
	if img, err = mutate.ConfigFile(img, cfg); err != nil {
		return "", 0, err
	}
	full, err := refs.ParseReference(c.addr+"/"+name+":1", refs.Insecure)
	if err != nil {
		return "", 0, err
	}
	if err := remote.Write(full, img); err != nil {
		return "", 0, err
	}
	for _, l := range all {
		n, err := l.Size()
		if err != nil {
			return "", 0, err
		}
		size += n
	}
	return full.String(), size, nil
}
