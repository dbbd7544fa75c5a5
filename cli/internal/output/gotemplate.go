package output

import (
	"encoding/base64"
	"fmt"
	"io"
	"strconv"
	"text/template"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

// goTemplate executes a text/template as kubectl does, on the JSON of an object or List.
type goTemplate struct{ parsed *template.Template }

// templateFunctions are the functions that kubectl adds to text/template.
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
			switch key := step.(type) {
			case string:
				object, _ := value.(map[string]any)
				value = object[key]
				if value == nil {
					return false
				}
			case int:
				list, _ := value.([]any)
				if key < 0 || key >= len(list) {
					return false
				}
				value = list[key]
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
		return goTemplate{}, clierr.Usage(`for example, {{range .items}}{{.metadata.name}}{{"\n"}}{{end}}`, "-o go-template: %s", err)
	}
	return goTemplate{parsed}, nil
}

func (t goTemplate) Execute(w io.Writer, object any) error {
	return t.parsed.Execute(w, floats(object))
}

// float is a number in a template. As in kubectl, it works with printf "%.0f" and with gt .x 2.0.
// Unlike in kubectl, a large number prints in full by default instead of as 1.2e+07.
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
