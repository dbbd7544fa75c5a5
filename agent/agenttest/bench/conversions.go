package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	refs "github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

const (
	churnerImage   = "localhost/churner:v1"
	churnerProject = `services: {app: {image: "` + churnerImage + `", restart: always, volumes: ["./data:/data"]}}`
	// maxConversionRuns limits the runs, each of which writes all data three times.
	maxConversionRuns = 3
)

// convertPath measures "volume mirror PATH".
func convertPath(ctx context.Context, b *bench) error {
	return b.measureConversions(ctx, "a host path", func(l *lab, dir string) (string, error) {
		return filepath.Join(dir, "data"), l.applyChurner(dir, "--in-place", "--node", releaseNode)
	})
}

// convertClaim measures "volume mirror CLAIM".
func convertClaim(ctx context.Context, b *bench) error {
	return b.measureConversions(ctx, "a directory claim", func(l *lab, dir string) (string, error) {
		if err := l.applyChurner(dir, "--in-place=false"); err != nil {
			return "", err
		}
		return "dir-data", os.RemoveAll(filepath.Join(dir, "data"))
	})
}

// measureConversions converts the data of ./churner, in a new lab for each run. start applies the project in a
// directory, and returns the argument of the command.
func (b *bench) measureConversions(ctx context.Context, what string, start func(l *lab, dir string) (string, error)) error {
	dir := filepath.Join(b.dir, "conversion")
	defer func() { _ = os.RemoveAll(dir) }() // temporary

	size := fmt.Sprintf("%s with %d MB, of which 1%% changes", what, b.filesMB)
	stop := figure{name: "stop for the conversion of " + size, unit: "s", goal: "5 s"}
	whole := figure{name: "conversion of " + size, unit: "s"}
	run := func(l *lab) error {
		if err := b.prepareChurner(l, dir); err != nil {
			return err
		}
		name, err := start(l, dir)
		if err != nil {
			return err
		}

		took, err := timed(func() error {
			_, err := l.skein("volume", "mirror", name, "-n", "churn", "--yes", "--timeout", "30m")
			return err
		})
		if err != nil {
			return err
		}
		stopped, err := l.churnerStop()
		stop.values = append(stop.values, seconds(stopped))
		whole.values = append(whole.values, seconds(took))
		return err
	}

	for range min(b.runs, maxConversionRuns) {
		if err := b.withLab(ctx, 1, run); err != nil {
			return err
		}
	}
	b.report(stop)
	b.report(whole)
	return nil
}

func (b *bench) prepareChurner(l *lab, dir string) error {
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	if err := checkRoom(2*b.filesMB, "FILES_MB"); err != nil {
		return err
	}
	files := fileSet{count: b.filesMB, size: largeFileSize, random: true}
	if err := files.write(l.ctx, filepath.Join(dir, "data"), 0, 1); err != nil {
		return err
	}

	image, err := buildImage(l.ctx, b.dir, "churner")
	if err != nil {
		return err
	}
	archive := filepath.Join(b.dir, "churner.tar")
	if err := tarball.WriteToFile(archive, refs.MustParseReference(churnerImage), image); err != nil {
		return err
	}
	_, err = l.skein("image", "import", archive)
	return err
}

func (l *lab) applyChurner(dir string, flags ...string) error {
	file := filepath.Join(dir, "compose.yaml")
	if err := os.WriteFile(file, []byte(churnerProject), 0o600); err != nil {
		return err
	}
	_, err := l.skein(append([]string{"apply", "-f", file, "-p", "churn", "--timeout", "30m"}, flags...)...)
	return err
}

// churnerStop returns the time between the last heartbeat of the previous container and the start of this one.
func (l *lab) churnerStop() (time.Duration, error) {
	var milliseconds int64
	err := l.until("the service to start again", time.Minute, func() (bool, error) {
		log, _ := l.skein("logs", "app", "-n", "churn") // it fails until the container exists
		_, err := fmt.Sscanf(log, "stopped for %d ms", &milliseconds)
		return err == nil, nil
	})
	return time.Duration(milliseconds) * time.Millisecond, err
}
