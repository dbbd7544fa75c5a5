package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	refs "github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/skein-dev/skein/runtime/image"
	imageregistry "github.com/skein-dev/skein/runtime/image/registry"
)

// pulledImage is built from Debian packages by "make images".
const pulledImage = "postgres"

// pulls measures pulling an image from a local registry. It alternates between the agent's image
// store, skopeo with umoci, and containerd's ctr.
func pulls(ctx context.Context, b *bench) error {
	for _, tool := range []string{"docker-registry", "skopeo", "umoci", "containerd", "ctr"} {
		if _, err := exec.LookPath(tool); err != nil {
			return fmt.Errorf("%w; \"make bench\" provides it", err)
		}
	}
	addr, end, err := b.registry(ctx)
	if err != nil {
		return err
	}
	defer end()
	ours := figure{name: "pull and unpack a 158 MB image (427 MB unpacked)", unit: "s", goal: "0.8 x the fastest tool"}
	memory := figure{name: "  peak memory", unit: "MB", goal: "120 MB"}
	var theirs, ctr []float64
	for range max(b.runs/4, 1) {
		took, peak, err := b.pullOurs(ctx, addr)
		if err != nil {
			return err
		}
		ours.values = append(ours.values, seconds(took))
		memory.values = append(memory.values, peak)
		if took, err = b.pullSkopeo(ctx, addr); err != nil {
			return err
		}
		theirs = append(theirs, seconds(took))
		if took, err = b.pullContainerd(ctx, addr); err != nil {
			return err
		}
		ctr = append(ctr, seconds(took))
	}
	fastest := min(median(theirs), median(ctr))
	ours.baseline = fmt.Sprintf("skopeo+umoci %s s, ctr %s s; skein reaches %s times the faster rate",
		number(median(theirs)), number(median(ctr)), number(fastest/median(ours.values)))
	b.report(ours)
	b.report(memory)
	return nil
}

// registry starts Debian's docker-registry on loopback and uploads the image.
func (b *bench) registry(ctx context.Context) (addr string, end func(), err error) {
	ln, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		return "", nil, err
	}
	addr = ln.Addr().String()
	_ = ln.Close() // free the port for the registry
	config := filepath.Join(b.dir, "registry.yml")
	text := fmt.Sprintf("version: 0.1\nlog: {level: error}\nstorage: {filesystem: {rootdirectory: %s}}\nhttp: {addr: %q}\n", filepath.Join(b.dir, "registry"), addr)
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		return "", nil, err
	}
	cmd := exec.Command("docker-registry", "serve", config)
	if err := cmd.Start(); err != nil {
		return "", nil, err
	}
	end = func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}
	if err := b.upload(ctx, addr); err != nil {
		end()
		return "", nil, err
	}
	return addr, end, nil
}

func (b *bench) upload(ctx context.Context, addr string) error {
	for start := time.Now(); ; {
		c, err := net.Dial("tcp", addr)
		if err == nil {
			_ = c.Close()
			break
		}
		if time.Since(start) > 20*time.Second || ctx.Err() != nil {
			return err
		}
		time.Sleep(20 * time.Millisecond)
	}
	img, err := tarball.ImageFromPath(filepath.Join(".cache", "images", pulledImage+".tar"), nil)
	if err != nil {
		return fmt.Errorf("%w; build the image with: make images", err)
	}
	ref, err := refs.ParseReference(addr+"/"+pulledImage+":1", refs.Insecure)
	if err != nil {
		return err
	}
	return remote.Write(ref, img, remote.WithContext(ctx))
}

// pullOurs pulls the image with skein's image store, in a child process. The returned memory is the
// peak RSS of that process plus the largest peak RSS among its children.
func (b *bench) pullOurs(ctx context.Context, addr string) (time.Duration, float64, error) {
	self, err := os.Executable()
	if err != nil {
		return 0, 0, err
	}
	dir := filepath.Join(b.dir, "ours")
	defer func() { _ = os.RemoveAll(dir) }()
	cmd := exec.CommandContext(ctx, self, "pull", dir, addr)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return 0, 0, err
	}
	var result pullResult
	if err := json.Unmarshal(out, &result); err != nil {
		return 0, 0, err
	}
	return result.Took, result.MB, nil
}

type pullResult struct {
	Took time.Duration
	MB   float64
}

// pullChild is the main function of the process that pullOurs starts.
func pullChild(dir, addr string) error {
	log := slog.New(slog.DiscardHandler)
	skeind, err := filepath.Abs("bin/skeind")
	if err != nil {
		return err
	}
	s, err := image.Open(image.Options{Dir: dir, UnpackCommand: []string{skeind, "unpack-layer"}, Logger: log})
	if err != nil {
		return err
	}
	defer func() { _ = s.Close() }()
	ctx := context.Background()
	start := time.Now()
	client := imageregistry.New(imageregistry.Options{Dial: new(net.Dialer).DialContext, Logger: log})
	from, err := client.Open(ctx, addr+"/"+pulledImage+":1")
	if err != nil {
		return err
	}
	defer from.Close()
	desc, err := from.Resolve(ctx)
	if err != nil {
		return err
	}
	if err := s.Fetch(ctx, addr+"/"+pulledImage+":1", desc, from, nil); err != nil {
		return err
	}
	took := time.Since(start)
	var self, children syscall.Rusage
	if err := errors.Join(syscall.Getrusage(syscall.RUSAGE_SELF, &self), syscall.Getrusage(syscall.RUSAGE_CHILDREN, &children)); err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(pullResult{Took: took, MB: float64(self.Maxrss+children.Maxrss) / 1e3})
}

func (b *bench) pullSkopeo(ctx context.Context, addr string) (time.Duration, error) {
	dir := filepath.Join(b.dir, "skopeo")
	defer func() { _ = os.RemoveAll(dir) }()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return 0, err
	}
	return timed(func() error {
		if err := runQuiet(ctx, "skopeo", "copy", "-q", "--src-tls-verify=false", "--insecure-policy", "docker://"+addr+"/"+pulledImage+":1", "oci:"+dir+"/oci:1"); err != nil {
			return err
		}
		return runQuiet(ctx, "umoci", "unpack", "--image", dir+"/oci:1", dir+"/bundle")
	})
}

// pullContainerd pulls the image with a private containerd in its own mount namespace.
func (b *bench) pullContainerd(ctx context.Context, addr string) (took time.Duration, err error) {
	dir := filepath.Join(b.dir, "containerd")
	defer func() { _ = os.RemoveAll(dir) }()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return 0, err
	}
	config := filepath.Join(dir, "config.toml")
	text := fmt.Sprintf("version = 2\nroot = %q\nstate = %q\ndisabled_plugins = [\"io.containerd.grpc.v1.cri\", \"io.containerd.internal.v1.opt\"]\n[grpc]\naddress = %q\n",
		dir+"/root", dir+"/state", dir+"/sock")
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		return 0, err
	}
	daemon := exec.Command("containerd", "--config", config, "--log-level", "error")
	daemon.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNS, Unshareflags: syscall.CLONE_NEWNS}
	if err := daemon.Start(); err != nil {
		return 0, err
	}
	defer func() {
		_ = daemon.Process.Signal(syscall.SIGTERM)
		_ = daemon.Wait()
	}()
	for start := time.Now(); ; time.Sleep(20 * time.Millisecond) {
		if err := runQuiet(ctx, "ctr", "-a", dir+"/sock", "version"); err == nil {
			break
		} else if time.Since(start) > 20*time.Second {
			return 0, err
		}
	}
	return timed(func() error {
		return runQuiet(ctx, "ctr", "-a", dir+"/sock", "images", "pull", "--plain-http", addr+"/"+pulledImage+":1")
	})
}

func runQuiet(ctx context.Context, name string, args ...string) error {
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	if err != nil {
		lines := strings.Split(strings.TrimSpace(string(out)), "\n")
		return fmt.Errorf("%s: %w: %s", name, err, lines[len(lines)-1])
	}
	return nil
}
