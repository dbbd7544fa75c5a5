package store

import (
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const (
	scaledWeb  = "{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: %d, selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, spec: {containers: [%s]}}}}"
	autoscaler = "{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: %s}, spec: {maxReplicas: 9, scaleTargetRef: {apiVersion: apps/v1, kind: %s, name: %s}}}"
	main       = "{name: main, image: i, resources: {requests: {cpu: 100m}}}"
)

// A fixture wraps a Store with helpers that return warnings.
type fixture struct {
	*testing.T
	*Store
}

func newFixture(t *testing.T) fixture {
	n := 0
	s := newStore()
	s.configure(func(cfg *Config) { cfg.UID = func() string { n++; return fmt.Sprint("u", n) } })
	return fixture{t, s}
}

func (s fixture) apply(opt ApplyOptions, text string, args ...any) (warnings []string, done *Applied) {
	s.Helper()
	done, err := s.Apply(s.Context(), Writer{Name: "anna", Can: Unrestricted}, manifests(s.T, fmt.Sprintf(text, args...)), opt)
	if err != nil {
		s.Fatal(err)
	}
	for _, r := range done.Results {
		warnings = append(warnings, r.Warnings...)
	}
	return warnings, done
}

func (s fixture) scale(n int32) []string {
	s.Helper()
	done, err := s.Change(s.Context(), Writer{Name: "anna", Can: Unrestricted}, Options{}, Change{Key: webKey, Edit: func(live object.Object) (object.Object, error) {
		live.(*appsv1.Deployment).Spec.Replicas = &n
		return live, nil
	}})
	if err != nil {
		s.Fatal(err)
	}
	return done.Warnings
}

func (s fixture) replicas() int32 {
	row, _ := s.state().Get(state.Key{Kind: object.KindDeployment, Namespace: DefaultNamespace, Name: "web"})
	d, err := object.Decode[appsv1.Deployment](row)
	if err != nil {
		s.Fatal(err)
	}
	return *d.Spec.Replicas
}

func (s fixture) wantWarning(got []string, want string) {
	s.Helper()
	if text := strings.Join(got, "; "); want == "" && text != "" || !strings.Contains(text, want) {
		s.Errorf("got warning %q, want %q", text, want)
	}
}

func TestApplyKeepsAutoscaledReplicas(t *testing.T) {
	s := newFixture(t)
	s.apply(ApplyOptions{}, scaledWeb, 2, main)
	warnings, _ := s.apply(ApplyOptions{}, autoscaler, "web", "Deployment", "web")
	s.wantWarning(warnings, "")
	s.wantWarning(s.scale(1), "horizontalpodautoscaler/web will continue scaling from 1 replica, within its range of 1 to 9")
	s.wantWarning(s.scale(8), "horizontalpodautoscaler/web will continue scaling from 8 replicas, within its range of 1 to 9")

	_, diff := s.apply(ApplyOptions{Diff: true}, scaledWeb, 2, main)
	if r := diff.Results[0]; r.Diff != "" || len(r.Conflicts) > 0 {
		t.Errorf("unchanged manifest has a diff or conflicts: %s%v", r.Diff, r.Conflicts)
	}
	warnings, done := s.apply(ApplyOptions{}, scaledWeb, 2, strings.Replace(main, "image: i", "image: j", 1))
	s.wantWarning(warnings, "deployment/web keeps 8 replicas instead of 2, because "+
		"horizontalpodautoscaler/web controls the count")
	if s.replicas() != 8 || done.Results[0].Action != manifest.Configured {
		t.Errorf("got %d replicas, %s; want 8, configured", s.replicas(), done.Results[0].Action)
	}

	s.wantWarning(s.scale(0), "deployment/web is scaled to zero; horizontalpodautoscaler/web is inactive until you run "+
		"\"skein scale deployment/web --replicas 1\"")
	warnings, _ = s.apply(ApplyOptions{}, scaledWeb, 2, main)
	s.wantWarning(warnings, "stays at 0 replicas because it was scaled to zero")
	s.wantWarning(s.scale(3), "continue scaling from 3")

	hpa, _ := object.Lookup("hpa")
	row, err := s.Get(hpa, DefaultNamespace, "web", "web")
	if err != nil {
		t.Fatal(err)
	}
	if err := s.state().Apply(s.state().Index()+1, newTxn(object.Delete(row.Key, row.Version))); err != nil {
		t.Fatal(err)
	}
	s.apply(ApplyOptions{Force: true}, scaledWeb, 2, main)
	if s.replicas() != 2 {
		t.Errorf("%d replicas without an autoscaler, want the manifest's 2", s.replicas())
	}
}

func TestApplyKeepsAutoscaledReplicasAllKinds(t *testing.T) {
	const workload = "{%s, metadata: {name: web}, spec: {replicas: %d, %s, template: {metadata: {labels: {app: web}}, spec: {containers: [" + main + "]}}}}"
	for kind, parts := range map[string][2]string{
		"StatefulSet":           {"apiVersion: apps/v1", "serviceName: web, selector: {matchLabels: {app: web}}"},
		"ReplicaSet":            {"apiVersion: apps/v1", "selector: {matchLabels: {app: web}}"},
		"ReplicationController": {"apiVersion: v1", "selector: {app: web}"},
	} {
		t.Run(kind, func(t *testing.T) {
			s := newFixture(t)
			head := parts[0] + ", kind: " + kind
			s.apply(ApplyOptions{}, workload, head, 8, parts[1])
			s.apply(ApplyOptions{}, autoscaler, "web", kind, "web")
			warnings, _ := s.apply(ApplyOptions{}, workload, head, 2, parts[1])
			s.wantWarning(warnings, strings.ToLower(kind)+"/web keeps 8 replicas instead of 2")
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

func TestAutoscalerWarnings(t *testing.T) {
	s := newFixture(t)
	warnings, _ := s.apply(ApplyOptions{}, autoscaler, "web", "Deployment", "web")
	s.wantWarning(warnings, `deployment "web" does not exist yet`)

	warnings, _ = s.apply(ApplyOptions{}, scaledWeb, 2, main+", {name: proxy, image: i}")
	s.wantWarning(warnings, "horizontalpodautoscaler/web: container proxy has no cpu request and is not measured")
	s.wantWarning(warnings, "{type: ContainerResource, containerResource: {name: cpu, container: main, target: {type: Utilization, averageUtilization: 80}}}")
	warnings, _ = s.apply(ApplyOptions{}, scaledWeb, 2, "{name: main, image: i}")
	s.wantWarning(warnings, "container main has no cpu request, so 80% refers to one whole core")

	warnings, _ = s.apply(ApplyOptions{}, autoscaler, "web2", "Deployment", "web")
	s.wantWarning(warnings, "horizontalpodautoscaler/web2: horizontalpodautoscaler/web also scales deployment/web; "+
		"web2 is inactive until you delete one of them")
	s.scale(0)
	warnings, _ = s.apply(ApplyOptions{}, strings.Replace(autoscaler, "9", "8", 1), "web", "Deployment", "web")
	s.wantWarning(warnings, "deployment/web has 0 replicas, which disables autoscaling")
}

func TestScaleOutsideAutoscalerRange(t *testing.T) {
	s := newFixture(t)
	s.apply(ApplyOptions{}, scaledWeb, 4, main)
	s.apply(ApplyOptions{}, strings.Replace(autoscaler, "maxReplicas: 9", "minReplicas: 3, maxReplicas: 6", 1), "web", "Deployment", "web")
	s.wantWarning(s.scale(8), `horizontalpodautoscaler/web will scale down from 8 replicas to its maxReplicas of 6; change the limit with "skein edit hpa/web"`)
	s.wantWarning(s.scale(6), "continue scaling from 6 replicas, within its range of 3 to 6")
	s.wantWarning(s.scale(3), "continue scaling from 3 replicas, within its range of 3 to 6")
	s.wantWarning(s.scale(1), "horizontalpodautoscaler/web will scale up from 1 replica to its minReplicas of 3")
	s.wantWarning(s.scale(0), "deployment/web is scaled to zero")
}

func TestAutoscalerMissingServiceWarning(t *testing.T) {
	const (
		metric  = "metrics: [{type: Object, object: {describedObject: {apiVersion: v1, kind: Service, name: front}, metric: {name: open_connections}, target: {type: Value, value: 5}}}]"
		service = "{apiVersion: v1, kind: Service, metadata: {name: front}, spec: {selector: {app: web}, ports: [{port: 80}]}}"
		missing = `horizontalpodautoscaler/web: service "front" does not exist yet; until it does, open_connections is unknown`
	)
	upTo := func(n int) string {
		return fmt.Sprintf(strings.Replace(autoscaler, "9", "%d, "+metric, 1), "web", n, "Deployment", "web")
	}
	s := newFixture(t)
	warnings, _ := s.apply(ApplyOptions{}, "%s", upTo(2))
	s.wantWarning(warnings, `deployment "web" does not exist yet`)
	s.wantWarning(warnings, missing)
	s.apply(ApplyOptions{}, scaledWeb, 2, main)
	warnings, _ = s.apply(ApplyOptions{}, "%s", upTo(3))
	s.wantWarning(warnings, missing)
	warnings, _ = s.apply(ApplyOptions{}, "%s\n---\n%s", upTo(4), service)
	s.wantWarning(warnings, "")
	warnings, _ = s.apply(ApplyOptions{}, "%s", upTo(5))
	s.wantWarning(warnings, "")
}

func newTxn(ops ...*logv1.Op) *logv1.Txn { return &logv1.Txn{Ops: ops} }
