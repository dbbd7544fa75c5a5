package agenttest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
)

const everyMinute = `apiVersion: batch/v1
kind: CronJob
metadata: {name: tick}
spec:
  schedule: "* * * * *"
  jobTemplate:
    spec:
      template:
        metadata: {labels: {app: tick}}
        spec:
          restartPolicy: Never
          containers: [{name: main, image: "program:v1"}]`

// In virtual time, only container starts and the network take time, so this test detects any other
// delay before a Pod is ready.
func TestPodStartHasNoExtraDelay(t *testing.T) {
	t.Parallel()
	inCluster(t, 3, func(c *Cluster) {
		if !c.eventually(time.Minute, "there are three voters", c.settled) {
			return
		}
		ready := func(desc string, match func(*corev1.Pod) bool) {
			t.Helper()
			for start := time.Now(); time.Since(start) < 2*startTime; time.Sleep(time.Millisecond) {
				if slices.ContainsFunc(decoded[corev1.Pod](c.stores.latest(), object.KindPod), func(p *corev1.Pod) bool { return match(p) && isReady(p) }) {
					return
				}
			}
			t.Errorf("%s is not ready after twice the container start time", desc)
		}
		for i := range 5 {
			time.Sleep(5 * time.Second)
			name := fmt.Sprint("one-", i)
			c.apply("apiVersion: v1\nkind: Pod\nmetadata: {name: " + name + "}\nspec:\n  containers: [{name: main, image: \"program:v1\"}]")
			ready("Pod "+name, func(p *corev1.Pod) bool { return p.Name == name })
		}
		c.apply(everyMinute)
		time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute)))
		ready("the Pod of a CronJob", func(p *corev1.Pod) bool { return p.Labels["app"] == "tick" })
	})
}
