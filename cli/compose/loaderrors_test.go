package compose

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestAllLoadErrorsReportedWithLines(t *testing.T) {
	t.Chdir(writeProject(t, map[string]string{"compose.yaml": `services:
  web:
    image: web
    ports:
      - "80:80"
      - "8O80:8080"
    mem_limit: 64q
    comand: run
  db:
    image: db
    volumes: ["data:/d"]
    depends_on: [web]
`}))
	want := `refused: compose.yaml:6: invalid hostPort: 8O80
refused: compose.yaml:7: services.web.mem_limit: invalid suffix: 'q'
refused: compose.yaml:8: services.web has no attribute comand
  hint: did you mean command?
refused: compose.yaml:11: service "db" refers to undefined volume data
`
	if diff := cmp.Diff(want, refusalText(t, "compose.yaml")); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestMissingImageReportedWithLine(t *testing.T) {
	t.Chdir(writeProject(t, map[string]string{"compose.yaml": "services:\n  db: {image: db}\n  web:\n    command: run\n"}))
	want := "refused: compose.yaml:3: service \"web\" has neither an image nor a build context specified\n"
	if got := refusalText(t, "compose.yaml"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
