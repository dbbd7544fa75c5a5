package containerspec

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/runtime/image"
)

func TestPodEnvOverridesServiceLinks(t *testing.T) {
	s := &corev1.Service{}
	s.Name = "db"
	s.Spec.ClusterIP = "10.96.0.5"
	s.Spec.Ports = []corev1.ServicePort{{Port: 5432, Protocol: corev1.ProtocolTCP}}
	c := corev1.Container{Name: "c", Env: []corev1.EnvVar{{Name: "DB_SERVICE_PORT", Value: "1"}, {Name: "URL", Value: "pg://$(DB_SERVICE_HOST):$(DB_SERVICE_PORT)"}}}
	got, err := environment(podWith(c), &c, image.Config{Env: []string{"DB_PORT=5432"}}, NodeContext{Services: []*corev1.Service{s}})
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"URL": "pg://10.96.0.5:1", "DB_PORT": "tcp://10.96.0.5:5432", "DB_PORT_5432_TCP_ADDR": "10.96.0.5"} {
		if got.values[name] != want {
			t.Errorf("%s is %q, want %q", name, got.values[name], want)
		}
	}
}
