package store

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
)

const teamQuota = `{apiVersion: v1, kind: ResourceQuota, metadata: {name: team}, spec: {hard: {configmaps: 3, requests.storage: 3Gi, limits.memory: 4Gi}}}`

func configMap(name string) string {
	return fmt.Sprintf("{apiVersion: v1, kind: ConfigMap, metadata: {name: %s}, data: {a: b}}", name)
}

func TestCountQuota(t *testing.T) {
	s := newStore()
	for _, text := range []string{teamQuota, configMap("a"), configMap("b")} {
		if _, err := s.Apply(t.Context(), admin, manifests(t, text), ApplyOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	_, err := s.Apply(t.Context(), admin, manifests(t, configMap("c")+"\n---\n"+configMap("d")), ApplyOptions{})
	var storeErr *Error
	const want = `quota "team" in namespace default limits configmaps to 3, but this request would raise usage to 4 (currently 2); nothing was changed`
	if !errors.As(err, &storeErr) || storeErr.Message != want || !strings.Contains(storeErr.Hint, "skein get configmaps") {
		t.Errorf("two more ConfigMaps: got %v, want %s", err, want)
	}
	for _, name := range []string{"c", "a"} { // the last one that fits, and an existing one
		if _, err := s.Apply(t.Context(), admin, manifests(t, strings.Replace(configMap(name), "a: b", "a: c", 1)), ApplyOptions{}); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	claim := "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 4Gi}}}}"
	if _, err = s.Apply(t.Context(), admin, manifests(t, claim), ApplyOptions{}); err == nil || !strings.Contains(err.Error(), "limits requests.storage to 3Gi, but this request would raise usage to 4Gi (currently 0)") {
		t.Errorf("oversized claim: Apply() = %v, want a quota error", err)
	}
	row, _ := s.state().Get(state.Key{Kind: object.KindResourceQuota, Namespace: DefaultNamespace, Name: "team"})
	q, err := object.Decode[corev1.ResourceQuota](s.WithUsage(row))
	if err != nil {
		t.Fatal(err)
	}
	if used := q.Status.Used[corev1.ResourceConfigMaps]; used.String() != "3" {
		t.Errorf("used ConfigMaps = %s, want 3", used.String())
	}
}

func TestCountQuotaConcurrent(t *testing.T) {
	s := newStore()
	if _, err := s.Apply(t.Context(), admin, manifests(t, teamQuota), ApplyOptions{}); err != nil {
		t.Fatal(err)
	}
	var passed atomic.Int32
	var group sync.WaitGroup
	for i := range 30 {
		set := manifests(t, configMap(fmt.Sprint("c", i)))
		group.Go(func() {
			if _, err := s.Apply(t.Context(), admin, set, ApplyOptions{}); err == nil {
				passed.Add(1)
			}
		})
	}
	group.Wait()
	if got := len(s.state().List(object.KindConfigMap, DefaultNamespace, "")); got != 3 || passed.Load() != 3 {
		t.Errorf("%d ConfigMaps exist and %d applies succeeded, want 3", got, passed.Load())
	}
}

func TestQuotaMissingLimitWarning(t *testing.T) {
	s := newStore()
	if _, err := s.Apply(t.Context(), admin, manifests(t, teamQuota), ApplyOptions{}); err != nil {
		t.Fatal(err)
	}
	web := `{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, spec: {containers: [{name: front, image: i}]}}}}`
	done, err := s.Apply(t.Context(), admin, manifests(t, web), ApplyOptions{})
	const want = `deployment/web: its Pods will not start: quota "team" in namespace default constrains limits.memory, but container front sets none: add resources.limits.memory`
	if err != nil || len(done.Results[0].Warnings) != 1 || done.Results[0].Warnings[0] != want {
		t.Errorf("apply: got %q, %v; want %q", done.Results[0].Warnings, err, want)
	}
	limited := strings.Replace(web, "image: i", "image: i, resources: {limits: {memory: 1Gi}}", 1)
	if done, err = s.Apply(t.Context(), admin, manifests(t, limited), ApplyOptions{}); err != nil || len(done.Results[0].Warnings) != 0 {
		t.Errorf("with a limit: Apply() = %q, %v; want no warnings", done.Results[0].Warnings, err)
	}
}

func TestQuotaCountsReplicationControllers(t *testing.T) {
	s := newStore()
	apply(t, s, `{apiVersion: v1, kind: ResourceQuota, metadata: {name: team}, spec: {hard: {replicationcontrollers: 0, resourcequotas: 1}}}`)
	rc := `{apiVersion: v1, kind: ReplicationController, metadata: {name: x}, spec: {template: {metadata: {labels: {app: web}}, spec: {containers: [{name: a, image: i}]}}}}`
	if _, err := s.Apply(t.Context(), admin, manifests(t, rc), ApplyOptions{}); err == nil || !strings.Contains(err.Error(), "limits count/replicationcontrollers to 0") {
		t.Errorf("got %v, want a quota error", err)
	}
}

func quotaManifest(hard string) string {
	return "{apiVersion: v1, kind: ResourceQuota, metadata: {name: team}, spec: {hard: {" + hard + "}}}"
}

func TestStoredObjectsValidOnOlderLeader(t *testing.T) {
	const daemons = `{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: logs}, spec: {selector: {matchLabels: {app: logs}},
  updateStrategy: {type: OnDelete, rollingUpdate: {maxUnavailable: 2}}, template: {metadata: {labels: {app: logs}}, spec: {containers: [{name: a, image: "i:1"}]}}}}`
	for name, tt := range map[string]struct{ text, want string }{
		"rollingUpdate with OnDelete": {daemons, `"updateStrategy":{"type":"OnDelete"}`},
		"replicationcontrollers":      {quotaManifest("replicationcontrollers: 2"), `"spec":{"hard":{"count/replicationcontrollers":"2"}}`},
		"huge pages":                  {quotaManifest("pods: 1, hugepages-2Mi: 1Gi, requests.hugepages-1Gi: 2Gi"), `"spec":{"hard":{"pods":"1"}}`},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStore()
			for _, action := range []string{manifest.Created, manifest.Unchanged} {
				done, err := s.Apply(t.Context(), admin, manifests(t, tt.text), ApplyOptions{})
				if err != nil {
					t.Fatal(err)
				}
				if got := done.Results[0].Action; got != action {
					t.Errorf("action = %s, want %s", got, action)
				}
				if got, err := json.Marshal(done.Objects[0]); err != nil || !strings.Contains(string(got), tt.want) {
					t.Errorf("stored %s, %v; want it to contain %s", got, err, tt.want)
				}
			}
		})
	}
}

func TestIgnoredQuotaEntryWarning(t *testing.T) {
	const want = `is ignored: no node has huge pages`
	if got := fmt.Sprint(manifest.Warnings(manifests(t, quotaManifest("pods: 1, hugepages-2Mi: 1Gi")))); !strings.Contains(got, want) {
		t.Errorf("warnings %q, want %q", got, want)
	}
	for hard, want := range map[string]string{
		"hugepages-2Mi: 1Gi": "has no effect: no node has",
		"replicationcontrollers: 1, count/replicationcontrollers: 2": "duplicates count/replicationcontrollers",
	} {
		if _, err := manifest.Parse("t.yaml", []byte(quotaManifest(hard)), DefaultNamespace); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: Parse() = %v, want %q", hard, err, want)
		}
	}
}

func podManifest(name, spec string) string {
	return "{apiVersion: v1, kind: Pod, metadata: {name: " + name + "}, spec: {containers: [{name: c, image: i}], " + spec + "}}"
}

func TestPodOverQuota(t *testing.T) {
	c := newKubeClient(t)
	c.create(quotaManifest("pods: 3"))
	var passed atomic.Int32
	var group sync.WaitGroup
	for i := range 20 {
		pod := decodeYAML(t, podManifest(fmt.Sprint("p", i), ""))
		group.Go(func() {
			_, err := c.try(pod, "")
			if refusal, ok := errors.AsType[*Error](err); err == nil {
				passed.Add(1)
			} else if !ok || refusal.Reason != Forbidden {
				t.Errorf("got %v, want Forbidden", err)
			}
		})
	}
	group.Wait()
	if passed.Load() != 3 {
		t.Errorf("%d Pods were created, want 3", passed.Load())
	}
	apply(t, c.Store, podManifest("waits", "")) // skein's own API keeps the Pod pending instead
	row, _ := c.state().Get(state.Key{Kind: object.KindResourceQuota, Namespace: DefaultNamespace, Name: "team"})
	q, err := object.Decode[corev1.ResourceQuota](c.WithUsage(row))
	if err != nil || q.Status.Used.Pods().Value() != 3 {
		t.Errorf("got %v, %v; want the 3 unscheduled Pods for which the quota has room", q.Status.Used.Pods(), err)
	}
}
