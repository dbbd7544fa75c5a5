package compose

import (
	"strings"
	"testing"
)

func TestSwarmTemplates(t *testing.T) {
	const slot, node, service = "{name: 'db-{{.Task.Slot}}'}", "{name: 'db-{{.Node.Hostname}}'}", "{name: '{{.Service.Name}}'}"
	const mount, three, global = "volumes: ['data:/data']", ", deploy: {replicas: 3}", ", deploy: {mode: global}"
	const shared, later = "refused: stdin:2: %s is a Swarm template, which is not expanded, so all replicas of db would share", "warning: stdin:2: %s is a Swarm template, which is not expanded; any replicas"
	with := func(format, template string) string { return strings.Replace(format, "%s", template, 1) }
	for name, tt := range map[string]struct{ db, other, volume, want string }{
		"replicas":             {db: mount + three, volume: slot, want: with(shared, "{{.Task.Slot}}")},
		"one replica":          {db: mount, volume: slot, want: with(later, "{{.Task.Slot}}")},
		"global":               {db: mount + global, volume: node, want: with(shared, "{{.Node.Hostname}}")},
		"replicas of one name": {db: mount + three, volume: service, want: with(later, "{{.Service.Name}}")},
		"two services":         {db: mount, other: mount, volume: service, want: "db would share the data at /data with another service"},
		"host path":            {db: "volumes: ['/srv/{{ .Task.Slot }}:/data']" + three, want: with(shared, "{{ .Task.Slot }}")},
		"host path per node":   {db: "volumes: ['/srv/{{.Node.ID}}:/data']" + global, want: with(later, "{{.Node.ID}}")},
		"nfs":                  {db: mount + three, volume: "{driver_opts: {type: nfs, o: addr=nas, device: ':/{{.Task.Slot}}'}}", want: with(shared, "{{.Task.Slot}}")},
		"hostname":             {db: "hostname: 'db{{.Task.Slot}}'", want: "warning: stdin:2: {{.Task.Slot}} in hostname is a Swarm template"},
		"variable":             {db: "environment: {ID: '{{.Task.Slot}}'}" + three, want: "warning: stdin:2: {{.Task.Slot}} in the variable ID is a Swarm template"},
		"another template":     {db: "environment: {FORMAT: '{{.Name}} {{.Build.Task.ID}}'}" + three},
	} {
		t.Run(name, func(t *testing.T) {
			text := "services:\n  db: {image: db, " + tt.db + "}\n  other: {image: db, " + tt.other + "}\nvolumes:\n  data: " + tt.volume + "\n"
			got := convertToText(t, Options{Files: []string{Stdin}, Texts: map[string][]byte{Stdin: []byte(text)}, Name: "shop"})
			if !strings.Contains(got, tt.want) || tt.want == "" && strings.Contains(got, "Swarm") {
				t.Errorf("got\n%s\nwant %q", got, tt.want)
			}
		})
	}
}
