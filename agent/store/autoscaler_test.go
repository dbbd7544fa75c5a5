package store

import (
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/manifest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const (
	scaledWeb  = "{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: %d, selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, spec: {containers: [%s]}}}}"
	autoscaler = "{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: %s}, spec: {maxReplicas: 9, scaleTargetRef: {apiVersion: apps/v1, kind: %s, name: %s}}}"
	main       = "{name: main, image: i, resources: {requests: {cpu: 100m}}}"
)

// A shop applies manifests and tells what it was warned of.
type shop struct {
	*testing.T
	*Store
}

func newShop(t *testing.T) shop {
	n := 0
	s := newStore()
	s.cfg.UID = func() string { n++; return fmt.Sprint("u", n) }
	return shop{t, s}
}

func (s shop) apply(opt ApplyOptions, text string, args ...any) (warnings []string, done *Applied) {
	s.Helper()
	done, err := s.Apply(s.Context(), Writer{Name: "anna"}, manifests(s.T, fmt.Sprintf(text, args...)), opt)
	if err != nil {
		s.Fatal(err)
	}
	for _, r := range done.Results {
		warnings = append(warnings, r.Warnings...)
	}
	return warnings, done
}

func (s shop) scale(n int32) []string {
	s.Helper()
	kind, _ := object.Lookup("deploy")
	done, _, err := s.Update(s.Context(), Writer{Name: "anna"}, kind, DefaultNamespace, "web", UpdateOptions{}, func(row *state.Row) (*manifest.Patched, error) {
		d, err := object.Decode[appsv1.Deployment](row)
		if err != nil {
			return nil, err
		}
		d.Spec.Replicas = &n
		return &manifest.Patched{Object: d, Action: manifest.Configured}, nil
	})
	if err != nil {
		s.Fatal(err)
	}
	return done.Warnings
}

func (s shop) replicas() int32 {
	row, _ := s.state().Get(state.Key{Kind: object.KindDeployment, Namespace: DefaultNamespace, Name: "web"})
	d, err := object.Decode[appsv1.Deployment](row)
	if err != nil {
		s.Fatal(err)
	}
	return *d.Spec.Replicas
}

func (s shop) wantTold(got []string, want string) {
	s.Helper()
	if text := strings.Join(got, "; "); want == "" && text != "" || !strings.Contains(text, want) {
		s.Errorf("told %q, want %q", text, want)
	}
}

func TestAManifestLeavesReplicasToTheAutoscaler(t *testing.T) {
	s := newShop(t)
	s.apply(ApplyOptions{}, scaledWeb, 2, main)
	told, _ := s.apply(ApplyOptions{}, autoscaler, "web", "Deployment", "web")
	s.wantTold(told, "")
	s.wantTold(s.scale(1), "horizontalpodautoscaler/web goes on from one replica, between 1 and 9")
	s.wantTold(s.scale(8), "horizontalpodautoscaler/web goes on from 8 replicas, between 1 and 9")

	_, diff := s.apply(ApplyOptions{Diff: true}, scaledWeb, 2, main)
	if r := diff.Results[0]; r.Diff != "" || len(r.Conflicts) > 0 {
		t.Errorf("the same manifest differs: %s%v", r.Diff, r.Conflicts)
	}
	told, done := s.apply(ApplyOptions{}, scaledWeb, 2, strings.Replace(main, "image: i", "image: j", 1))
	s.wantTold(told, "deployment/web keeps 8 replicas, and not the manifest's 2: horizontalpodautoscaler/web sets them")
	if s.replicas() != 8 || done.Results[0].Action != manifest.Configured {
		t.Errorf("%d replicas, %s; want 8 and another image", s.replicas(), done.Results[0].Action)
	}

	s.wantTold(s.scale(0), "deployment/web is off, and horizontalpodautoscaler/web rests until \"skein scale deployment/web --replicas 1\"")
	told, _ = s.apply(ApplyOptions{}, scaledWeb, 2, main)
	s.wantTold(told, "keeps 0 replicas: it was turned off")
	s.wantTold(s.scale(3), "goes on from 3")

	hpa, _ := object.Lookup("hpa")
	row, err := s.Get(hpa, DefaultNamespace, "web", "web")
	if err != nil {
		t.Fatal(err)
	}
	if err := s.state().Apply(s.state().Index()+1, txnOf(object.Delete(row.Key, row.Version))); err != nil {
		t.Fatal(err)
	}
	s.apply(ApplyOptions{Force: true}, scaledWeb, 2, main)
	if s.replicas() != 2 {
		t.Errorf("%d replicas without an autoscaler, want the manifest's 2", s.replicas())
	}
}

func TestAManifestOfAnyKindLeavesReplicasToTheAutoscaler(t *testing.T) {
	const workload = "{%s, metadata: {name: web}, spec: {replicas: %d, %s, template: {metadata: {labels: {app: web}}, spec: {containers: [" + main + "]}}}}"
	for kind, parts := range map[string][2]string{
		"StatefulSet":           {"apiVersion: apps/v1", "serviceName: web, selector: {matchLabels: {app: web}}"},
		"ReplicaSet":            {"apiVersion: apps/v1", "selector: {matchLabels: {app: web}}"},
		"ReplicationController": {"apiVersion: v1", "selector: {app: web}"},
	} {
		t.Run(kind, func(t *testing.T) {
			s, head := newShop(t), parts[0]+", kind: "+kind
			s.apply(ApplyOptions{}, workload, head, 8, parts[1])
			s.apply(ApplyOptions{}, autoscaler, "web", kind, "web")
			told, _ := s.apply(ApplyOptions{}, workload, head, 2, parts[1])
			s.wantTold(told, strings.ToLower(kind)+"/web keeps 8 replicas, and not the manifest's 2")
			row, _ := s.state().Get(state.Key{Kind: kind, Namespace: DefaultNamespace, Name: "web"})
			obj, err := object.DecodeAny(row)
			if err != nil {
				t.Fatal(err)
			}
			if got := **object.KindOf(obj).Scale(obj); got != 8 {
				t.Errorf("%d replicas, want 8", got)
			}
		})
	}
}

func TestWhatAnAutoscalerCannotDoIsToldWhenItIsApplied(t *testing.T) {
	s := newShop(t)
	told, _ := s.apply(ApplyOptions{}, autoscaler, "web", "Deployment", "web")
	s.wantTold(told, `there is no deployment "web" yet`)

	told, _ = s.apply(ApplyOptions{}, scaledWeb, 2, main+", {name: proxy, image: i}")
	s.wantTold(told, "horizontalpodautoscaler/web: container proxy requests no cpu and is left out")
	s.wantTold(told, "{type: ContainerResource, containerResource: {name: cpu, container: main, target: {type: Utilization, averageUtilization: 80}}}")
	told, _ = s.apply(ApplyOptions{}, scaledWeb, 2, "{name: main, image: i}")
	s.wantTold(told, "container main requests no cpu, so that 80% is a share of one whole core")

	told, _ = s.apply(ApplyOptions{}, autoscaler, "web2", "Deployment", "web")
	s.wantTold(told, "horizontalpodautoscaler/web2: horizontalpodautoscaler/web scales deployment/web, too: delete one of them; until then web2 does nothing")
	s.scale(0)
	told, _ = s.apply(ApplyOptions{}, strings.Replace(autoscaler, "9", "8", 1), "web", "Deployment", "web")
	s.wantTold(told, "deployment/web has 0 replicas, which means off")
}

func TestScalingBeyondTheRangeOfAnAutoscalerSaysWhatFollows(t *testing.T) {
	s := newShop(t)
	s.apply(ApplyOptions{}, scaledWeb, 4, main)
	s.apply(ApplyOptions{}, strings.Replace(autoscaler, "maxReplicas: 9", "minReplicas: 3, maxReplicas: 6", 1), "web", "Deployment", "web")
	s.wantTold(s.scale(8), `horizontalpodautoscaler/web will cut 8 replicas to 6, its maxReplicas; "skein edit hpa/web" changes that`)
	s.wantTold(s.scale(6), "goes on from 6 replicas, between 3 and 6")
	s.wantTold(s.scale(3), "goes on from 3 replicas, between 3 and 6")
	s.wantTold(s.scale(1), "horizontalpodautoscaler/web will raise one replica to 3, its minReplicas")
	s.wantTold(s.scale(0), "deployment/web is off")
}

func TestAMetricOfAMissingServiceIsToldWhenItIsApplied(t *testing.T) {
	const (
		metric  = "metrics: [{type: Object, object: {describedObject: {apiVersion: v1, kind: Service, name: front}, metric: {name: open_connections}, target: {type: Value, value: 5}}}]"
		service = "{apiVersion: v1, kind: Service, metadata: {name: front}, spec: {selector: {app: web}, ports: [{port: 80}]}}"
		missing = `horizontalpodautoscaler/web: there is no service "front" yet: until there is, open_connections is unknown`
	)
	upTo := func(n int) string {
		return fmt.Sprintf(strings.Replace(autoscaler, "9", "%d, "+metric, 1), "web", n, "Deployment", "web")
	}
	s := newShop(t)
	told, _ := s.apply(ApplyOptions{}, "%s", upTo(2))
	s.wantTold(told, `there is no deployment "web" yet`)
	s.wantTold(told, missing)
	s.apply(ApplyOptions{}, scaledWeb, 2, main)
	told, _ = s.apply(ApplyOptions{}, "%s", upTo(3))
	s.wantTold(told, missing)
	told, _ = s.apply(ApplyOptions{}, "%s\n---\n%s", upTo(4), service)
	s.wantTold(told, "")
	told, _ = s.apply(ApplyOptions{}, "%s", upTo(5))
	s.wantTold(told, "")
}

func txnOf(ops ...*logv1.Op) *logv1.Txn { return &logv1.Txn{Ops: ops} }
