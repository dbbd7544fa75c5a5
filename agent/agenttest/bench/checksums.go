package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

const (
	// maxChecksumRounds limits the chapter's time, because each round starts a lab for each build.
	maxChecksumRounds = 4
	// checksumLoadTime is how long pgbench runs, in seconds. The sums of a region are stored within 50 s
	// of its last write, so this includes that work for the streamed file and for the first WAL segments.
	checksumLoadTime = "60"
)

// checksumRates are the results of one lab.
type checksumRates struct{ streaming, pgbench float64 }

// checksums compares the writes to a mirrored volume with those of a build without stored checksums.
// The builds take turns, because the host's speed varies.
func checksums(ctx context.Context, b *bench) error {
	if b.bin != ownBuild {
		return nil // the second call measures both builds
	}
	defer func() { b.bin = ownBuild }()

	order := []string{ownBuild}
	if b.otherBuild != "" {
		order = []string{b.otherBuild, ownBuild}
	}

	streaming := map[string][]float64{}
	transactions := map[string][]float64{}
	for range min(b.runs, maxChecksumRounds) {
		for _, b.bin = range order {
			err := b.withLab(ctx, 3, func(l *lab) error {
				rates, err := l.measureChecksumRates()
				streaming[b.bin] = append(streaming[b.bin], rates.streaming)
				transactions[b.bin] = append(transactions[b.bin], rates.pgbench)
				return err
			})
			if err != nil {
				return fmt.Errorf("with %s: %w", b.bin, err)
			}
		}
		slices.Reverse(order)
	}

	b.reportBeside(figure{name: "pgbench, 8 clients", unit: "tx/s", goal: "0.97 of 0.6.0"}, transactions)
	b.reportBeside(figure{name: "streaming writes, 4 GiB", unit: "MiB/s", goal: "0.9 of 0.6.0"}, streaming)
	return nil
}

// reportBeside reports this build's rates, and their ratio to those of the other build.
func (b *bench) reportBeside(f figure, rates map[string][]float64) {
	f.values = rates[ownBuild]
	if b.otherBuild != "" {
		f.baseline = describeRatio(f.values, rates[b.otherBuild], filepath.Base(b.otherBuild), f.unit)
	}
	b.report(f)
}

func (l *lab) measureChecksumRates() (rates checksumRates, err error) {
	if err := l.startMirroredDatabase(); err != nil {
		return rates, err
	}
	before, err := l.mirrorRevision()
	if err != nil {
		return rates, err
	}
	root, err := containerRoot(speedNode, "-p", onMirrored.port, "-k")
	if err != nil {
		return rates, err
	}

	// The file is written and then overwritten. Each gibibyte makes both copies store their sums.
	rates.streaming, err = l.fioOn(root+"/data/fio", "2g", "--rw=write", "--bs=1m", "--loops=2", "--fdatasync=64", "--end_fsync=1")
	if err != nil {
		return rates, err
	}

	// The later -T overrides that of a round.
	rates.pgbench, err = pgbench("-c", "8", "-j", "2", "-T", checksumLoadTime)(l, onMirrored)
	return rates, errors.Join(err, l.checkStayedInSync(before))
}

// startMirroredDatabase starts and fills onMirrored, on a thin volume of 4 GiB with one mirror.
func (l *lab) startMirroredDatabase() error {
	if _, err := l.skein("image", "import", filepath.Join(".cache", "images", "postgres.tar")); err != nil {
		return err
	}

	manifest := fmt.Sprintf(speedManifest, onMirrored.name, speedNode, "storageClassName: mirrored,", 1, "initdb --auth=trust", onMirrored.port)
	manifest = strings.Replace(manifest, "storage: 2Gi", "storage: 4Gi", 1)
	if err := errors.Join(l.awaitNodes(3), l.apply(manifest, "--timeout", "3m")); err != nil {
		return err
	}

	if _, err := l.postgresClient(onMirrored, "pgbench", "-i", "-q", "-s", "10", "-I", "dtGvp"); err != nil {
		return err
	}
	_, err := l.postgresClient(onMirrored, "psql", "-Xc", "CHECKPOINT")
	return err
}
