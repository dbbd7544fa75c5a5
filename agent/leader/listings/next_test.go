package listings

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/object/listing"
	"github.com/skein-dev/skein/internal/project/discovery"
)

func TestNext(t *testing.T) {
	containers := func(image, mode string) []discovery.Container {
		return []discovery.Container{{Service: "web", Image: image, NetworkMode: mode}}
	}
	v2 := discovery.FormatContainers(containers("v2", "web"))
	onHost := discovery.FormatContainers(containers("v2", discovery.ModeHost))
	running := &listing.Service{Name: "web", Containers: containers("v1", "web"), Address: "10.80.0.1", Replicas: 1, Health: listing.Healthy}

	for name, tt := range map[string]struct {
		project   project
		workload  *workload
		known     *listing.Service
		noAddress bool
		want      string // the image, the health and the address, or a part of the reason for an omission
	}{
		"new":                    {workload: &workload{record: v2, replicas: 1}, want: "v2 starting 10.80.0.2"},
		"new without an address": {workload: &workload{record: v2, replicas: 1}, noAddress: true},
		"new in a trial":         {project: project{onTrial: true}, workload: &workload{record: v2, replicas: 1, ready: true, proven: true}},
		"old Pod still serves":   {workload: &workload{record: v2, replicas: 1, ready: true}, known: running, want: "v1 healthy 10.80.0.2"},
		"unhealthy":              {workload: &workload{record: v2, replicas: 1, unhealthy: true}, known: running, want: "v1 unhealthy 10.80.0.2"},
		"unhealthy in a release": {project: project{releasing: true}, workload: &workload{record: v2, replicas: 1, unhealthy: true}, known: running, want: "v1 healthy 10.80.0.2"},
		"unhealthy in a trial":   {project: project{onTrial: true}, workload: &workload{record: v2, replicas: 1, unhealthy: true}, known: running, want: "v1 healthy 10.80.0.2"},
		"recreated by a release": {project: project{releasing: true}, known: running, noAddress: true, want: "v1 healthy 10.80.0.1"},
		"removed":                {known: running},
		"asleep":                 {workload: &workload{record: v2, replicas: 1, asleep: true}, want: "v2 healthy 10.80.0.2"},
		"on the host's network":  {workload: &workload{record: onHost, replicas: 1, ready: true, node: "192.0.2.1"}, noAddress: true, want: "v2 healthy 192.0.2.1"},
		"invalid record":         {workload: &workload{record: "{", replicas: 1}, want: "annotation compose.skein.dev/containers"},
		"too many replicas":      {workload: &workload{record: v2, replicas: maxContainers + 1}, want: "a project can list"},
		"too many bytes": {
			workload: &workload{record: discovery.FormatContainers(containers(strings.Repeat("x", maxBytes), "web")), replicas: 1}, want: "a project can list",
		},
	} {
		p := tt.project
		if tt.workload != nil {
			p.workloads = map[string]*workload{"web": tt.workload}
		}
		if !tt.noAddress {
			p.addresses = map[string]string{"web": "10.80.0.2"}
		}
		var previous []listing.Service
		if tt.known != nil {
			previous = append(previous, *tt.known)
		}

		got := ""
		services, omitted := p.next(previous)
		for _, s := range services {
			got += fmt.Sprintf("%.10s %s %s", s.Containers[0].Image, s.Health, s.Address)
		}
		for _, o := range omitted {
			got += o.why
		}
		if !strings.HasPrefix(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
