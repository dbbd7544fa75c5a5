package preflight

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/project/live"
)

func TestFindSuccessor(t *testing.T) {
	t.Parallel()
	// A service is written as NAME:SOURCE:PATH, optionally followed by :ro.
	encode := func(kind, service string) (name, text string) {
		parts := strings.Split(service, ":")
		source := fmt.Sprintf(`"persistentVolumeClaim":{"claimName":%q}`, parts[1])
		if strings.HasPrefix(parts[1], "/") {
			source = fmt.Sprintf(`"hostPath":{"path":%q}`, parts[1])
		}
		return parts[0], fmt.Sprintf(`{"kind":%q,"metadata":{"name":%q},"spec":{"template":{"spec":{
			"volumes":[{"name":"v",%s}],
			"containers":[{"volumeMounts":[{"name":"v","mountPath":%q,"readOnly":%t}]}]}}}}`,
			kind, parts[0], source, parts[2], len(parts) > 3)
	}
	const claims = `[
		{"kind":"PersistentVolumeClaim","metadata":{"name":"data"},"spec":{"accessModes":["ReadWriteOnce"]}},
		{"kind":"PersistentVolumeClaim","metadata":{"name":"many","annotations":{"volume.skein.dev/shared":"true"}}},
		{"kind":"PersistentVolumeClaim","metadata":{"name":"nfs"},"spec":{"accessModes":["ReadWriteMany"]}}]`

	for _, tt := range []struct {
		name, orphan, next string
		kind               string // of next; empty for a Deployment
		stopped, applied   bool   // the orphan has no replicas; next exists already
		want               bool
	}{
		{name: "renamed", orphan: "db:data:/db", next: "pg:data:/db", want: true},
		{name: "another claim", orphan: "db:data:/db", next: "pg:other:/db"},
		{name: "another path", orphan: "db:data:/db", next: "backup:data:/source"},
		{name: "orphan only reads", orphan: "db:data:/db:ro", next: "pg:data:/db"},
		{name: "successor only reads", orphan: "db:data:/db", next: "pg:data:/db:ro"},
		{name: "many writers", orphan: "db:many:/db", next: "pg:many:/db"},
		{name: "NFS", orphan: "db:nfs:/db", next: "pg:nfs:/db", want: true},
		{name: "external volume", orphan: "db:external:/db", next: "pg:external:/db", want: true},
		{name: "host directory", orphan: "db:/srv/pgdata:/db", next: "pg:/srv/pgdata:/db", want: true},
		{name: "another host directory", orphan: "db:/srv/pgdata:/db", next: "pg:/srv/other:/db"},
		{name: "file of the system", orphan: "db:/etc/localtime:/etc/localtime", next: "pg:/etc/localtime:/etc/localtime"},
		{name: "stopped orphan", orphan: "db:data:/db", next: "pg:data:/db", stopped: true},
		{name: "both run already", orphan: "db:data:/db", next: "pg:data:/db", applied: true},
		{name: "one-shot service", orphan: "db:data:/db", next: "chown:data:/db", kind: "Job"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			var fields []map[string]any
			if err := json.Unmarshal([]byte(claims), &fields); err != nil {
				t.Fatal(err)
			}
			project := &compose.Manifest{}
			for _, claim := range fields {
				project.Objects = append(project.Objects, compose.Object{Fields: claim})
			}

			name, text := encode(cmp.Or(tt.kind, "Deployment"), tt.next)
			next := compose.Object{Service: name}
			if err := json.Unmarshal([]byte(text), &next.Fields); err != nil {
				t.Fatal(err)
			}
			project.Objects = append(project.Objects, next)

			var orphan live.Workload
			orphan.Name, orphan.Text = encode("Deployment", tt.orphan)
			if tt.stopped {
				orphan.Replicas = new(int32)
			}
			existing := []live.Workload{orphan}
			if tt.applied {
				existing = append(existing, live.Workload{Name: name, Text: text})
			}

			got, err := findSuccessor(project, existing, []string{orphan.Name})
			if err != nil || (got != nil) != tt.want {
				t.Fatalf("findSuccessor = %+v, %v; want a successor: %t", got, err, tt.want)
			}
			if got != nil && (got.service != name || got.orphan != orphan.Name) {
				t.Errorf("findSuccessor = %+v, want %s as the successor of %s", got, name, orphan.Name)
			}
		})
	}
}
