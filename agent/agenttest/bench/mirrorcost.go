package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/skein-dev/skein/agent/lab/place"
)

// mirrorCost measures the memory of the mirror process, and the traffic of a resync.
func mirrorCost(ctx context.Context, b *bench) error {
	return errors.Join(
		b.withLab(ctx, 3, func(l *lab) error { return b.measureMirrorMemory(l, 3) }),
		b.withLab(ctx, 3, func(l *lab) error { return b.measureMirrorMemory(l, 30) }),
		b.withLab(ctx, 3, b.measureResync),
	)
}

// mountMirrored starts an idle Pod with new mirrored volumes, and returns the path of a file in each.
func (l *lab) mountMirrored(volumes, mirrors int, size string) (files []string, c copies, err error) {
	var claims, sources, mounts strings.Builder
	for i := range volumes {
		fmt.Fprintf(&claims, `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: v%d, annotations: {skein.dev/copies: "%d", skein.dev/thin: "true"}}
spec: {storageClassName: mirrored, accessModes: [ReadWriteOnce], resources: {requests: {storage: %s}}}
---`, i, mirrors, size)
		fmt.Fprintf(&sources, "{name: v%d, persistentVolumeClaim: {claimName: v%[1]d}},", i)
		fmt.Fprintf(&mounts, "{name: v%d, mountPath: /v%[1]d},", i)
	}
	manifest := claims.String() + fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata: {name: idle}
spec:
  hostNetwork: true
  volumes: [%s]
  containers: [{name: main, image: "skein/demo:v1", args: [sleep], volumeMounts: [%s]}]
`, &sources, &mounts)
	if err := errors.Join(l.awaitNodes(3), l.applyThin(manifest, "--timeout", "3m")); err != nil {
		return nil, c, err
	}
	if c, err = l.awaitInSync(volumes, mirrors); err != nil {
		return nil, c, err
	}
	root, err := containerRoot(c.primary, "sleep")
	for i := range volumes {
		files = append(files, filepath.Join(root, fmt.Sprint("v", i), "file"))
	}
	return files, c, err
}

// writeRandom writes count pieces of random data to a file, stride bytes apart, and syncs it.
func writeRandom(path string, count, size, stride int64) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	for i := range count {
		if _, err := io.CopyN(io.NewOffsetWriter(f, i*stride), rand.Reader, size); err != nil {
			return err
		}
	}
	return f.Sync()
}

// measureMirrorMemory gives every node a copy of each volume. One node has all the primaries.
func (b *bench) measureMirrorMemory(l *lab, volumes int) error {
	files, c, err := l.mountMirrored(volumes, 2, "64Mi")
	if err != nil {
		return err
	}
	sample := func(when string) error {
		for i, node := range []string{c.primary, c.mirrors[0]} {
			pid, err := findProcess(node, "mirror")
			if err != nil {
				return err
			}
			m, err := memory(pid)
			if err != nil {
				return err
			}
			b.report(figure{
				name: fmt.Sprintf("mirror process, %d %s, %s: anonymous", volumes, []string{"primaries", "mirrors"}[i], when),
				unit: "MB", goal: "150 MB with 30 volumes", values: []float64{m["Anonymous"]},
				baseline: fmt.Sprintf("PSS %s MB, RSS %s MB, peak RSS %s MB", number(m["Pss"]), number(m["Rss"]), number(m["VmHWM"])),
			})
		}
		return nil
	}
	if !sleep(l.ctx, 5*time.Second) {
		return l.ctx.Err()
	}
	if err := sample("idle"); err != nil {
		return err
	}
	done := make(chan error)
	for _, file := range files {
		go func() { done <- writeRandom(file, 1, 32<<20, 0) }()
	}
	for range files {
		err = errors.Join(err, <-done)
	}
	if err != nil {
		return err
	}
	return sample("after writes")
}

// measureResync counts all bytes that a mirror's node receives from its power-on until it is in sync.
func (b *bench) measureResync(l *lab) error {
	const fileSize, changed, page = 256 << 20, 1 << 20, 4 << 10
	files, c, err := l.mountMirrored(1, 1, "1Gi")
	if err != nil {
		return err
	}
	if err := writeRandom(files[0], 1, fileSize, 0); err != nil {
		return err
	}
	node := c.mirrors[0]
	for _, change := range []struct {
		name   string
		stride int64
	}{{"in one piece", page}, {"in scattered 4 KiB pages", fileSize / (changed / page)}} {
		f := figure{name: "received after 1 MiB changed " + change.name, unit: "MB", goal: "a few MB"}
		for range min(b.runs, 3) {
			if err := l.lab("kill", node); err != nil {
				return err
			}
			if err := writeRandom(files[0], changed/page, page, change.stride); err != nil {
				return err
			}
			before, err := receivedBytes(node)
			if err != nil {
				return err
			}
			if err := l.restore(node); err != nil {
				return err
			}
			if _, err := l.awaitInSync(1, 1); err != nil {
				return err
			}
			after, err := receivedBytes(node)
			if err != nil {
				return err
			}
			f.values = append(f.values, float64(after-before)/1e6)
		}
		b.report(f)
	}
	return nil
}

// receivedBytes returns how many bytes the lab's switch has sent to a node.
func receivedBytes(node string) (n uint64, err error) {
	err = place.Node(labName, "switch").Do(func() error {
		port, err := netlink.LinkByName(node)
		if err == nil {
			n = port.Attrs().Statistics.TxBytes
		}
		return err
	})
	return n, err
}
