package compose

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const limitsService = "services:\n  web:\n    image: web\n"

// ladder returns services that each depend on the two before them. The number of paths through
// them grows exponentially.
func ladder(services int) string {
	var text strings.Builder
	text.WriteString("  s0: {image: app}\n  s1: {image: app, depends_on: [s0]}\n")
	for i := 2; i < services; i++ {
		fmt.Fprintf(&text, "  s%d: {image: app, depends_on: [s%d, s%d]}\n", i, i-1, i-2)
	}
	return text.String()
}

// doubling returns an env file whose lines each double the one before.
func doubling(lines int) string {
	var text strings.Builder
	text.WriteString("V0=0123456789\n")
	for i := 1; i < lines; i++ {
		fmt.Fprintf(&text, "V%d=${V%d}${V%[2]d}\n", i, i-1)
	}
	return text.String()
}

// multiplyingAliases returns YAML whose lines each repeat the one before ten times.
func multiplyingAliases(lines int) string {
	var text strings.Builder
	text.WriteString("x-0: &a0 [a, b]\n")
	for i := 1; i < lines; i++ {
		fmt.Fprintf(&text, "x-%d: &a%[1]d [%s]\n", i, strings.Repeat(fmt.Sprintf("*a%d, ", i-1), 10))
	}
	return text.String()
}

type limitCase struct {
	files map[string]string
	want  string
}

func casesOverLimit() map[string]limitCase {
	type files = map[string]string
	const withEnvFile = limitsService + "    env_file: web.env\n"
	largeEnv := strings.Repeat("A=0123456789\n", maxEnvFileBytes/10)
	nested := "x-deep: " + strings.Repeat("[", 9000) + strings.Repeat("]", 9000) + "\n"
	nestedDefaults := strings.Repeat("${A:-", 9000) + strings.Repeat("}", 9000)
	largeValue := "BIG=" + strings.Repeat("x", maxEnvFileBytes-10) + "\n"

	var sharing strings.Builder
	for i := range 20 {
		fmt.Fprintf(&sharing, "  s%d: {image: app, env_file: web.env}\n", i)
	}

	return map[string]limitCase{
		"large .env":       {files{"compose.yaml": limitsService, ".env": largeEnv}, ".env: the file is larger than 1 MiB"},
		"large env_file":   {files{"compose.yaml": withEnvFile, "web.env": largeEnv}, "web.env: the file is larger than 1 MiB"},
		"large label_file": {files{"compose.yaml": limitsService + "    label_file: labels\n", "labels": largeEnv}, "labels: the file is larger than 1 MiB"},
		"large include": {
			files{"compose.yaml": "include: [db.yaml]\n", "db.yaml": limitsService + strings.Repeat("#\n", maxSourceBytes/2)},
			"db.yaml: the file is larger than 4 MiB",
		},
		"doubling .env":     {files{"compose.yaml": limitsService, ".env": doubling(40)}, ".env: " + errExpansion.Error()},
		"doubling env_file": {files{"compose.yaml": withEnvFile, "web.env": doubling(40)}, "web.env: " + errExpansion.Error()},
		"doubling .env of an include": {
			files{"compose.yaml": "include: [db/compose.yaml]\n", "db/compose.yaml": limitsService, "db/.env": doubling(40)},
			"db/.env: " + errExpansion.Error(),
		},
		"repeated variable": {
			files{"compose.yaml": limitsService + "    command: " + strings.Repeat("$BIG", 400) + "\n", ".env": largeValue},
			errExpansion.Error(),
		},
		"shared env_file": {files{"compose.yaml": limitsService + sharing.String(), "web.env": largeValue}, "web.env: " + errExpansion.Error()},
		"nested lists":    {files{"compose.yaml": limitsService + nested}, "compose.yaml:4: the value is nested more than 64 levels deep"},
		"nested lists in an extended file": {
			files{"compose.yaml": "services: {a: {extends: {file: base.yaml, service: web}}}\n", "base.yaml": limitsService + nested},
			"base.yaml:4: the value is nested more than 64 levels deep",
		},
		"nested defaults":         {files{"compose.yaml": limitsService + "    user: " + nestedDefaults + "\n"}, "compose.yaml:4: " + tooManyReferences},
		"nested defaults in .env": {files{"compose.yaml": limitsService, ".env": "A=a\nB=" + nestedDefaults + "\n"}, ".env:2: " + tooManyReferences},
		"multiplying aliases":     {files{"compose.yaml": multiplyingAliases(12) + limitsService}, tooManyValues},
		"alias of itself":         {files{"compose.yaml": "x-a: &a [*a]\n" + limitsService}, "compose.yaml:1: the value is nested"},
		"long list":               {files{"compose.yaml": limitsService + "x-a: [" + strings.Repeat("a,", 2_000_000) + "]\n"}, tooManyValues},
		"long list in Latin-1":    {files{"compose.yaml": limitsService + "x-a: [" + strings.Repeat("a,", 2_000_000) + "\xfc]\n"}, tooManyValues},
	}
}

func TestInputOverLimitIsRefused(t *testing.T) {
	for name, tc := range casesOverLimit() {
		t.Run(name, func(t *testing.T) {
			dir := writeProject(t, tc.files)
			got := convertToText(t, Options{Files: []string{filepath.Join(dir, "compose.yaml")}})
			if !strings.HasPrefix(got, "refused: ") || !strings.Contains(got, tc.want) {
				t.Errorf("got:\n%.500s\nwant a refusal with %q", got, tc.want)
			}
		})
	}
}

func BenchmarkRefusal(b *testing.B) {
	for name, tc := range casesOverLimit() {
		b.Run(name, func(b *testing.B) {
			dir := writeProject(b, tc.files)
			b.ReportAllocs()
			for b.Loop() {
				if _, err := Convert(b.Context(), Options{Files: []string{filepath.Join(dir, "compose.yaml")}}); err == nil {
					b.Fatal("the project was accepted")
				}
			}
		})
	}
}

func TestEndlessEnvFileIsRefused(t *testing.T) {
	if _, err := os.Stat("/dev/zero"); err != nil {
		t.Skip(err)
	}
	dir := writeProject(t, map[string]string{"compose.yaml": limitsService + "    env_file: /dev/zero\n"})
	got := convertToText(t, Options{Files: []string{filepath.Join(dir, "compose.yaml")}})
	if want := "the file is larger than 1 MiB"; !strings.Contains(got, want) {
		t.Errorf("got:\n%s\nwant %q", got, want)
	}
}

// A search along every path would not end.
func TestSharedDependencies(t *testing.T) {
	for name, tc := range map[string]struct{ more, want string }{
		"valid":             {"", "name: s99\n"},
		"cycle":             {"  x: {image: app, depends_on: [s99, z]}\n  z: {image: app, links: [x]}\n", "dependency cycle detected: x -> z -> x"},
		"undefined service": {"  x: {image: app, depends_on: [s99, y]}\n", `depends on undefined service "y"`},
		"invalid attribute": {"  x: {image: app, depends_on: [s99], mem_limit: 64q}\n", "refused: compose.yaml:102: "},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := writeProject(t, map[string]string{"compose.yaml": "services:\n" + ladder(100) + tc.more})
			got := convertToText(t, Options{Files: []string{filepath.Join(dir, "compose.yaml")}})
			got = strings.ReplaceAll(got, dir+string(filepath.Separator), "")
			if !strings.Contains(got, tc.want) {
				t.Errorf("got:\n%.500s\nwant %q", got, tc.want)
			}
		})
	}
}
