package connect_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/api/apitest"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestPodsWithImagesAndPorts(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(`
{apiVersion: v1, kind: Pod, metadata: {name: web, labels: {app: web}}, spec: {containers: [{name: c, image: "nginx:1.28",
  ports: [{name: http, containerPort: 80}, {containerPort: 53, protocol: UDP, hostIP: 127.0.0.1, hostPort: 5353}, {containerPort: 9000}]}]}}
---
{apiVersion: v1, kind: Pod, metadata: {name: worker}, spec: {containers: [{name: a, image: "app@sha256:` + strings.Repeat("1", 64) + `"}, {name: b, image: "log:2"}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: public}, spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 8080, targetPort: http}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: internal}, spec: {selector: {app: web}, ports: [{port: 81, targetPort: 80}]}}
`)

	resp, err := w.Root.Get(t.Context(), &skeinv1.GetRequest{Kind: "pods", ImagesAndPorts: true})
	if err != nil {
		t.Fatal(err)
	}

	lastTwo := func(cells []string) []string { return cells[len(cells)-2:] }
	got := [][]string{lastTwo(resp.GetTable().GetColumns())}
	for _, row := range resp.GetTable().GetRows() {
		got = append(got, lastTwo(row.GetCells()))
	}
	want := [][]string{
		{"IMAGE", "PORTS"},
		{"nginx:1.28", "8080->80/tcp,127.0.0.1:5353->53/udp,9000/tcp"},
		{"app@111111111111,log:2", "<none>"},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("columns (-want +got):\n%s", diff)
	}
}
