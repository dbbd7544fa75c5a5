//go:build lab

package labtest

import (
	"fmt"
	"os/exec"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	corev1 "k8s.io/api/core/v1"
)

// Once the file "grow" exists, the database takes every free block, including those that the agent
// releases, and exits.
const greedyDatabase = `while [ ! -e /data/grow ]; do sleep 0.1; done
for kib in 8192 256 4; do while fallocate -o $(stat -c %s /data/grow) -l ${kib}k /data/grow; do :; done; done
exit 1`

func TestFullDiskCanBeFreed(t *testing.T) {
	for _, nodes := range []int{3, 1} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			l := startLab(t, nodes, "--disk", "600M")
			busybox, err := exec.LookPath("busybox")
			if err != nil {
				t.Fatal(err)
			}
			files := map[string]string{}
			for _, applet := range []string{"sh", "sleep", "stat", "fallocate", "touch", "rm"} {
				files["bin/"+applet] = busybox
			}
			l.skein("image", "import", saveGuideImage(t, "db:1", empty.Image, guideLayer(t, files), v1.Config{Env: []string{"PATH=/bin"}}))
			l.skein("run", "db", "--image", "db:1", "--volume", "data:/data,size=100Mi", "--", "sh", "-c", greedyDatabase)
			node := l.pods("app=db")[0].Spec.NodeName
			l.try("exec", "deploy/db", "--", "touch", "/data/grow") // the container may exit first
			l.await(time.Minute, "the database to restart twice", func() string {
				if statuses := l.pods("app=db")[0].Status.ContainerStatuses; len(statuses) == 0 || statuses[0].RestartCount < 2 {
					return fmt.Sprint(statuses)
				}
				return ""
			})
			l.lab("stop", node)
			l.lab("start", node)
			l.awaitNode(time.Minute, node, "True AgentReady")

			l.skein("scale", "deploy/db", "--replicas", "0", "--timeout", "30s")
			l.skein("run", "cleanup", "-i", "--rm", "--image", "db:1", "--volume", "data:/data", "--timeout", "30s", "--", "rm", "/data/grow")
			l.skein("scale", "deploy/db", "--replicas", "1", "--timeout", "30s")
			l.await(time.Minute, "the node to recover", func() string { return condition(l.nodes()[node], corev1.NodeDiskPressure) })
		})
	}
}
