package compose

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestLikelyTypos(t *testing.T) {
	const envFile, raw = "env_file: app.env", "env_file: [{path: app.env, format: raw}]"
	for name, tt := range map[string]struct{ keys, file, text, want string }{
		"command":             {keys: "command: serve\u00a0--port 80", want: "compose.yaml:4: command contains a non-breaking space or a similar character (U+00A0)"},
		"health check":        {keys: "healthcheck: {test: \"curl\u202f-f localhost\"}", want: "compose.yaml:4: healthcheck contains a non-breaking space"},
		"other text":          {keys: "command: echo grüße"},
		"list":                {keys: "environment:\n    - A=1\n    - B=2\n    - A=3", want: "compose.yaml:7: the variable A is listed twice"},
		"same value":          {keys: "environment: [A=1, B=2, A=1, C=3]"},
		"override":            {keys: "environment: [A=1]", file: "compose.override.yaml", text: "services: {web: {environment: [A=2]}}"},
		"env file":            {keys: envFile, file: "app.env", text: "A=1\n# A=2\nexport A=3\n", want: "app.env:3: the variable A is listed twice"},
		".env":                {file: ".env", text: "A=1\r\nA=2\r\n", want: ".env:2: the variable A is listed twice"},
		"extended value":      {keys: envFile, file: "app.env", text: "A=1\nA=${A}:2\n"},
		"value of many lines": {keys: envFile, file: "app.env", text: "A=\"\nx=1\nx=2\n\"\n"},
		"CR":                  {keys: envFile, file: "app.env", text: "A=1\rB=2\r", want: "app.env:1: a carriage return (CR) does not end a line"},
		"CR in a raw file":    {keys: raw, file: "app.env", text: "A=1\rB=2\r", want: "app.env:1: a carriage return"},
		"CR in .env":          {file: ".env", text: "A=1\nB=2\rC=3", want: ".env:2: a carriage return"},
		"CRLF":                {keys: envFile, file: "app.env", text: "A=1\r\nB=2\r\n"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for file, text := range map[string]string{"compose.yaml": "services:\n  web:\n    image: web\n    " + tt.keys + "\n", tt.file: tt.text} {
				if file == "" {
					continue
				}
				if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			manifest, err := Convert(t.Context(), Options{Files: []string{filepath.Join(dir, "compose.yaml")}, Name: "shop"})
			if err != nil {
				t.Fatal(err)
			}
			if got := Refusals(manifest.Warnings).Error(); !strings.Contains(got, tt.want) || len(manifest.Warnings) != min(len(tt.want), 1) {
				t.Errorf("got warnings %q, want %q", got, tt.want)
			}
		})
	}
}
