package dashboard_test

import (
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/release"
)

func TestReleasesAreShownAsText(t *testing.T) {
	f := populated(t)
	web := f.statefulSet("default", "web")
	web.Labels = map[string]string{release.LabelProject: "default", release.LabelService: "web"}
	f.Put(web)
	f.Put(&release.History{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: release.ProjectHistory, UID: "history"},
		Releases: []release.Release{
			{Number: 1, At: time.Now(), Origin: release.Found, Outcome: release.Succeeded},
			{
				Number: 2, At: time.Now(), Origin: release.ByApply, Outcome: release.RolledBack, User: "user " + markup,
				Commit: release.Commit{Hash: "<script>", Subject: "subject " + markup, Dirty: true},
				Images: []release.Image{{Service: "web", Reference: "image " + markup}},
			},
		},
		Undo: &release.Undo{User: "undo " + markup, To: 1, Since: time.Now(), Phase: release.UndoRestoring},
	})

	_, page := f.user("view", "").get(webPage)

	wantNoText(t, page, markup, "<script>")
	_, section, _ := strings.Cut(page, `<section id="releases"`)
	wantText(t, section, "found running", "rolled back", "with uncommitted changes")
	for _, field := range []string{"user", "subject", "image", "undo"} {
		wantText(t, section, field+" &lt;img src=x")
	}
}
