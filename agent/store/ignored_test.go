package store

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// withIgnoredFields returns an object of each kind with Pods. Its template has every field that
// releases before 0.4.0 dropped.
func withIgnoredFields() map[string]string {
	const (
		claim    = `accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}, limits: {storage: 2Gi}}`
		spec     = `dnsPolicy: ClusterFirst, containers: [{name: c, image: "a:1"}], volumes: [{name: v, ephemeral: {volumeClaimTemplate: {spec: {` + claim + `}}}}]`
		meta     = `{namespace: shop, generateName: x-, uid: u, ownerReferences: [{apiVersion: v1, kind: Node, name: owner, uid: u}], labels: {a: b}}`
		template = `template: {metadata: ` + meta + `, spec: {priority: 5, preemptionPolicy: Never, ` + spec + `%s}}`
	)
	serving := "selector: {matchLabels: {a: b}}, " + fmt.Sprintf(template, "")
	job := fmt.Sprintf(template, ", restartPolicy: Never")
	out := map[string]string{
		object.KindPod: spec, object.KindDeployment: serving, object.KindDaemonSet: serving, object.KindReplicaSet: serving,
		object.KindStatefulSet:           serving + `, serviceName: a, volumeClaimTemplates: [{metadata: {name: d}, spec: {` + claim + `}}]`,
		object.KindReplicationController: fmt.Sprintf(template, ""),
		object.KindJob:                   job, object.KindCronJob: `schedule: "0 3 * * *", jobTemplate: {spec: {` + job + `}}`,
	}
	for kind, spec := range out {
		out[kind] = fmt.Sprintf("{apiVersion: %s, kind: %s, metadata: {name: a}, spec: {%s}}", object.KindsByName[kind].APIVersion, kind, spec)
	}
	return out
}

func storedObject(t *testing.T, s *Store, key state.Key) (obj object.Object, body string) {
	t.Helper()
	row, _ := s.state().Get(key)
	obj, err := object.DecodeAny(row)
	if err != nil {
		t.Fatal(err)
	}
	return obj, string(row.Body)
}

// An unchanged file adds the ignored fields that an earlier release has dropped. That must neither change
// the template's hash nor count as a change to an immutable field.
func TestIgnoredFieldsAcrossUpgrade(t *testing.T) {
	writers := map[string]func(c *kubeClient, text string) Result{
		"apply": func(c *kubeClient, text string) Result {
			done, err := c.Apply(c.t.Context(), admin, manifests(c.t, text), ApplyOptions{})
			if err != nil {
				c.t.Fatal(err)
			}
			return done.Results[0]
		},
		"Kubernetes API": func(c *kubeClient, text string) Result {
			obj := decodeYAML(c.t, text)
			if _, exists := c.state().Get(object.KeyOf(obj)); exists {
				old, _ := storedObject(c.t, c.Store, object.KeyOf(obj))
				obj.SetResourceVersion(old.GetResourceVersion())
				obj.SetAnnotations(old.GetAnnotations())
				obj.SetLabels(old.GetLabels()) // some kinds inherit them
			}
			return c.write(obj, "")
		},
	}
	for kind, text := range withIgnoredFields() {
		for name, write := range writers {
			t.Run(kind+"/"+name, func(t *testing.T) {
				c := newKubeClient(t)
				key := write(c, text).Key
				released, _ := storedObject(t, c.Store, key)
				object.CopyIgnored(released, nil)
				put(t, c.Store, released, object.Version(released))
				stored := func() (hash, body string) {
					obj, _ := storedObject(t, c.Store, key)
					template, _ := object.PodTemplateOf(obj)
					whole := &corev1.PodTemplateSpec{Spec: *manifest.TemplateSpec(obj)}
					if template.Path != "" {
						whole.ObjectMeta = *template.Meta
					}
					return object.TemplateHash(whole), whole.String()
				}
				hash, _ := stored()

				if r := write(c, text); r.Action != manifest.Configured {
					t.Errorf("after the upgrade: got %s, want the fields to be stored", r.Action)
				}
				after, body := stored()
				if after != hash {
					t.Errorf("the template's hash changed from %s to %s", hash, after)
				}
				if !strings.Contains(body, "2147483648") || kind != object.KindPod && !(strings.Contains(body, "shop") && strings.Contains(body, "Priority:*5")) {
					t.Errorf("the ignored fields are missing from %s", body)
				}
				if r := write(c, text); r.Action != manifest.Unchanged {
					t.Errorf("second write after the upgrade: got %s", r.Action)
				}
			})
		}
	}
}

func TestPatchWarnsAboutNewIgnoredFields(t *testing.T) {
	s := newStore()
	done, err := s.Apply(t.Context(), admin, manifests(t, strings.Replace(balancedWeb, "type: LoadBalancer", "ipFamilyPolicy: PreferDualStack", 1)), ApplyOptions{})
	if err != nil {
		t.Fatal(err)
	}
	got, _, err := s.Patch(t.Context(), admin, Options{}, done.Results[0].Key, "", &skeinv1.PatchRequest{MergePatch: []byte(`{"spec":{"trafficDistribution":"PreferClose"}}`)})
	if err != nil {
		t.Fatal(err)
	}
	if len(got.Warnings) != 1 || !strings.Contains(got.Warnings[0], "spec.trafficDistribution: is ignored") {
		t.Errorf("got warnings %q, want only one about trafficDistribution", got.Warnings)
	}
	if spec := got.Object.(*corev1.Service).Spec; spec.TrafficDistribution == nil || *spec.IPFamilyPolicy != corev1.IPFamilyPolicyPreferDualStack {
		t.Errorf("a field was dropped: %+v", spec)
	}
}
