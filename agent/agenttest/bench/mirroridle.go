package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"
)

const (
	idleVolumes = 20
	// idleSettle covers the checkpoints and the trims that follow the creation of a volume.
	idleSettle = 35 * time.Second
	idleWindow = 5 * time.Second
)

// idlePod is a Pod on n1 and its claim of a thin volume. The argument is its number.
const idlePod = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: v%[1]d, annotations: {skein.dev/thin: "true"}}
spec: {storageClassName: mirrored, accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: idle-%[1]d}
spec:
  nodeSelector: {kubernetes.io/hostname: n1}
  volumes: [{name: data, persistentVolumeClaim: {claimName: v%[1]d}}]
  containers: [{name: main, image: "skein/demo:v1", args: [sleep], volumeMounts: [{name: data, mountPath: /data}]}]
---`

// mirrorIdle measures the CPU time of a node whose Pods each have an idle mirrored volume.
func mirrorIdle(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 3, func(l *lab) error {
		if err := l.awaitNodes(3); err != nil {
			return err
		}

		var manifest strings.Builder
		for i := range idleVolumes {
			fmt.Fprintf(&manifest, idlePod, i)
		}
		if err := l.applyThin(manifest.String(), "--timeout", "3m"); err != nil {
			return err
		}
		if _, err := l.awaitInSync(idleVolumes, 1); err != nil {
			return err
		}
		if !sleep(ctx, idleSettle) {
			return ctx.Err()
		}

		pids, err := l.nodeProcesses("n1")
		if err != nil {
			return err
		}
		return b.sampleCPU(ctx, pids)
	})
}

// The processes of a node that work for a mirrored volume.
var processNames = []string{"mirror process", "shim", "agent"}

// nodeProcesses returns the process IDs for processNames.
func (l *lab) nodeProcesses(node string) ([]int, error) {
	mirror, err := findProcess(node, "mirror")
	if err != nil {
		return nil, err
	}

	agents, err := l.agents()
	if err != nil {
		return nil, err
	}

	shim, err := parentOf(agents[node])
	return []int{mirror, shim, agents[node]}, err
}

// sampleCPU reports the CPU usage of the processes in processNames.
func (b *bench) sampleCPU(ctx context.Context, pids []int) error {
	percents := make([][]float64, len(pids))
	for range b.runs {
		before, err := cpuTimes(pids)
		if err != nil {
			return err
		}

		start := time.Now()
		if !sleep(ctx, idleWindow) {
			return ctx.Err()
		}

		after, err := cpuTimes(pids)
		if err != nil {
			return err
		}
		for i := range pids {
			used := after[i] - before[i]
			percents[i] = append(percents[i], 100*used.Seconds()/time.Since(start).Seconds())
		}
	}

	for i, name := range processNames {
		b.report(figure{
			name: fmt.Sprintf("%d idle volumes, each with a Pod: CPU, %s", idleVolumes, name),
			unit: "%", goal: "next to none", values: percents[i],
		})
	}
	return nil
}

// parentOf returns the ID of a process's parent.
func parentOf(pid int) (int, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}

	var parent int
	_, rest, _ := strings.Cut(string(status), "\nPPid:")
	_, err = fmt.Sscan(rest, &parent)
	return parent, err
}

func cpuTimes(pids []int) ([]time.Duration, error) {
	var times []time.Duration
	for _, pid := range pids {
		used, err := cpuTime(pid)
		if err != nil {
			return nil, err
		}
		times = append(times, used)
	}
	return times, nil
}
