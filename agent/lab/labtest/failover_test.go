//go:build lab

package labtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// demoWorkload returns a Deployment or StatefulSet of the demo image. container and pod are
// further fields in YAML's flow style.
func demoWorkload(kind, app string, replicas int, container, pod string) string {
	return fmt.Sprintf(`
apiVersion: apps/v1
kind: %s
metadata: {name: %s}
spec:
  replicas: %d
  selector: {matchLabels: {app: %[2]s}}
  template:
    metadata: {labels: {app: %[2]s}}
    spec: {containers: [{name: main, image: "skein/demo:v1", %[4]s}], terminationGracePeriodSeconds: 2, %[5]s}
---`, kind, app, replicas, container, pod)
}

func claimUser(app string) string {
	return demoWorkload("Deployment", app, 1, "volumeMounts: [{name: data, mountPath: /data}]",
		"volumes: [{name: data, persistentVolumeClaim: {claimName: "+app+"}}]")
}

const otherWorkloads = `
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: high}
value: 100
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: files}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: bare}
spec: {containers: [{name: main, image: "skein/demo:v1"}]}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent}
spec:
  selector: {matchLabels: {app: agent}}
  template:
    metadata: {labels: {app: agent}}
    spec: {containers: [{name: main, image: "skein/demo:v1"}]}
---`

func TestFailoverIsAsPredicted(t *testing.T) {
	l := startLab(t, 3)
	victim := l.awaitCluster() // the leader, so that another leader carries out the prediction
	others := slices.DeleteFunc(slices.Clone(threeNodes), func(n string) bool { return n == victim })
	allocatable := l.nodes()[victim].Status.Allocatable
	requests := func(percent int64) string {
		return fmt.Sprintf("resources: {requests: {cpu: %dm}}", allocatable.Cpu().MilliValue()*percent/100)
	}
	l.skein(append([]string{"cordon"}, others...)...)
	l.apply(otherWorkloads+mirroredClaim("db", "16Mi")+claimUser("db")+claimUser("files")+
		demoWorkload("Deployment", "single", 1, "", "")+
		strings.Replace(demoWorkload("Deployment", "exclusive", 1, "", ""), "metadata: {labels", `metadata: {annotations: {skein.dev/exclusive: "true"}, labels`, 1)+
		demoWorkload("Deployment", "pinned", 1, "", "nodeSelector: {kubernetes.io/hostname: "+victim+"}")+
		demoWorkload("Deployment", "vip", 1, requests(60), "priorityClassName: high")+
		demoWorkload("StatefulSet", "queue", 1, "", ""), "--no-wait")
	l.await(mirrorTimeout, "the Pods to run on "+victim, func() string { return cmp.Diff(9, spread(l.pods(""))[victim]) })
	l.skein(append([]string{"uncordon"}, others...)...)
	l.apply(demoWorkload("Deployment", "web", 3, "", "") +
		demoWorkload("Deployment", "proxy", 3, "ports: [{containerPort: 8080, hostPort: 8099}]", "") +
		demoWorkload("Deployment", "batch", 2, requests(60), ""))
	l.mirrored("db").awaitInSync()
	l.await(mirrorTimeout, "a replica", func() string { return l.try("volume", "copy", "files").failure() })

	text := l.try("doctor", "failover")
	t.Logf("skein doctor failover\n%s%s", text.out, text.err)
	contains(l, "doctor failover", text.out, "If "+victim+" fails: 4 problems", "fix: skein volume mirror files -n default")
	cut := l.predictPowerCut(victim)
	got := map[string]string{}
	for _, w := range cut.prediction.GetWorkloads() {
		p := w.GetPods()[0]
		got[w.GetObject().GetName()] = strings.TrimSpace(w.GetOutcome() + " " + p.GetOutcome() + " " + p.GetCause())
	}
	for _, v := range cut.prediction.GetVolumes() {
		got["claim "+v.GetClaim().GetName()] = v.GetLoss()
	}
	want := map[string]string{
		"web": "continues moves", "agent": "continues stays", "proxy": "continues waits port", "batch": "continues waits capacity",
		"single": "interrupted moves", "exclusive": "interrupted moves", "vip": "interrupted moves", "db": "interrupted moves",
		"files": "down waits volume", "pinned": "down waits placement", "queue": "down waits statefulset", "bare": "down ends unmanaged",
		"claim db": "none", "claim files": "since-replica",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("prediction (-want +got):\n%s", diff)
	}
	cut.kill()
	l.awaitPrediction()

	// One more failure would end the quorum.
	l.expectError(1, "would not fully recover", "doctor", "failover", others[0])
	contains(l, "doctor failover", l.try("doctor", "failover", others[0]).out, "no quorum", "already unavailable: "+victim)
}

func TestNoRequestsFailDuringRebalance(t *testing.T) {
	l := startLab(t, 3)
	l.skein("cordon", "n2", "n3")
	l.apply(shop + "---" + demoWorkload("StatefulSet", "queue", 2, "", ""))
	l.skein("uncordon", "n2", "n3")
	contains(l, "status", l.skein("status"), "No problems found", `all replicas are on n1; to spread them, run "skein rebalance deployment/shop -n default"`)
	contains(l, "dry run", l.skein("rebalance", "--dry-run"), "would move 3 Pods", "statefulset default/queue: not moved from n1")

	vip, _ := l.service("shop")
	traffic := load(l.onHost("n2"), "http://"+vip+"/", 200)
	defer traffic.stop()
	text := l.skein("rebalance")
	t.Logf("skein rebalance\n%s", text)
	contains(l, "rebalance", text, "moved 3 Pods")
	l.await(time.Minute, "the old Pods to exit", func() string { return cmp.Diff(4, len(l.pods("app=shop"))) })
	traffic.stop()
	if traffic.failed > 0 || traffic.ok < 50 {
		t.Errorf("%d of %d requests failed: %v", traffic.failed, traffic.ok+traffic.failed, traffic.failures)
	}
	if got := spread(l.pods("app=shop")); len(got) != 3 {
		t.Errorf("the Pods are on %v, want all three nodes", got)
	}
	if again := l.skein("rebalance"); strings.Contains(again, "moved pod") {
		t.Errorf("a second run moved Pods:\n%s", again)
	}
}
