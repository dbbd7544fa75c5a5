package compose

import (
	"encoding/binary"
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"
	"unicode/utf8"
)

func toUTF16(text string) string {
	var out []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
		out = binary.LittleEndian.AppendUint16(out, unit)
	}
	return string(out)
}

func TestFileEncodingsAndSyntaxErrors(t *testing.T) {
	t.Parallel()
	const (
		web       = "services:\n  web:\n    image: web\n"
		plain     = web + "    environment: {A: grün}\n"
		withEnv   = web + "    env_file: web.env\n"
		wantValue = "value: grün\n"
	)
	type files = map[string]string
	for name, tc := range map[string]struct {
		compose string
		others  files
		want    string
	}{
		"UTF-16":                     {toUTF16(plain), nil, wantValue},
		"BOM and CRLF":               {"\ufeff" + strings.ReplaceAll(plain, "\n", "\r\n"), nil, wantValue},
		"UTF-16 without a mark":      {toUTF16(plain)[2:], nil, "refused: compose.yaml:1: " + hasNUL},
		"fence":                      {"```yaml\r\n" + plain + "```\r\n", nil, "refused: compose.yaml:1: the line is a Markdown code fence"},
		"closing fence only":         {plain + "```", nil, "refused: compose.yaml:5: the line is a Markdown code fence"},
		"Markdown":                   {"Save this:\n\n```yaml\n" + plain + "```\n", nil, "refused: compose.yaml:3: the line is a Markdown code fence"},
		"fence in a value":           {web + "    environment:\n      A: grün\n      B: |\n        ```\n", nil, wantValue},
		"Latin-1 comment":            {"# gr\xfcn\n" + plain, nil, wantValue},
		"Latin-1 value":              {web + "    command: |\n      echo\n      gr\xfcn\n", nil, "refused: compose.yaml:6: " + notUTF8},
		"tab":                        {web + "\tuser: a\n", nil, "hint: indent with spaces"},
		"non-breaking spaces":        {"services:\n\u00a0\u00a0web:\n    image: web\n", nil, "refused: compose.yaml:2: the line is indented with non-breaking spaces"},
		"non-breaking after a key":   {"services:\n  web:\n    image:\u00a0web\n", nil, "refused: compose.yaml:3: " + oddSpaceText},
		"non-breaking after a dash":  {web + "    ports:\n      -\u00a080:80\n", nil, "refused: compose.yaml:5: " + oddSpaceText},
		"non-breaking in a value":    {web + "    ports:\n      - 80:80\u00a0\n", nil, "; " + oddSpaceText},
		"non-breaking in a name":     {web + "    environment:\n      A: a\n      \u00a0B: b\n", nil, `refused: compose.yaml:6: the name "\u00a0B" has`},
		"non-breaking after a mount": {web + "    volumes:\n      - /db\u00a0\n", nil, `refused: compose.yaml:5: the mount's target "/db\u00a0" ends with`},
		"indentation":                {plain + "    ports:\n      - 80:80\n   user: a\n    tty: true\n", nil, "refused: compose.yaml:7: invalid YAML: did not find expected key"},
		"open quote":                 {web + "    user: \"a\n    tty: true\n", nil, "refused: compose.yaml:4: invalid YAML"},
		"unknown anchor":             {web + "    <<: *base\n    tty: true\n", nil, "refused: compose.yaml:4: invalid YAML: unknown anchor"},
		"duplicate key":              {plain + "    image: db\n", nil, `refused: compose.yaml:5: invalid YAML: mapping key "image" already defined at line 3`},
		"unknown top key":            {web + "volume: {}\n", nil, "refused: compose.yaml:4: a Compose file has no attribute volume\n  hint: did you mean volumes?\n"},
		"unknown nested key":         {web + "    healthcheck:\n      intervall: 1s\n", nil, "compose.yaml:5: services.web.healthcheck has no attribute intervall\n  hint: did you mean interval?\n"},
		"error in override":          {plain, files{"compose.override.yaml": "services:\n  web: [\n"}, "refused: compose.override.yaml:2: invalid YAML"},
		"error in include":           {"include: [db.yaml]\n" + web, files{"db.yaml": "services:\n  db: a: b\n"}, "refused: db.yaml:2: invalid YAML"},
		"key in include":             {"include: [{path: db.yaml}]\n", files{"db.yaml": web + "    uts: host\n"}, "refused: db.yaml:4: uts is not supported"},
		"key from extends": {
			"services:\n  a: {extends: b}\n  b: {extends: {file: base.yaml, service: web}}\n",
			files{"base.yaml": web + "    uts: host\n"},
			"refused: base.yaml:4: uts is not supported",
		},
		"env BOM and CRLF":    {withEnv, files{"web.env": "\ufeffA=grün\r\nB=b\r\n"}, wantValue},
		"env Latin-1 comment": {withEnv, files{"web.env": "# gr\xfcn\nA=grün # gr\xfcn\n"}, wantValue},
		"env Latin-1 value":   {withEnv, files{"web.env": "# gr\xfcn\nB=b\nA=gr\xfcn\n"}, "refused: web.env:3: " + notUTF8},
		"env UTF-16":          {withEnv, files{"web.env": toUTF16("A=a\n")}, "refused: web.env:1: " + hasNUL},
		"env syntax":          {withEnv, files{"web.env": "A=a\nB C=b\n"}, "refused: web.env:2: key cannot contain a space"},
		"env missing":         {withEnv, nil, "refused: compose.yaml:4: env file"},
		"env raw":             {web + "    env_file: [{path: web.env, format: raw}]\n", files{"web.env": "# c\r\nA=\"p$w\" #1\r\n"}, `value: '"p$w" #1'`},
		".env UTF-16":         {plain, files{".env": toUTF16("A=a\n")}, "refused: .env:1: " + hasNUL},
		".env Latin-1":        {plain, files{".env": "B=b\nA=gr\xfcn\n"}, "refused: .env:2: " + notUTF8},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			all := files{"compose.yaml": tc.compose}
			for name, text := range tc.others {
				all[name] = text
			}
			dir := writeProject(t, all)
			got := convertToText(t, Options{Files: []string{filepath.Join(dir, "compose.yaml")}})
			got = strings.ReplaceAll(got, dir+string(filepath.Separator), "")
			if !strings.Contains(got, tc.want) || strings.Contains(got, "warning") || strings.Count(got, "refused:") > 1 {
				t.Errorf("want only %q, got:\n%s", tc.want, got)
			}
			if tc.want == wantValue && !strings.Contains(got, FileAnnotation+": compose.yaml\n") {
				t.Errorf("the project does not record its file:\n%s", got)
			}
		})
	}
}

func TestClassify(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, text            string
		isCompose, isManifest bool
	}{
		{"a.yaml", "services:\n  web: {image: a}\n", true, false},
		{"a.yaml", "services:\n  web: [\n", true, false},
		{"a.yaml", "```yaml\nservices:\n  web: {image: a}\n```\n", true, false},
		{"docker-compose.yml", "web: {image: a}\n", true, false},
		{"compose.yaml", "kind: Pod\n", false, true},
		{"compose.yaml", "kind: Pod\nspec: [\n", false, true},
		{"a.yaml", "volumes: {data: {}}\n", false, false},
	} {
		if isCompose, isManifest := Classify(tc.name, []byte(tc.text)); isCompose != tc.isCompose || isManifest != tc.isManifest {
			t.Errorf("Classify(%q, %q) = %v, %v; want %v, %v", tc.name, tc.text, isCompose, isManifest, tc.isCompose, tc.isManifest)
		}
	}
}

func FuzzPlainYAML(f *testing.F) {
	for _, seed := range []string{"```\na: b\n```\n", "a: \xfc\n", "a: [\n", toUTF16("a: b\r\n"), "a:\r b: \xfc"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		text, err := plainYAML("f", data)
		if err == nil {
			if !utf8.Valid(text) {
				t.Errorf("plainYAML returned %q, want valid UTF-8", text)
			}
			err = CheckSyntax("f", text)
		}
		var refused Refusals
		if err != nil && (!errors.As(err, &refused) || !strings.HasPrefix(refused[0].At, "f:")) {
			t.Errorf("got error %v, want a refusal with a line number", err)
		}
	})
}

func FuzzParseRaw(f *testing.F) {
	f.Add("# comment\nA=\"b\"\r\nB\n")
	f.Fuzz(func(t *testing.T, text string) {
		vars := map[string]string{}
		_ = parseRaw(strings.NewReader(text), "f", vars, func(string) (string, bool) { return "", false })
		for name, value := range vars {
			if name == "" || !strings.Contains(text, name+"="+value) {
				t.Errorf("parseRaw returned %q=%q, which does not appear in the input %q", name, value, text)
			}
		}
	})
}
