package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// diskManifest is an idle Pod with a directory volume and a thin mirrored volume. The directory has no
// replica, whose syncs would disturb both.
const diskManifest = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: directory, annotations: {skein.dev/copies: "0"}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: mirrored, annotations: {skein.dev/thin: "true"}}
spec: {storageClassName: mirrored, accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: idle}
spec:
  hostNetwork: true
  volumes:
  - {name: directory, persistentVolumeClaim: {claimName: directory}}
  - {name: mirrored, persistentVolumeClaim: {claimName: mirrored}}
  containers:
  - name: main
    image: "skein/demo:v1"
    args: [sleep]
    volumeMounts: [{name: directory, mountPath: /directory}, {name: mirrored, mountPath: /mirrored}]
`

// A diskTest is a workload of fio on a file of 512 MiB.
type diskTest struct {
	name, unit, goal string
	args             []string
	newFile          bool // the workload creates the file, and the others use it
}

var diskTests = []diskTest{
	{
		name: "streaming writes to a new file, with a final fsync", unit: "MiB/s", goal: "0.45 of a directory",
		args: []string{"--rw=write", "--bs=1m", "--fallocate=none", "--end_fsync=1"}, newFile: true,
	},
	{
		name: "random direct reads of 8 KiB, 1 reader", unit: "reads/s", goal: "0.4 of a directory",
		args: forOneRound("--rw=randread", "--bs=8k", "--direct=1"),
	},
	{
		name: "random direct reads of 8 KiB, 16 readers", unit: "reads/s", goal: "0.6 of a directory",
		args: forOneRound("--rw=randread", "--bs=8k", "--direct=1", "--numjobs=16", "--group_reporting"),
	},
	{
		name: "overwrites of 8 KiB with fdatasync", unit: "writes/s", goal: "0.3 of a directory",
		args: forOneRound("--rw=randwrite", "--bs=8k", "--fdatasync=1"),
	},
}

// mirrorDisk compares a thin mirrored volume with a directory in the same Pod.
func mirrorDisk(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 3, func(l *lab) error {
		if err := l.awaitNodes(3); err != nil {
			return err
		}
		if err := l.applyThin(diskManifest, "--timeout", "3m"); err != nil {
			return err
		}

		c, err := l.awaitInSync(1, 1)
		if err != nil {
			return err
		}
		root, err := containerRoot(c.primary, "sleep")
		if err != nil {
			return err
		}

		for _, test := range diskTests {
			if err := b.compareDisks(l, root, test); err != nil {
				return fmt.Errorf("%s: %w", test.name, err)
			}
		}
		return nil
	})
}

// compareDisks runs a workload on both volumes under root in turn.
func (b *bench) compareDisks(l *lab, root string, test diskTest) error {
	before, err := l.mirrorRevision()
	if err != nil {
		return err
	}

	rates := map[string][]float64{}
	order := []string{"mirrored", "directory"}
	for range b.runs {
		for _, volume := range order {
			rate, err := test.run(l, filepath.Join(root, volume, "fio"))
			if err != nil {
				return err
			}
			rates[volume] = append(rates[volume], rate)
		}
		order[0], order[1] = order[1], order[0]
	}

	if err := l.checkStayedInSync(before); err != nil {
		return err
	}

	b.report(figure{
		name: test.name, unit: test.unit, goal: test.goal, values: rates["mirrored"],
		baseline: describeRatio(rates["mirrored"], rates["directory"], "directory", test.unit),
	})
	return nil
}

func (test diskTest) run(l *lab, path string) (float64, error) {
	if test.newFile {
		if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
			return 0, err
		}
	}
	return l.fioOn(path, "512m", test.args...)
}
