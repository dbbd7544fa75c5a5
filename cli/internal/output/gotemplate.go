package output

import (
	"encoding/base64"
	"fmt"
	"io"
	"strconv"
	"text/template"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

// A goTemplate fills in a text/template as kubectl does: it sees the JSON of an object, or of
// a List.
type goTemplate struct{ parsed *template.Template }

// templateFunctions are those that kubectl has beside text/template's own.
var templateFunctions = template.FuncMap{
	"base64decode": func(text string) (string, error) {
		data, err := base64.StdEncoding.DecodeString(text)
		if err != nil {
			return "", fmt.Errorf("base64 decode: %w", err)
		}
		return string(data), nil
	},
	"exists": func(value any, path ...any) bool {
		for _, step := range path {
			switch at := step.(type) {
			case string:
				object, _ := value.(map[string]any)
				if value = object[at]; value == nil {
					return false
				}
			case int:
				list, _ := value.([]any)
				if at < 0 || at >= len(list) {
					return false
				}
				value = list[at]
			default:
				return false
			}
		}
		return true
	},
}

func parseGoTemplate(text string) (goTemplate, error) {
	parsed, err := template.New("output").Funcs(templateFunctions).Parse(text)
	if err != nil {
		return goTemplate{}, clierr.Usage(`a template is written like {{range .items}}{{.metadata.name}}{{"\n"}}{{end}}`, "-o go-template: %s", err)
	}
	return goTemplate{parsed}, nil
}

func (t goTemplate) Execute(w io.Writer, object any) error {
	return t.parsed.Execute(w, floats(object))
}

// A float is a number as templates of kubectl know them, for printf "%.0f" and gt .x 2.0. Alone
// it prints in full, where kubectl writes 1.2e+07.
type float float64

func (f float) String() string { return strconv.FormatFloat(float64(f), 'f', -1, 64) }

func floats(value any) any {
	switch v := value.(type) {
	case map[string]any:
		for name, field := range v {
			v[name] = floats(field)
		}
	case []any:
		for i, item := range v {
			v[i] = floats(item)
		}
	case int64:
		return float(v)
	case float64:
		return float(v)
	}
	return value
}
