package compose

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestJobRunsAgainOnReplacedData(t *testing.T) {
	t.Parallel()
	const file = `
services:
  web: {image: app, volumes: [uploads:/uploads], depends_on: {migrate: {condition: service_completed_successfully}}}
  migrate: {image: app, volumes: [seeds:/seeds], depends_on: [pool]}
  pool: {image: pool, depends_on: [db]}
  db: {image: db, volumes: [data:/data]}
volumes: {uploads: {}, seeds: {}, data: {}}
`
	job := func(replaced map[string]int64) Object {
		var stored Stored
		for _, name := range []string{"uploads", "seeds", "data"} {
			stored.Claims = append(stored.Claims, StoredClaim{Name: name, Annotations: map[string]string{SourceAnnotation: "volume:" + name}, Replaced: replaced[name]})
		}
		m, err := convertStored(t, file, stored)
		if err != nil {
			t.Fatal(err)
		}
		return *m.Workload("migrate")
	}

	for name, tt := range map[string]struct {
		before, after map[string]int64
		again         bool
	}{
		"its own volume":            {nil, map[string]int64{"seeds": 1}, true},
		"an indirect dependency's":  {nil, map[string]int64{"data": 1}, true},
		"a second time":             {map[string]int64{"data": 1}, map[string]int64{"data": 2}, true},
		"the old volume came back":  {map[string]int64{"data": 1}, nil, true},
		"before the Job ran":        {map[string]int64{"data": 1}, map[string]int64{"data": 1}, false},
		"only a dependent's volume": {nil, map[string]int64{"uploads": 1}, false},
	} {
		before := job(tt.before)
		after := job(tt.after)
		if (before.Name() != after.Name()) != tt.again || before.SameData(after) == tt.again {
			t.Errorf("%s: the Jobs are %s and %s, SameData = %t; want another run: %t", name, before.Name(), after.Name(), before.SameData(after), tt.again)
		}
	}
}

func TestCheckoutsDifferOnlyInFileAnnotation(t *testing.T) {
	t.Parallel()
	convert := func() string {
		path := filepath.Join(writeProject(t, map[string]string{"app.conf": "a", "compose.yaml": `
name: shop
services:
  migrate: {image: app, restart: "no", volumes: ["./app.conf:/app.conf:ro"]}
  web: {image: app, volumes: ["./app.conf:/app.conf:ro", "./uploads:/uploads"]}
`}), "compose.yaml")
		m, err := Convert(t.Context(), Options{Files: []string{path}})
		if err != nil {
			t.Fatal(err)
		}
		documents, err := m.Documents()
		if err != nil {
			t.Fatal(err)
		}

		var text strings.Builder
		for _, d := range documents {
			text.Write(d.Text)
		}
		return strings.Replace(text.String(), FileAnnotation+": "+m.Source, "", 1)
	}

	laptop := convert()
	if diff := cmp.Diff(laptop, convert()); diff != "" {
		t.Errorf("(-laptop +runner):\n%s", diff)
	}
}
