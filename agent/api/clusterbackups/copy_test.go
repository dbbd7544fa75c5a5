package clusterbackups_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const production = `
apiVersion: v1
kind: Namespace
metadata:
  name: shop
  labels: {trusted: "true"}
  annotations: {skein.dev/host-path: allow, skein.dev/privileged: allow, skein.dev/backup: "@daily", skein.dev/backup-to: "s3://b", com.docker.compose.project.config_files: compose.yaml}
---
{apiVersion: skein.dev/v1, kind: AddressPool, metadata: {name: lan}, spec: {addresses: [192.0.2.10-192.0.2.20]}}
---
{apiVersion: v1, kind: Service, metadata: {name: db, namespace: shop, annotations: {compose.skein.dev/names: "shop_default/db,proxy/db"}},
  spec: {type: LoadBalancer, loadBalancerIP: 192.0.2.10, selector: {app: db}, ports: [{port: 5432, nodePort: 30432}]}}
---
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web, namespace: shop}, spec: {rules: [{host: shop.example.com}]}}
---
{apiVersion: v1, kind: Secret, metadata: {name: url, namespace: shop}, stringData: {url: "postgres://db.shop:5432/shop", site: "https://my.shop/"}}
---
{apiVersion: v1, kind: Secret, metadata: {name: release, namespace: shop}, type: helm.sh/release.v1}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: peers, namespace: shop}, data: {peers: "db-0.db.shop.svc.cluster.local db.shop.example.com"}}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: reader, namespace: shop}, rules: [{apiGroups: [""], resources: [pods], verbs: [get]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: mixed, namespace: shop}, roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: reader},
  subjects: [{kind: ServiceAccount, name: default, namespace: shop}, {kind: ServiceAccount, name: outsider, namespace: default}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: admin, namespace: shop}, roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: admin},
  subjects: [{kind: ServiceAccount, name: default, namespace: shop}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: root}, roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: admin},
  subjects: [{kind: ServiceAccount, name: default, namespace: shop}]}
---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: nas}, spec: {storageClassName: nas, capacity: {storage: 1Gi}, accessModes: [ReadWriteMany], nfs: {server: nas, path: /x}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: named, namespace: shop}, spec: {storageClassName: nas, volumeName: nas, accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: matching, namespace: shop}, spec: {storageClassName: nas, accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: on-nas, namespace: shop}, spec: {containers: [{name: c, image: "db:1"}], volumes: [{name: v, persistentVolumeClaim: {claimName: named}}]}}
---
{apiVersion: v1, kind: Pod, metadata: {name: on-host, namespace: shop}, spec: {containers: [{name: c, image: "db:1", volumeMounts: [{name: v, mountPath: /v}]}], volumes: [{name: v, hostPath: {path: /srv}}]}}
---
{apiVersion: v1, kind: Pod, metadata: {name: privileged, namespace: shop}, spec: {containers: [{name: c, image: "db:1", securityContext: {privileged: true}}]}}
---
{apiVersion: v1, kind: Pod, metadata: {name: host-network, namespace: shop}, spec: {hostNetwork: true, containers: [{name: c, image: "db:1"}]}}
---
{apiVersion: v1, kind: Pod, metadata: {name: web, namespace: shop, annotations: {compose.skein.dev/networks: shop_default}, labels: {app.kubernetes.io/part-of: shop, network.compose.skein.dev/proxy-1234: "true"}},
  spec: {containers: [{name: c, image: "db:1", ports: [{containerPort: 80, hostPort: 8080}], env: [{name: DB, value: db.shop.svc}]}]}}
---
{apiVersion: batch/v1, kind: CronJob, metadata: {name: invoices, namespace: shop}, spec: {schedule: "@daily", jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: "db:1"}]}}}}}}
`

// versionsOutside returns the version of every row that is not part of the namespace staging.
func (w *world) versionsOutside() map[state.Key]uint64 {
	out := map[state.Key]uint64{}
	for _, row := range w.Consensus.Store().List(state.AllKinds, "", "") {
		if row.Key.Namespace != "staging" && row.Key.Name != "staging" {
			out[row.Key] = row.Version
		}
	}
	return out
}

func TestCopyTakesNothingFromTheOriginal(t *testing.T) {
	w := startShop(t)
	w.MustApply(production)
	w.MustApply(databaseDefinition)
	w.Put(database("main", 1))
	b := w.mustExport("")
	before := w.versionsOutside()
	run := func(phase skeinv1.RestorePhase) *skeinv1.RestoreClusterResponse {
		return w.mustRestore(b, &request{Phase: phase, Namespace: "shop", Into: "staging", Replace: true})
	}
	out := run(plan)
	if g := out.GetGroups(); out.GetInto() != "staging" || len(g) != 2 || g[0].GetNamespace() != "staging" || len(out.GetStoppedPods()) > 0 {
		t.Fatalf("plan = %v, want two groups in staging and no stopped Pods", out)
	}
	run(prepare)
	b.groups = nil // stands for the restore of the data
	run(workloads)
	if diff := cmp.Diff(before, w.versionsOutside()); diff != "" {
		t.Errorf("rows outside the copy (-before +after):\n%s", diff)
	}

	notes := strings.Join(out.GetNotes(), "\n")
	copied := map[string]string{}
	for _, row := range w.Consensus.Store().List(state.AllKinds, "", "") {
		if _, outside := before[row.Key]; outside {
			continue
		}
		row, err := w.Backend.Store.Unsealed(row)
		if err != nil {
			t.Fatal(err)
		}
		obj, _ := object.DecodeAny(row)
		obj.SetManagedFields(nil)
		delete(obj.GetAnnotations(), object.AnnotationApplied)
		text, _ := json.Marshal(obj)
		copied[strings.ToLower(row.Key.Kind)+"/"+row.Key.Name] = string(text)
	}
	for _, name := range []string{
		"ingress/web", "secret/release", "rolebinding/admin", "clusterrolebinding/root", "addresspool/lan", "persistentvolume/nas",
		"persistentvolumeclaim/named", "persistentvolumeclaim/matching", "pod/on-nas", "pod/on-host", "pod/privileged", "pod/host-network", "/main",
	} {
		if copied[name] != "" || !strings.Contains(notes, name+": ") {
			t.Errorf("%s is in the copy, or not in the notes:\n%s", name, notes)
		}
	}
	secret := func(text string) string { encoded, _ := json.Marshal([]byte(text)); return string(encoded) }
	for name, c := range map[string]struct{ has, lacks []string }{
		"namespace/staging": {[]string{`"skein.dev/backup":"never"`}, []string{"allow", "trusted"}},
		"service/db":        {[]string{`"type":"ClusterIP"`, "staging_default/db,staging_proxy/db"}, []string{"nodePort", "192.0.2.10"}},
		"secret/url":        {[]string{secret("postgres://db.staging:5432/shop"), secret("https://my.shop/")}, nil},
		"configmap/peers":   {[]string{"db-0.db.staging.svc.cluster.local db.shop.example.com"}, nil},
		"rolebinding/mixed": {[]string{`"name":"default","namespace":"staging"`}, []string{"outsider", "shop"}},
		"pod/web":           {[]string{"db.staging.svc", "staging_default", `part-of":"staging"`}, []string{"hostPort", "proxy-1234"}},
		"cronjob/invoices":  {[]string{`"suspend":true`}, nil},
		"deployment/db":     {[]string{"claimName"}, []string{"priorityClassName"}},
	} {
		for _, text := range c.has {
			if !strings.Contains(copied[name], text) {
				t.Errorf("%s lacks %s: %s", name, text, copied[name])
			}
		}
		for _, text := range c.lacks {
			if strings.Contains(copied[name], text) {
				t.Errorf("%s has %s: %s", name, text, copied[name])
			}
		}
	}
	if original := w.claim("data").Spec.VolumeName; strings.Contains(copied["persistentvolumeclaim/data"], `"`+original+`"`) {
		t.Errorf("the copy's claim names the original's volume %s", original)
	}
}

func TestCopyIsIsolated(t *testing.T) {
	w := startShop(t)
	b := w.mustExport("")
	w.MustApply(`{apiVersion: v1, kind: Namespace, metadata: {name: prepared}}
---
{apiVersion: v1, kind: Secret, metadata: {name: own, namespace: prepared}}`)

	for _, into := range []string{"new", "prepared"} {
		for _, allowEgress := range []bool{false, true, false} {
			w.mustRestore(b, &request{Phase: prepare, Namespace: "shop", Into: into, AllowEgress: allowEgress})

			record, _, err := object.ProjectCopyOf(w.Consensus.Store(), into)
			if err != nil || record == nil || record.Source != "shop" || record.AllowEgress != allowEgress || record.Expiry != nil {
				t.Fatalf("namespace %s has the record %+v (%v), want a lasting copy of shop with AllowEgress = %v", into, record, err, allowEgress)
			}
			if _, limited := w.Consensus.Store().Get(object.EgressLimitKey(into)); !limited {
				t.Errorf("namespace %s has no egress limit", into)
			}
		}
	}
}

func TestCopyIntoAnotherProjectNeedsAllowEgress(t *testing.T) {
	w := startShop(t)
	b := w.mustExport("")
	w.MustApply(`{apiVersion: v1, kind: Namespace, metadata: {name: blog}}
---
{apiVersion: v1, kind: Service, metadata: {name: site, namespace: blog}, spec: {ports: [{port: 80}]}}`)

	if _, err := w.restore(b, &request{Phase: plan, Namespace: "shop", Into: "blog"}); !strings.Contains(fmt.Sprint(err), "cannot be isolated") {
		t.Errorf("got %v, want a refusal", err)
	}

	w.mustRestore(b, &request{Phase: prepare, Namespace: "shop", Into: "blog", AllowEgress: true})
	if _, limited := w.Consensus.Store().Get(object.EgressLimitKey("blog")); limited {
		t.Error("the restore has limited the egress of the other project")
	}
}

func TestCopyPassesAdmission(t *testing.T) {
	w := startShop(t)
	b := w.mustExport("")
	w.MustApply(`{apiVersion: v1, kind: Namespace, metadata: {name: staging}}
---
{apiVersion: v1, kind: LimitRange, metadata: {name: small, namespace: staging}, spec: {limits: [{type: PersistentVolumeClaim, max: {storage: 1Mi}}]}}`)
	if _, err := w.restore(b, &request{Phase: plan, Namespace: "shop", Into: "staging"}); !strings.Contains(fmt.Sprint(err), "1Mi") {
		t.Errorf("got %v, want a violation of the LimitRange", err)
	}
	w.MustApply(`{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration, metadata: {name: guard}, webhooks: [{name: guard.example.com,
  sideEffects: None, admissionReviewVersions: [v1], clientConfig: {service: {namespace: default, name: missing}},
  rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [secrets]}]}]}`)
	if _, err := w.restore(b, &request{Phase: plan, Namespace: "shop", Into: "other"}); !strings.Contains(fmt.Sprint(err), "guard.example.com") {
		t.Errorf("got %v, want a failure of the webhook", err)
	}
}

func TestCopyGetsTheImagesOfItsOriginal(t *testing.T) {
	w := startShop(t)
	own := object.ImageOf(w.Consensus.Store(), "db:1").Spec
	own.Reference = object.NamespaceImage("shop", "db:1")
	w.Put(&object.Image{ObjectMeta: metav1.ObjectMeta{Name: object.ImageName(own.Reference), UID: "own"}, Spec: own})
	w.mustRestore(w.mustExport(""), &request{Phase: prepare, Namespace: "shop", Into: "staging"})
	if img := object.ImageOf(w.Consensus.Store(), object.NamespaceImage("staging", "db:1")); img == nil || img.Spec.Digest != own.Digest {
		t.Errorf("the copy's image is %v, want the digest %s", img, own.Digest)
	}
}

func TestInvalidCopiesAreRejected(t *testing.T) {
	w := startShop(t)
	b := w.mustExport("")
	for _, c := range [][2]string{{"", "staging"}, {"shop", "shop"}, {"shop", "Not Valid"}, {"shop", "skein-system"}, {"missing", "staging"}} {
		if _, err := w.restore(b, &request{Phase: plan, Namespace: c[0], Into: c[1], Replace: true}); err == nil {
			t.Errorf("a copy of %q into %q is accepted", c[0], c[1])
		}
	}
}

func TestCopyDoesNotReportItsSecretsAsMissing(t *testing.T) {
	w := startShop(t)
	w.MustApply(`{apiVersion: v1, kind: Pod, metadata: {name: web, namespace: shop},
  spec: {containers: [{name: c, image: "db:1", env: [{name: P, valueFrom: {secretKeyRef: {name: login, key: password}}}]}]}}`)

	out := w.mustRestore(w.mustExport("shop"), &request{Phase: plan, Namespace: "shop", Into: "staging"})
	if got := strings.Join(out.GetWarnings(), "\n"); strings.Contains(got, "create secret") {
		t.Errorf("got the warnings %q", got)
	}
}
