package backup

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestFoldWarnings(t *testing.T) {
	t.Parallel()
	const job = "job shop/migrate had not finished at the time of the backup and will run again"
	warnings := []string{job}
	var objects []*skeinv1.Applied
	for _, project := range []string{"blog", "git", "shop", "wiki"} {
		warnings = append(warnings, "the hostPath volume /srv/"+project+" of deployment "+project+"/web is not in the backup")
		objects = append(objects, &skeinv1.Applied{Object: &skeinv1.ObjectRef{Kind: "deployment", Namespace: project, Name: "web"}})
	}

	want := []string{job, "the hostPath volume /srv/blog of deployment blog/web is not in the backup; and 3 more like this: git/web, shop/web, wiki/web"}
	if diff := cmp.Diff(want, foldWarnings(warnings, objects)); diff != "" {
		t.Error(diff)
	}
}
