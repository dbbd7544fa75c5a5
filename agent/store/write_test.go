package store

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	jsonpatch "github.com/evanphx/json-patch/v5"
	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/agent/store/internal/addresses"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A kubeClient writes to a Store as the Kubernetes API does.
type kubeClient struct {
	*Store
	t   *testing.T
	now time.Time
}

func newKubeClient(t *testing.T) *kubeClient {
	t.Parallel()
	c := &kubeClient{t: t, now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)}
	uids := new(atomic.Int64)
	c.Store = New(Config{
		Log: fakeLog{state.New()}, Sealer: objecttest.Sealer{}, Now: func() time.Time { return c.now },
		UID: func() string { return "u" + strconv.FormatInt(uids.Add(1), 10) },
	})
	return c
}

func decodeYAML(t *testing.T, text string) object.Object {
	t.Helper()
	var head metav1.TypeMeta
	if err := yaml.Unmarshal([]byte(text), &head); err != nil {
		t.Fatal(err)
	}
	kind := object.KindsByName[head.Kind]
	obj := kind.New()
	if err := yaml.Unmarshal([]byte(text), obj); err != nil {
		t.Fatal(err)
	}
	if kind.Namespaced && obj.GetNamespace() == "" {
		obj.SetNamespace(DefaultNamespace)
	}
	return obj
}

// try writes obj based on its own resourceVersion.
func (c *kubeClient) try(obj object.Object, subresource string) (Result, error) {
	return c.Write(c.t.Context(), Writer{Name: "anna", Source: FromKubernetes, Conventions: KubernetesConventions, Can: Unrestricted}, WriteRequest{Object: obj, Subresource: subresource, Expect: object.Version(obj)})
}

func (c *kubeClient) write(obj object.Object, subresource string) Result {
	c.t.Helper()
	out, err := c.try(obj, subresource)
	if err != nil {
		c.t.Fatal(err)
	}
	return out
}

func (c *kubeClient) create(text string) object.Object {
	c.t.Helper()
	return c.write(decodeYAML(c.t, text), "").Object
}

// seed stores obj as a controller would, and returns it with its version.
func (c *kubeClient) seed(obj object.Object) object.Object {
	c.t.Helper()
	op, err := object.Put(obj, object.AnyVersion)
	if err != nil {
		c.t.Fatal(err)
	}
	index, err := c.cfg.Log.Commit(c.t.Context(), &logv1.Txn{Ops: []*logv1.Op{op}})
	if err != nil {
		c.t.Fatal(err)
	}
	obj.SetResourceVersion(strconv.FormatUint(index, 10))
	return obj
}

func (c *kubeClient) wantError(obj object.Object, subresource, want string) {
	c.t.Helper()
	before := c.state().Index()
	if _, err := c.try(obj, subresource); err == nil || !strings.Contains(err.Error(), want) || c.state().Index() != before {
		c.t.Errorf("got error %v, want %q and no change", err, want)
	}
}

func kubeDeployment(podSpec string) string {
	return `{kind: Deployment, apiVersion: apps/v1, metadata: {name: web}, spec: {replicas: 3, selector: {matchLabels: {app: web}},
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: web:1}], ` + podSpec + `}}}}`
}

func TestWriteStoresSameSpecAsApply(t *testing.T) {
	for _, text := range []string{
		objecttest.Deployment, objecttest.Job, objecttest.CronJob, objecttest.PlainService, objecttest.NetworkPolicy, objecttest.Ingress,
		objecttest.PersistentVolumeClaim, objecttest.HorizontalPodAutoscaler, objecttest.LimitRange, objecttest.Lease, objecttest.PodDisruptionBudget,
	} {
		obj := decodeYAML(t, text)
		t.Run(object.KindOf(obj).Name, func(t *testing.T) {
			c := newKubeClient(t)
			applied, err := c.Apply(t.Context(), admin, manifests(t, text), ApplyOptions{DryRun: true})
			if err != nil {
				t.Fatal(err)
			}
			created := c.write(obj, "")
			want, _ := object.SpecOf(applied.Objects[0])
			got, _ := object.SpecOf(created.Object)
			if diff := cmp.Diff(string(want), string(got)); diff != "" {
				t.Errorf("spec (-apply +write):\n%s", diff)
			}
			if again := c.write(created.Object, ""); again.Action != manifest.Unchanged || again.Version != created.Version || c.state().Index() != created.Version {
				t.Errorf("writing the result again: %s at version %d, want no change", again.Action, again.Version)
			}
		})
	}
}

func TestWriteSeparatesSpecAndStatus(t *testing.T) {
	c := newKubeClient(t)
	d := decodeYAML(t, kubeDeployment("")).(*appsv1.Deployment)
	d.UID = "chosen"
	d.Generation = 7
	d.Status.Replicas = 9
	for _, step := range []struct {
		name, subresource string
		change            func()
		want              string
	}{
		{"create", "", func() {}, "generation 1, spec 3, status 0"},
		{"status", SubresourceStatus, func() {
			d.Spec.Replicas = new(int32(5))
			d.Status.Replicas = 2
		}, "generation 1, spec 3, status 2"},
		{"label", "", func() {
			d.Labels = map[string]string{"a": "b"}
			d.Status.Replicas = 8
		}, "generation 1, spec 3, status 2"},
		{"spec", "", func() { d.Spec.Replicas = new(int32(4)) }, "generation 2, spec 4, status 2"},
	} {
		step.change()
		d = c.write(d, step.subresource).Object.(*appsv1.Deployment)
		got := fmt.Sprintf("generation %d, spec %d, status %d", d.Generation, *d.Spec.Replicas, d.Status.Replicas)
		if got != step.want || d.UID != "u1" || object.Version(d) != c.state().Index() {
			t.Errorf("%s: got %s, uid %s, version %s; want %s", step.name, got, d.UID, d.ResourceVersion, step.want)
		}
	}
}

func TestWritePreconditions(t *testing.T) {
	c := newKubeClient(t)
	if _, err := c.Write(t.Context(), admin, WriteRequest{Object: decodeYAML(t, settings), DryRun: true}); err != nil || c.state().Index() != 0 {
		t.Fatalf("dry run: error %v, index %d", err, c.state().Index())
	}
	cm := c.create(settings).(*corev1.ConfigMap)
	c.wantError(decodeYAML(t, settings), "", "already exists")
	cm.Data["a"] = "c"
	c.write(cm, "")
	if _, err := c.try(cm, ""); !errors.As(err, new(*state.ConflictError)) {
		t.Errorf("stale version: got %v, want a conflict", err)
	}
	cm.Name = "other"
	c.wantError(cm, "", "not found")
	if a, b := c.create("{kind: ConfigMap, metadata: {generateName: x-}}"), c.create("{kind: ConfigMap, metadata: {generateName: x-}}"); len(a.GetName()) != 7 || a.GetName() == b.GetName() {
		t.Errorf("generated the names %q and %q", a.GetName(), b.GetName())
	}
}

func TestWriteRejects(t *testing.T) {
	c := newKubeClient(t)
	for text, want := range map[string]string{
		kubeDeployment("hostnameOverride: node"):                                                 "spec.template.spec.hostnameOverride: not supported",
		kubeDeployment("volumes: [{name: root, hostPath: {path: /}}]"):                           "hostPath",
		"{kind: ConfigMap, metadata: {name: a, namespace: missing}}":                             `namespace "missing" not found`,
		"{kind: ConfigMap, metadata: {name: a, finalizers: [mine]}}":                             "fully qualified",
		"{kind: ConfigMap, metadata: {name: a, ownerReferences: [{apiVersion: v1, kind: Pod}]}}": "uid: is required",
		"{kind: Node, metadata: {name: n9}}":                                                     "nodes cannot be created",
		"{kind: Revision, metadata: {name: r}}":                                                  "only the cluster writes",
		"{kind: Lease, metadata: {name: l}, spec: {leaseDurationSeconds: 0}}":                    "less than 1",
		"{kind: Event, metadata: {name: e}, involvedObject: {namespace: shop}}":                  "must be the namespace of the Event",
		"{kind: Event, metadata: {name: e}, message: " + strings.Repeat("x", 33<<10) + "}":       "the limit is 32 KiB",
	} {
		c.wantError(decodeYAML(t, text), "", want)
	}
}

func TestWriteKeepsClusterFields(t *testing.T) {
	c := newKubeClient(t)
	d := c.create(kubeDeployment("priority: 2000000000, securityContext: {seLinuxOptions: {}}")).(*appsv1.Deployment)
	pod := c.create("{kind: Pod, metadata: {name: a}, spec: {priority: 2000000000, containers: [{name: c, image: i}]}}").(*corev1.Pod)
	if pod.Spec.Priority != nil {
		t.Errorf("the client chose priority %d", *pod.Spec.Priority)
	}
	scaled, _, err := c.Patch(t.Context(), admin, Options{}, object.KeyOf(d), "", &skeinv1.PatchRequest{MergePatch: []byte(`{"spec":{"replicas":1}}`)})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(d.Spec.Template, scaled.Object.(*appsv1.Deployment).Spec.Template); diff != "" {
		t.Errorf("scaling with skein's API changed the template:\n%s", diff)
	}

	node := c.seed(decodeYAML(t, `{kind: Node, metadata: {name: n1, uid: n1, annotations: {skein.dev/key: k}}, spec: {podCIDR: 10.64.0.0/24}}`)).(*corev1.Node)
	node.Annotations = nil
	node.Labels = map[string]string{"disk": "ssd"}
	node.Spec = corev1.NodeSpec{Unschedulable: true, Taints: []corev1.Taint{{Key: "team", Effect: corev1.TaintEffectNoSchedule}}}
	node = c.write(node, "").Object.(*corev1.Node)
	if s := node.Spec; !s.Unschedulable || len(s.Taints) != 1 || s.PodCIDR == "" || node.Labels["disk"] != "ssd" || node.Annotations[object.AnnotationKey] != "k" {
		t.Errorf("got Node %+v, want it cordoned, tainted and labeled, with its key and CIDR", node)
	}
}

func TestStatusWriteCannotRedirectTraffic(t *testing.T) {
	c := newKubeClient(t)
	pod := c.create("{kind: Pod, metadata: {name: p}, spec: {containers: [{name: c, image: i}]}}").(*corev1.Pod)
	pod.Status.PodIP = "10.64.0.9"
	c.wantError(pod, SubresourceStatus, "status.podIP: cannot be changed")
	service := c.create("{kind: Service, metadata: {name: s}, spec: {ports: [{port: 80}]}}").(*corev1.Service)
	service.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.1"}}
	c.wantError(service, SubresourceStatus, "status.loadBalancer: cannot be changed")
}

// The Pod has a label that users may not set, and a volume that its namespace does not allow.
func TestFinalizerOfInvalidObjectCanBeRemoved(t *testing.T) {
	c := newKubeClient(t)
	pod := c.seed(decodeYAML(t, `{kind: Pod, metadata: {name: p, uid: p, labels: {skein.dev/old: x}, finalizers: [a.io/a, a.io/b], deletionTimestamp: "2026-01-01T00:00:00Z"},
  spec: {containers: [{name: c, image: i}], volumes: [{name: v, hostPath: {path: /}}]}}`))
	pod.SetFinalizers([]string{"a.io/a", "a.io/c"})
	c.wantError(pod, "", "no finalizers can be added")
	pod.SetFinalizers([]string{"a.io/a"})
	if got := c.write(pod, "").Object; len(got.GetFinalizers()) != 1 || got.GetDeletionTimestamp() == nil {
		t.Errorf("got finalizers %v and deletionTimestamp %v", got.GetFinalizers(), got.GetDeletionTimestamp())
	}
}

func TestGenerateNameNeedsCreate(t *testing.T) {
	c := newKubeClient(t)
	const text = "{apiVersion: v1, kind: ConfigMap, metadata: {generateName: run-}}"
	if _, err := c.Apply(t.Context(), admin, manifests(t, text), ApplyOptions{}); err == nil || !strings.Contains(err.Error(), "generateName") {
		t.Errorf("apply: got %v, want an error about generateName", err)
	}
	if done, err := c.Store.create(t.Context(), admin, manifests(t, text)); err != nil || !strings.HasPrefix(done.Results[0].Key.Name, "run-") {
		t.Errorf("create: got %+v, %v", done, err)
	}
}

func TestKubernetesDefaultsAreMarked(t *testing.T) {
	c := newKubeClient(t)
	markers := func(obj object.Object) string {
		return obj.GetAnnotations()[object.AnnotationConfig] + "," + obj.GetAnnotations()[core.AnnotationAPIToken]
	}
	applied, err := c.Apply(t.Context(), admin, manifests(t, kubeDeployment("")), ApplyOptions{DryRun: true})
	if err != nil {
		t.Fatal(err)
	}
	d := c.create(kubeDeployment(""))
	got := []string{markers(applied.Objects[0]), markers(d)}
	delete(d.GetAnnotations(), object.AnnotationConfig)
	got = append(got, markers(c.write(d, "").Object))
	got = append(got, markers(c.create(strings.Replace(kubeDeployment(""), "name: web", "name: other, annotations: {skein.dev/config: rollout}", 1))))
	if diff := cmp.Diff([]string{",", "live,mount", ",mount", "rollout,mount"}, got); diff != "" {
		t.Errorf("markers after apply, create, removal and an explicit choice (-want +got):\n%s", diff)
	}
}

func TestWriteSetsAutoscaledReplicas(t *testing.T) {
	c := newKubeClient(t)
	d := c.create(kubeDeployment("")).(*appsv1.Deployment)
	a := c.create("{kind: HorizontalPodAutoscaler, metadata: {name: web}, spec: {maxReplicas: 9, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}}")
	set := func(subresource string, replicas int32, asleep bool) {
		t.Helper()
		d.Spec.Replicas = &replicas
		d = c.write(d, subresource).Object.(*appsv1.Deployment)
		if *d.Spec.Replicas != replicas || autoscaling.Asleep(d) != asleep {
			t.Errorf("got %d replicas, asleep: %t; want %d and %t", *d.Spec.Replicas, autoscaling.Asleep(d), replicas, asleep)
		}
	}
	set(SubresourceScale, 8, false)
	set("", 3, false)
	set("", 0, false)
	set("", 2, false)

	a.(*autoscalingv2.HorizontalPodAutoscaler).Spec.MinReplicas = new(int32(0))
	c.write(a, "")
	set("", 0, true)
	set("", 0, true)
	set("", 2, false)
	set(SubresourceScale, 0, false)
	set("", 0, false)
}

// kubectlApply computes and merges the patch of a client-side "kubectl apply" for a JSON file.
func (c *kubeClient) kubectlApply(file string) object.Object {
	c.t.Helper()
	must := func(body []byte, err error) []byte {
		c.t.Helper()
		if err != nil {
			c.t.Fatal(err)
		}
		return body
	}
	modified := must(jsonpatch.MergePatch([]byte(file), fmt.Appendf(nil, `{"metadata":{"annotations":{%q:%q}}}`, corev1.LastAppliedConfigAnnotation, file)))
	next := decodeYAML(c.t, string(modified))
	if row, exists := c.state().Get(object.KeyOf(next)); exists {
		live, err := object.DecodeAny(row)
		lookup, lookupErr := strategicpatch.NewPatchMetaFromStruct(next)
		must(nil, errors.Join(err, lookupErr))
		current := must(json.Marshal(live))
		patch := must(strategicpatch.CreateThreeWayMergePatch([]byte(live.GetAnnotations()[corev1.LastAppliedConfigAnnotation]), modified, current, lookup, true))
		next = decodeYAML(c.t, string(must(strategicpatch.StrategicMergePatch(current, patch, next))))
	}
	return c.write(next, "").Object
}

func TestPortsWithSameNumberSurviveKubectlApply(t *testing.T) {
	const (
		udp, tcp = `{"name":"udp","PORT":53,"protocol":"UDP"}`, `{"name":"tcp","PORT":53,"protocol":"TCP"}`
		web      = `{"name":"web","PORT":80}`
	)
	c := newKubeClient(t)
	for _, step := range []struct{ ports, want string }{
		{udp + "," + web, "53/UDP 80/TCP"},
		{udp + "," + tcp + "," + web, "53/UDP 53/TCP 80/TCP"},
		{udp + "," + tcp + "," + web, "53/UDP 53/TCP 80/TCP"},
		{udp + "," + tcp, "53/UDP 53/TCP"},
		{tcp + "," + web, "53/TCP 80/TCP"},
	} {
		service := c.kubectlApply(`{"kind":"Service","metadata":{"name":"dns"},"spec":{"ports":[` + strings.ReplaceAll(step.ports, "PORT", "port") + `]}}`)
		d := c.kubectlApply(`{"kind":"Deployment","metadata":{"name":"dns"},"spec":{"selector":{"matchLabels":{"a":"b"}},"template":{"metadata":{"labels":{"a":"b"}},
  "spec":{"containers":[{"name":"c","image":"i","ports":[` + strings.ReplaceAll(step.ports, "PORT", "containerPort") + `]}]}}}}`)
		var inService, inContainer []string
		for _, p := range service.(*corev1.Service).Spec.Ports {
			inService = append(inService, addresses.PortKey(p.Port, p.Protocol))
		}
		for _, p := range d.(*appsv1.Deployment).Spec.Template.Spec.Containers[0].Ports {
			inContainer = append(inContainer, addresses.PortKey(p.ContainerPort, p.Protocol))
		}
		if strings.Join(inService, " ") != step.want || strings.Join(inContainer, " ") != step.want {
			t.Errorf("got ports %s in the Service and %s in the container, want %s", inService, inContainer, step.want)
		}
	}
}

func TestKubectlCopyOfSecretIsEncrypted(t *testing.T) {
	c := newKubeClient(t)
	secret := decodeYAML(t, "{kind: Secret, metadata: {name: db}, stringData: {a: "+objecttest.SecretValue+"}}")
	secret.SetAnnotations(map[string]string{corev1.LastAppliedConfigAnnotation: objecttest.SecretValue})
	created := c.write(secret, "")
	row, _ := c.state().Get(created.Key)
	if bytes.Contains(row.Body, []byte(objecttest.SecretValue)) {
		t.Errorf("the row contains the value: %s", row.Body)
	}
	if opened, err := object.OpenSecret(row, c.cfg.Sealer); err != nil || opened.Annotations[corev1.LastAppliedConfigAnnotation] != objecttest.SecretValue {
		t.Errorf("OpenSecret = %v, %v; want the annotation in plaintext", opened, err)
	}
	if again := c.write(created.Object, ""); again.Action != manifest.Unchanged {
		t.Errorf("writing the result again: %s, want unchanged", again.Action)
	}
	created.Object.(*corev1.Secret).Data = nil
	if _, err := object.Put(created.Object, 0); err == nil {
		t.Error("Put accepted the annotation in plaintext")
	}
}

func TestWriteSizeLimits(t *testing.T) {
	c := newKubeClient(t)
	meta := metav1.ObjectMeta{Name: "big", Namespace: DefaultNamespace, Annotations: map[string]string{corev1.LastAppliedConfigAnnotation: strings.Repeat("x", 1400<<10)}}
	data := func(size int) map[string][]byte { return map[string][]byte{"release": make([]byte, size)} }
	c.wantError(&corev1.ConfigMap{ObjectMeta: meta, BinaryData: data(1<<20 + 1)}, "", `"release", has 1048577 bytes`)
	c.write(&corev1.ConfigMap{ObjectMeta: meta, BinaryData: data(1 << 20)}, "")
	var invalid *manifest.Error
	if _, err := c.try(&corev1.Secret{ObjectMeta: meta, Type: "helm.sh/release.v1", Data: data(1<<20 + 1)}, ""); !errors.As(err, &invalid) || !strings.Contains(invalid.Hint, ".helmignore") {
		t.Errorf("oversized release: got %v, want a hint about the chart's files", err)
	}
	c.write(&corev1.Secret{ObjectMeta: meta, Data: data(1 << 20)}, "")
	lease := func(size int) object.Object {
		return &coordinationv1.Lease{ObjectMeta: meta, Spec: coordinationv1.LeaseSpec{HolderIdentity: new(strings.Repeat("x", size))}}
	}
	c.wantError(lease(maxRow), "", "the limit is 1536 KiB")
	c.write(lease(200<<10), "")
}

func TestEventRateIsLimitedPerWriter(t *testing.T) {
	c := newKubeClient(t)
	accepted := func(writer string) int {
		for n := range 2 * eventBurst {
			event := &corev1.Event{ObjectMeta: metav1.ObjectMeta{GenerateName: "e-", Namespace: DefaultNamespace}}
			_, err := c.Write(t.Context(), Writer{Name: writer, Can: Unrestricted}, WriteRequest{Object: event, DryRun: true})
			if refused := (*Error)(nil); errors.As(err, &refused) && refused.Reason == TooManyRequests {
				return n
			} else if err != nil {
				t.Fatal(err)
			}
		}
		return -1
	}
	got := []int{accepted("a"), accepted("b")}
	c.now = c.now.Add(time.Second)
	if diff := cmp.Diff([]int{200, 200, 10}, append(got, accepted("a"))); diff != "" {
		t.Errorf("accepted Events (-want +got):\n%s", diff)
	}
}

func TestMissingServiceAccountIsReported(t *testing.T) {
	c := newKubeClient(t)
	c.create("{kind: ServiceAccount, metadata: {name: present}}")
	for events, account := range []string{"present", "missing"} {
		out := c.write(decodeYAML(t, strings.Replace(kubeDeployment("serviceAccountName: "+account), "name: web", "name: "+account, 1)), "")
		rows := c.state().List(object.KindEvent, DefaultNamespace, object.AboutIndex(string(out.Object.GetUID())))
		if len(rows) != events || len(out.Warnings) != events {
			t.Errorf("account %s: got %d Events and warnings %q, want %d of each", account, len(rows), out.Warnings, events)
		}
	}
}

func TestUnusedNamespaceAppearsOnFirstUse(t *testing.T) {
	c := newKubeClient(t)
	for name, use := range map[string]func(){
		"kube-system": func() { c.create("{kind: ConfigMap, metadata: {name: a, namespace: kube-system}}") },
		"kube-public": func() {
			done, err := c.Store.create(t.Context(), admin, manifests(t, "{apiVersion: v1, kind: Namespace, metadata: {name: kube-public}}"))
			if err != nil || done.Results[0].Action != manifest.Created {
				t.Errorf("create: got %+v, %v", done, err)
			}
		},
	} {
		ns := c.seed(decodeYAML(t, "{kind: Namespace, metadata: {name: "+name+", uid: first, annotations: {skein.dev/unused: 'true'}}}"))
		before, _ := c.state().Get(object.KeyOf(ns))
		use()
		if after, _ := c.state().Get(object.KeyOf(ns)); !IsUnusedNamespace(before) || IsUnusedNamespace(after) || after.UID != "first" {
			t.Errorf("%s: got %s, want the same namespace without the annotation", name, after.Body)
		}
		if !manifest.SkipRestore(ns) {
			t.Errorf("backups include the unused namespace %s", name)
		}
	}
}

func TestBackupsOmitLeases(t *testing.T) {
	if lease := newKubeClient(t).create(objecttest.Lease); !manifest.SkipRestore(lease) {
		t.Error("SkipRestore = false, want true")
	}
}
