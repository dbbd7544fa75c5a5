package store

import (
	"fmt"
	"testing"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	sleepyAutoscaler = "{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: web}, " +
		"spec: {minReplicas: 0, maxReplicas: 1, scaleTargetRef: {kind: Deployment, name: web}}}"
	sleepyService = "{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {selector: {app: web}, %s}}"
)

func (s fixture) web() *appsv1.Deployment {
	row, _ := s.state().Get(state.Key{Kind: object.KindDeployment, Namespace: DefaultNamespace, Name: "web"})
	d, err := object.Decode[appsv1.Deployment](row)
	if err != nil {
		s.Fatal(err)
	}
	return d
}

func TestChangeWhileAsleep(t *testing.T) {
	patch := func(req *skeinv1.PatchRequest) func(fixture) {
		return func(s fixture) {
			if _, _, err := s.Patch(s.Context(), Writer{Name: "anna", Can: Unrestricted}, Options{}, webKey, "", req); err != nil {
				s.Fatal(err)
			}
		}
	}
	merge := func(text string) func(fixture) { return patch(&skeinv1.PatchRequest{MergePatch: []byte(text)}) }
	apply := func(container string) func(fixture) {
		return func(s fixture) {
			warnings, _ := s.apply(ApplyOptions{}, scaledWeb, 3, container)
			s.wantWarning(warnings, "")
		}
	}
	for name, tt := range map[string]struct {
		change func(fixture)
		want   string
	}{
		"scale to zero": {merge(`{"spec":{"replicas":0}}`), "0 false"},
		"JSON patch":    {patch(&skeinv1.PatchRequest{JsonPatch: []byte(`[{"op":"replace","path":"/spec/replicas","value":0}]`)}), "0 false"},
		"scale up":      {merge(`{"spec":{"replicas":2}}`), "2 false"},
		"label":         {merge(`{"metadata":{"labels":{"team":"a"}}}`), "0 true"},
		"restart":       {merge(`{"spec":{"template":{"metadata":{"annotations":{"a":"b"}}}}}`), "1 false"},
		"same manifest": {apply(main), "0 true"},
		"new image":     {apply("{name: main, image: j}"), "1 false"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newFixture(t)
			s.apply(ApplyOptions{}, scaledWeb+"\n---\n"+sleepyService+"\n---\n"+sleepyAutoscaler, 3, main, "web", "ports: [{port: 80}]")
			d := s.web()
			d.Spec.Replicas = new(int32(0))
			d.Annotations[autoscaling.AnnotationAsleep] = "2026-01-01T00:00:00Z"
			putObject(t, s.Store, d)
			tt.change(s)
			if got := fmt.Sprint(s.replicas(), s.web().Annotations[autoscaling.AnnotationAsleep] != ""); got != tt.want {
				t.Errorf("replicas and mark: got %s, want %s", got, tt.want)
			}
		})
	}
}

func TestSleepWarnings(t *testing.T) {
	s := newFixture(t)
	s.apply(ApplyOptions{}, scaledWeb, 1, main)
	for _, tt := range []struct{ name, service, want string }{
		{"peers", "clusterIP: None, ports: [{port: 80}]", "no request could wake it"},
		{"dns", "ports: [{port: 53, protocol: UDP}]", "no request could wake it"},
		{"web", "ports: [{port: 80}]", "UDP packets to service/dns do not wake"},
		{"web", "ports: [{port: 80}]", "service/peers is headless"},
	} {
		s.apply(ApplyOptions{}, sleepyService, tt.name, tt.service)
		warnings, _ := s.apply(ApplyOptions{}, sleepyAutoscaler)
		s.wantWarning(warnings, tt.want)
	}
}
