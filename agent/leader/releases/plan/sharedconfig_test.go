package plan

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/depgraph"
)

func settings(text string) object.Object {
	return &corev1.Secret{ObjectMeta: meta("settings", ""), Data: map[string][]byte{"file": []byte(text)}}
}

func withSettings(name, image string, claims ...string) object.Object {
	d := deployment(name, image, claims...).(*appsv1.Deployment)
	source := corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "settings"}}
	d.Spec.Template.Spec.Volumes = append(d.Spec.Template.Spec.Volumes, corev1.Volume{Name: "settings", VolumeSource: source})
	return d
}

func TestUndoChangesSharersOfAFileTogether(t *testing.T) {
	t.Parallel()
	for name, earlierWeb := range map[string]object.Object{
		"web mounts the file in both releases": withSettings("web", "app:1"),
		"web mounts the file only now":         deployment("web", "app:1"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := begin(t, Input{
				Undo:         true,
				Live:         Objects{settings("2"), deployment("db", "db:2"), withSettings("web", "app:2")},
				Desired:      Objects{settings("1"), deployment("db", "db:1"), earlierWeb, withSettings("mailer", "app:1")},
				Dependencies: depgraph.Graph{"web": needs("db", depgraph.Healthy)},
			})
			p.wantActions("write db")

			p.ready("db")
			p.wantActions("write mailer", "write web")
		})
	}
}

func TestSharersOfAFileDoNotWaitForEachOther(t *testing.T) {
	t.Parallel()
	p := begin(t, Input{
		Undo:         true,
		Live:         Objects{settings("2"), withSettings("db", "db:2"), deployment("api", "app:2"), withSettings("web", "app:2")},
		Desired:      Objects{settings("1"), withSettings("db", "db:1"), deployment("api", "app:1"), withSettings("web", "app:1")},
		Dependencies: depgraph.Graph{"api": needs("db", depgraph.Healthy), "web": needs("api", depgraph.Healthy)},
	})
	p.wantActions("write db", "write web")

	p.ready("db")
	p.wantActions("write api")
}

func TestSharerWaitsForLocalFilesOfAnother(t *testing.T) {
	t.Parallel()
	p := begin(t, Input{
		Undo:    true,
		Live:    Objects{settings("2"), withSettings("web", "app:2", "themes")},
		Desired: Objects{settings("1"), withSettings("web", "app:1", "themes"), withSettings("mailer", "app:1")},
		Files:   []release.File{{Claim: "themes", Path: "./themes", State: release.FilePending}},
	})
	p.wantActions("./themes written", "write web", "write mailer")
}
