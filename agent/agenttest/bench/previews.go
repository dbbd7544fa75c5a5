package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/agent/lab/place"
)

// previewedFiles is a web server with a volume. The argument is its published port.
const previewedFiles = `
services:
  web:
    image: skein/demo:v1
    ports: ["%s:8080"]
    volumes: ["data:/data"]
volumes:
  data:
`

// previewAllowance is the part of a preview's time that may be spent on other things than its data.
const previewAllowance = 5 * time.Second

var previewShop = shopProject{"preview", "8102", "5446"}

func previewManyFiles(ctx context.Context, b *bench) error {
	return b.previewFiles(ctx, 3, fileSet{count: b.backupMB * filesPerMB, size: recordSize, random: true})
}

func previewMediumFiles(ctx context.Context, b *bench) error {
	return b.previewFiles(ctx, 3, fileSet{count: b.filesMB / 10, size: largeFileSize, random: true})
}

// previewLargeFiles uses one node, because mirrors would double the need for disk space.
func previewLargeFiles(ctx context.Context, b *bench) error {
	return b.previewFiles(ctx, 1, fileSet{count: b.filesMB, size: largeFileSize, random: true})
}

// A previewBench is an idle project whose volume is mirrored by default.
type previewBench struct {
	*releaseBench

	set     fileSet
	mirrors int
	volume  string // the source's mounted directory
}

// previewFiles compares the start of a preview with a synced cp.
func (b *bench) previewFiles(ctx context.Context, nodes int, set fileSet) error {
	return b.withLab(ctx, nodes, func(l *lab) error {
		r := &releaseBench{lab: l, client: place.Node(labName, releaseNode).Client(false)}
		r.client.Timeout = time.Second

		p := &previewBench{releaseBench: r, set: set, mirrors: min(1, nodes-1)}
		if err := l.awaitNodes(nodes); err != nil {
			return err
		}
		if err := p.prepare(); err != nil {
			return err
		}
		return p.measure()
	})
}

func (p *previewBench) prepare() (err error) {
	const blockSize = 4 << 10
	dataMB := p.set.count * max(p.set.size, blockSize) / 1e6
	if err := checkRoom(2*(1+p.mirrors)*dataMB*11/10, "FILES_MB"); err != nil {
		return err
	}
	if _, err := p.skein("volume", "mirror", "--default"); err != nil {
		return err
	}
	if err := p.applyProject(productionShop.name, fmt.Sprintf(previewedFiles, productionShop.webPort)); err != nil {
		return err
	}

	p.volume, err = onlyPathOnNodes("n*", mountedVolumes)
	if err != nil {
		return err
	}
	return p.set.write(p.ctx, p.volume, 0, 1)
}

// onlyPathOnNodes returns the one match of a pattern in the data directories of some nodes.
func onlyPathOnNodes(nodes, pattern string) (string, error) {
	found, err := filepath.Glob(filepath.Join("/run/skein/lab", labName, nodes, "data", pattern))
	if err != nil || len(found) != 1 {
		return "", errors.Join(err, fmt.Errorf("found %v, want one match of %s", found, pattern))
	}
	return found[0], nil
}

func (p *previewBench) measure() error {
	name := fmt.Sprintf("%d files, %d MB: ", p.set.count, p.set.count*p.set.size/1e6)
	served := figure{name: name + "a preview serves", unit: "s"}
	copied := figure{name: name + "synced cp of the image", unit: "s"}
	ratio := figure{name: name + "preview beyond 5 s, in synced cps", unit: "times", goal: "2"}
	defer func() { // report partial results on failure
		for _, f := range []figure{served, copied, ratio} {
			p.b.report(f)
		}
	}()

	for run := range min(p.b.runs, 3) {
		if run > 0 {
			if _, err := p.skein("delete", "namespace", previewShop.name); err != nil {
				return err
			}
		}

		baseline, err := p.timeSyncedCopy()
		if err != nil {
			return err
		}
		took, err := p.timePreview()
		if err != nil {
			return err
		}

		served.values = append(served.values, seconds(took))
		copied.values = append(copied.values, seconds(baseline))
		ratio.values = append(ratio.values, seconds(max(0, took-previewAllowance))/seconds(baseline))
	}
	return nil
}

// timeSyncedCopy copies the source's sparse image on its node's disk, which is faster than copying its files.
func (p *previewBench) timeSyncedCopy() (time.Duration, error) {
	source, err := p.awaitInSync(1, p.mirrors)
	if err != nil {
		return 0, err
	}
	image, err := onlyPathOnNodes(source.primary, "persistent/.mirrors/pvc-*/image")
	if err != nil {
		return 0, err
	}

	target := filepath.Join("/run/skein/lab", labName, source.primary, "data", "baseline")
	shell := func(script string) error {
		if out, err := exec.CommandContext(p.ctx, "sh", "-ec", script, "sh", image, target).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", script, err, out)
		}
		return nil
	}

	took, copyErr := timed(func() error { return shell(`cp --reflink=never "$1" "$2"; sync "$2"`) })
	// The preview must not find the image in the page cache.
	cleanErr := shell(`rm -f "$2"; sync -f "$1"; dd if="$1" iflag=nocache count=0`)
	return took, errors.Join(copyErr, cleanErr)
}

// timePreview returns the time from the start of the command until the preview answers a request.
func (p *previewBench) timePreview() (time.Duration, error) {
	group, ctx := errgroup.WithContext(p.ctx)
	polling := *p.lab
	polling.ctx = ctx // a failed command ends the polling

	start := time.Now()
	group.Go(func() error { return p.applyPreview(fmt.Sprintf(previewedFiles, previewShop.webPort)) })
	pollErr := polling.until("wait for the preview", 10*time.Minute, func() (bool, error) {
		time.Sleep(50 * time.Millisecond)
		_, err := p.request(previewShop, http.MethodGet, "/")
		return true, err
	})
	took := time.Since(start)
	if err := errors.Join(group.Wait(), pollErr); err != nil {
		return 0, err
	}

	return took, p.checkLastFile()
}

func (p *previewBench) checkLastFile() error {
	last := p.set.count - 1
	path := fmt.Sprintf("/%d/%d", last/1000, last)
	want, err := os.ReadFile(p.volume + path)
	if err != nil {
		return err
	}

	got, err := p.skein("exec", "-n", previewShop.name, "deploy/web", "--", "/bin/demo", "cat", "/data"+path)
	if err == nil && got != string(want) {
		return errors.New("the preview's last file differs from production's")
	}
	return err
}

func (r *releaseBench) applyPreview(project string) error {
	file := filepath.Join(r.b.dir, "preview.yaml")
	if err := os.WriteFile(file, []byte(project), 0o600); err != nil {
		return err
	}

	_, err := r.skein("apply", "-f", file, "-p", previewShop.name, "--data-from", productionShop.name, "--ttl", "1h", "--timeout", "10m")
	return err
}

// previewUnderLoad measures how the start of a preview slows pgbench in production down.
func previewUnderLoad(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 3, func(l *lab) error {
		if err := checkRoom(8*b.backupMB, "BACKUP_MB"); err != nil { // four copies with their logs
			return err
		}

		r := &releaseBench{lab: l, scale: max(1, b.backupMB/pgbenchScaleMB)}
		if err := r.openBackedUpProject(); err != nil {
			return err
		}

		create := func() error { return r.applyPreview(fmt.Sprintf(backedUpProject, previewShop.dbPort)) }
		remove := func() error { return r.deleteCopy(previewShop) }
		return r.measureSlowdown("a preview", create, remove)
	})
}
