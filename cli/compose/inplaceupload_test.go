package compose

import (
	"strings"
	"testing"

	"github.com/skein-dev/skein/internal/project/inplace"
)

func TestUploadedFileIsReadByEachConversion(t *testing.T) {
	const project = `services: {proxy: {image: proxy, volumes: ["./proxy.conf:/etc/proxy.conf:ro"]}}`
	stored := Stored{Placement: &inplace.Placement{
		Spec:   inplace.Spec{Node: "n1", Directory: "/srv/proxy", Paths: []inplace.Path{{Path: "/srv/proxy/proxy.conf", ReadOnly: true}}},
		Status: inplace.Status{Uploads: []inplace.Upload{{Path: "/srv/proxy/proxy.conf", Secret: "file-proxy-conf", File: true}}},
	}}

	m, err := convertPlaced(t, project, nil, stored, "proxy.conf")
	if err != nil {
		t.Fatal(err)
	}
	spec := m.Workload("proxy").podSpec()
	if source := spec.Volumes[0].Secret; source == nil || source.SecretName != "file-proxy-conf" || len(spec.NodeSelector) > 0 {
		t.Errorf("got the volume %+v on the nodes %v, want the Secret on any node", spec.Volumes[0], spec.NodeSelector)
	}
	if !m.HasFiles() || len(m.Warnings) > 0 {
		t.Errorf("the manifest has the Secret: %t, and the warnings %v", m.HasFiles(), m.Warnings)
	}

	for want, tt := range map[string]struct{ project, file string }{
		"does not exist":       {project, "other.conf"},
		"cannot write":         {strings.Replace(project, ":ro", "", 1), "proxy.conf"},
		"file and a directory": {project, "proxy.conf/inner"},
	} {
		if _, err := convertPlaced(t, tt.project, nil, stored, tt.file); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got the error %v, want one with %q", err, want)
		}
	}
}
