package main

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
)

// oneCopyRounds is fixed, so that the scenario takes under three minutes. It is even, so that each
// candidate is first equally often.
const oneCopyRounds = 10

// oneCopySpeed compares pgbench on a single server's default volume and on a directory.
func oneCopySpeed(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 1, func(l *lab) error {
		if err := l.startOneCopyCandidates(); err != nil {
			return err
		}
		if err := b.compareWithDirectory(l, "pgbench, 1 client", pgbench("-c", "1")); err != nil {
			return err
		}
		return b.compareWithDirectory(l, "pgbench, 8 clients", pgbench("-c", "8", "-j", "2"))
	})
}

func (l *lab) startOneCopyCandidates() error {
	if _, err := l.skein("image", "import", filepath.Join(".cache", "images", "postgres.tar")); err != nil {
		return err
	}
	if _, err := l.skein("volume", "mirror", "--default"); err != nil {
		return err
	}

	// A claim without copies gets a directory.
	const initdb = "initdb --auth=trust"
	manifest := fmt.Sprintf(speedManifest, onDirectory.name, speedNode, "", 0, initdb, onDirectory.port) + "---" +
		fmt.Sprintf(speedManifest, onMirrored.name, speedNode, "", 1, initdb, onMirrored.port)
	if err := l.apply(manifest, "--timeout", "3m"); err != nil {
		return err
	}
	if _, err := l.awaitInSync(1, 0); err != nil { // exactly one of the volumes is an image
		return err
	}

	for _, c := range []candidate{onDirectory, onMirrored} {
		if _, err := l.postgresClient(c, "pgbench", "-i", "-q", "-s", "10", "-I", "dtGvp"); err != nil {
			return err
		}
		if _, err := l.postgresClient(c, "psql", "-Xc", "CHECKPOINT"); err != nil {
			return err
		}
	}
	return nil
}

func (b *bench) compareWithDirectory(l *lab, name string, run func(*lab, candidate) (float64, error)) error {
	rates := map[candidate][]float64{}
	order := []candidate{onMirrored, onDirectory}
	for range oneCopyRounds {
		for _, c := range order {
			rate, err := run(l, c)
			if err != nil {
				return fmt.Errorf("%s on %s: %w", name, c.name, err)
			}
			rates[c] = append(rates[c], rate)
		}
		slices.Reverse(order)
	}

	b.report(figure{
		name: name, unit: "tx/s", goal: "0.8 of a directory", values: rates[onMirrored],
		baseline: describeRatio(rates[onMirrored], rates[onDirectory], onDirectory.name, "tx/s"),
	})
	return nil
}
