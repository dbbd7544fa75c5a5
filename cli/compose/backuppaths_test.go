package compose

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/project/hostpaths"
)

func TestBackupChoicesChangeOnlyTheNamespace(t *testing.T) {
	convert := func(cache, media string) (*Manifest, error) {
		return convertPlaced(t, fmt.Sprintf(`
services:
  app:
    image: app
    volumes:
    - {type: bind, source: ./cache, target: /cache, %s}
    - {type: bind, source: /mnt/media, target: /media, %s}`, cache, media), &InPlace{Node: "n1", Directory: "/srv/shop"}, Stored{})
	}
	plain, err := convert("", "")
	if err != nil {
		t.Fatal(err)
	}
	chosen, err := convert("x-skein: {backup: false}", "x-skein: {backup: true}")
	if err != nil {
		t.Fatal(err)
	}

	annotations := nestedObject(chosen.Objects[0].Fields, "metadata", "annotations")
	if annotations[hostpaths.AnnotationExcluded] != "/srv/shop/cache" || annotations[hostpaths.AnnotationIncluded] != "/mnt/media" {
		t.Errorf("the namespace has the annotations %v, want one path in each list", annotations)
	}
	if diff := cmp.Diff(workloadFields(plain), workloadFields(chosen)); diff != "" {
		t.Errorf("the key changes the workloads:\n%s", diff)
	}
	if len(chosen.Warnings) != len(plain.Warnings) {
		t.Errorf("the key causes the warnings %v", chosen.Warnings)
	}

	if _, err := convert("x-skein: {backup: daily}", ""); err == nil || !strings.Contains(err.Error(), "must be true or false") {
		t.Errorf("an invalid value gives the error %v", err)
	}
}

func TestBackupCannotIncludeASystemPath(t *testing.T) {
	const text = `services: {app: {image: app, volumes: [{type: bind, source: /etc/app, target: /etc/app, x-skein: {backup: true}}]}}`
	_, err := convertPlaced(t, text, &InPlace{Node: "n1", Directory: "/srv/shop"}, Stored{})
	if err == nil || !strings.Contains(err.Error(), "backups cannot include /etc/app") {
		t.Errorf("got the error %v", err)
	}
}

func TestSourceFilesOfAProjectInPlaceAreRecorded(t *testing.T) {
	m, err := convertPlaced(t, `
services:
  app: {image: app, env_file: [{path: ./app.env, required: false}, {path: ../common.env, required: false}], secrets: [key]}
secrets:
  key: {file: ./keys/app.key}`, &InPlace{Node: "n1", Directory: "/srv/shop"}, Stored{}, "keys/app.key")
	if err != nil {
		t.Fatal(err)
	}

	got := nestedObject(m.Objects[0].Fields, "metadata", "annotations")[hostpaths.AnnotationSources]
	if want := "../common.env\napp.env\nkeys/app.key"; got != want {
		t.Errorf("got the source files %q, want %q", got, want)
	}
}

func TestPathsOfInactiveProfilesAreRecorded(t *testing.T) {
	m, err := convertPlaced(t, `
services:
  app: {image: app, volumes: [./data:/data]}
  admin: {image: app, profiles: [tools], volumes: [./admin:/data]}`, &InPlace{Node: "n1", Directory: "/srv/shop"}, Stored{})
	if err != nil {
		t.Fatal(err)
	}

	if got := nestedObject(m.Objects[0].Fields, "metadata", "annotations")[hostpaths.AnnotationProfilePaths]; got != "/srv/shop/admin" {
		t.Errorf("got the paths %q, want /srv/shop/admin", got)
	}
}
