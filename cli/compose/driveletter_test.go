package compose

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestOneLetterVolumeIsNotTakenForADrive(t *testing.T) {
	for mount, refused := range map[string]bool{
		`"d:/data"`:    true,
		`"d:/data:ro"`: true,
		`"db:/data"`:   false,
		`"/data"`:      false,
		"{type: volume, source: d, target: /data}": false,
	} {
		dir := writeProject(t, map[string]string{"compose.yaml": "services: {db: {image: db, volumes: [" + mount + "]}}\nvolumes: {d: {}, db: {}}\n"})
		text := convertToText(t, Options{Files: []string{filepath.Join(dir, "compose.yaml")}, Root: "testdata/machine"})

		explained := strings.Contains(text, "Windows drive") && strings.Contains(text, "{type: volume, source: d, target: /data}")
		if strings.HasPrefix(text, "refused") != refused || explained != refused {
			t.Errorf("%s: got\n%s", mount, text)
		}
	}
}
