//go:build lab

package labtest

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	labctl "github.com/skein-dev/skein/agent/lab"
)

// shortInterruption is how long the network may fail without restarting a Pod with a volume.
const shortInterruption = 1500 * time.Millisecond

// linesOnClaim is a Deployment that appends synced lines to a file in the claim of the same name.
const linesOnClaim = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: data, persistentVolumeClaim: {claimName: %[1]s}}]
      containers:
      - name: c
        image: skein/demo:v1
        args: [lines, /data]
        volumeMounts: [{name: data, mountPath: /data}]
---`

const directoryClaimManifest = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %s}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
---`

// interruptNetwork partitions the lab for shortInterruption. It changes the switch from this process,
// because the start of a command would take too long on a busy host.
func (l *lab) interruptNetwork(groups [][]string) {
	l.Helper()
	network, err := labctl.Open(l.Context(), name, io.Discard)
	l.check(err)
	defer func() { l.check(network.Close()) }()

	// Both calls do the same work before the rules change, so the time counts from their starts.
	end := time.Now().Add(shortInterruption)
	l.check(network.Partition(groups))
	time.Sleep(time.Until(end))
	l.check(network.Heal(l.Context()))
}

// keepAppending makes a Pod of linesOnClaim write until the test ends, and counts the synced lines.
// The requests start in the Pod's own network, so they continue during a partition.
func (l *lab) keepAppending(pod *corev1.Pod) *atomic.Int64 {
	ctx, cancel := context.WithCancel(l.Context())
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://127.0.0.1:8080/lines", nil)
	l.check(err)
	client := l.inPod(pod).Client(false)

	var synced atomic.Int64
	var writer sync.WaitGroup
	writer.Go(func() {
		for ctx.Err() == nil {
			time.Sleep(50 * time.Millisecond)
			res, err := client.Do(req)
			if err != nil {
				continue // a write may wait for longer than the client does
			}

			_ = res.Body.Close()
			if res.StatusCode != http.StatusOK {
				l.Errorf("a write of Pod %s failed: %s", pod.Name, res.Status)
				return
			}
			synced.Add(1)
		}
	})
	l.Cleanup(func() {
		cancel()
		writer.Wait()
	})
	return &synced
}

func TestShortInterruptionRestartsNoPodWithVolume(t *testing.T) {
	l := startLab(t, 3, "--disk", "1G")
	l.awaitCluster()
	l.apply(mirroredClaim("mirror", "32Mi")+fmt.Sprintf(linesOnClaim, "mirror"), "--timeout", "2m")
	l.apply(fmt.Sprintf(directoryClaimManifest, "directory")+fmt.Sprintf(linesOnClaim, "directory"), "--timeout", "2m")
	v := l.mirrored("mirror")
	v.awaitInSync()
	epoch := v.record(threeNodes...).Epoch

	pods := map[string]*corev1.Pod{}
	synced := map[string]*atomic.Int64{}
	for _, app := range []string{"mirror", "directory"} {
		pods[app] = l.readyPod(app)
		synced[app] = l.keepAppending(pods[app])
	}
	allProcesses := func() map[string]map[string][]int {
		byNode := map[string]map[string][]int{}
		for _, node := range threeNodes {
			byNode[node] = processes(t, node)
		}
		return byNode
	}
	before := allProcesses()

	interrupt := func(groups ...[]string) {
		leader := l.awaitCluster()
		t.Logf("partitioning %v; the leader is %s", groups, leader)
		l.interruptNetwork(groups)
		time.Sleep(5 * time.Second) // longer than a failover, and than TCP's backoff

		l.awaitCluster()
		v.awaitInSync()
		for app, old := range pods {
			count := synced[app].Load()
			l.await(mirrorTimeout, "the Pod of "+app+" to write", func() string {
				if pod := l.readyPod(app); pod.UID != old.UID {
					t.Fatalf("Pod %s on %s has replaced %s on %s", pod.Name, pod.Spec.NodeName, old.Name, old.Spec.NodeName)
				}
				if synced[app].Load() == count {
					return "no line was synced"
				}
				return ""
			})
		}

		if diff := cmp.Diff(before, allProcesses()); diff != "" {
			t.Fatalf("the containers' processes have changed (-before +after):\n%s", diff)
		}
		if got := v.record(threeNodes...).Epoch; got != epoch {
			t.Fatalf("the mirrored volume is in epoch %d, want %d", got, epoch)
		}
	}

	// An interruption of the leader passes its role on, so two rounds hit the nodes in different roles.
	for range 2 {
		for _, node := range threeNodes {
			first := l.other(node)
			interrupt([]string{node}, []string{first, l.other(node, first)})
		}
	}
	interrupt([]string{"n1"}, []string{"n2"}, []string{"n3"})
	l.awaitEvents("NodeLost") // otherwise the interruptions were too short to test anything
}
