package output

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"reflect"
	"slices"
	"strings"

	"k8s.io/client-go/util/jsonpath"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// The error text and hint for an unknown -o format.
const (
	basicFormats     = "wide, json, yaml or name"
	customFormatHint = "to select fields, use -o jsonpath=TEMPLATE, -o go-template=TEMPLATE or -o custom-columns=NAME:PATH,…"
)

// customFormats are the formats that take a template or column list.
var customFormats = []string{"jsonpath", "jsonpath-as-json", "go-template", "template", "custom-columns"}

var Formats = map[string]skeinv1.Format{
	"":     skeinv1.Format_FORMAT_UNSPECIFIED,
	"wide": skeinv1.Format_FORMAT_WIDE,
	"json": skeinv1.Format_FORMAT_JSON,
	"yaml": skeinv1.Format_FORMAT_YAML,
	"name": skeinv1.Format_FORMAT_NAME,
}

// CustomFormat is a user-defined output format: a template or a set of columns.
type CustomFormat struct {
	kind     string // format name given to -o
	template interface {
		Execute(w io.Writer, object any) error
	}
	Columns []CustomColumn // for custom-columns
}

// ColumnsOrNil returns the custom columns, or nil if s is nil.
func (s *CustomFormat) ColumnsOrNil() []CustomColumn {
	if s == nil {
		return nil
	}
	return s.Columns
}

type CustomColumn struct {
	Name string
	path *jsonpath.JSONPath
}

// ParseFormat parses -o. Custom formats are rendered from the objects' JSON.
func ParseFormat(output string) (skeinv1.Format, *CustomFormat, error) {
	if format, ok := Formats[output]; ok {
		return format, nil, nil
	}
	kind, text, hasValue := strings.Cut(output, "=")
	if from, ok := strings.CutSuffix(kind, "-file"); ok && hasValue {
		data, err := os.ReadFile(text)
		if err != nil {
			return 0, nil, clierr.Unreadable(err)
		}
		kind = from
		text = string(data)
		if kind == "custom-columns" {
			text = parseColumnsFile(text)
		}
	}
	custom := &CustomFormat{kind: kind}
	var err error
	switch {
	case (kind == "jsonpath" || kind == "jsonpath-as-json") && hasValue:
		var path *jsonpath.JSONPath
		if path, err = ParsePath("-o "+kind, text); err == nil {
			path.EnableJSONOutput(kind == "jsonpath-as-json")
		}
		custom.template = path
	case (kind == "go-template" || kind == "template") && hasValue:
		custom.template, err = parseGoTemplate(text)
	case kind == "custom-columns" && hasValue:
		custom.Columns, err = parseColumns(text)
	case slices.Contains(customFormats, strings.TrimSuffix(kind, "-file")):
		err = clierr.Usage("skein get pods -o jsonpath='{.items[*].metadata.name}'; -o custom-columns=NAME:.metadata.name,NODE:.spec.nodeName", "-o %s requires a template or column list", kind)
	default:
		err = clierr.Usage(customFormatHint, "unknown output format %q: use %s", output, basicFormats)
	}
	return skeinv1.Format_FORMAT_JSON, custom, err
}

// parseColumnsFile converts a line of names and a line of paths to NAME:PATH,… form.
func parseColumnsFile(text string) string {
	names, paths, _ := strings.Cut(strings.TrimSpace(text), "\n")
	all := strings.Fields(paths)
	var columns []string
	for i, name := range strings.Fields(names) {
		column := name + ":"
		if i < len(all) {
			column += all[i]
		}
		columns = append(columns, column)
	}
	return strings.Join(columns, ",")
}

func parseColumns(text string) ([]CustomColumn, error) {
	var columns []CustomColumn
	for part := range strings.SplitSeq(text, ",") {
		name, path, _ := strings.Cut(part, ":")
		if path == "" { // an empty name is allowed and gives an empty header
			return nil, clierr.Usage("", "-o custom-columns: %q: expected NAME:PATH, such as NODE:.spec.nodeName", part)
		}
		parsed, err := ParseRelaxedPath("-o custom-columns", path)
		if err != nil {
			return nil, err
		}
		columns = append(columns, CustomColumn{Name: name, path: parsed})
	}
	return columns, nil
}

// ParseRelaxedPath parses a path in any form that kubectl accepts: .metadata.name, metadata.name or
// {.metadata.name}.
func ParseRelaxedPath(flag, path string) (*jsonpath.JSONPath, error) {
	path = strings.TrimSuffix(strings.TrimPrefix(strings.TrimSpace(path), "{"), "}")
	return ParsePath(flag, "{."+strings.TrimPrefix(path, ".")+"}")
}

func ParsePath(flag, text string) (*jsonpath.JSONPath, error) {
	path := jsonpath.New(flag).AllowMissingKeys(true)
	if err := path.Parse(text); err != nil {
		return nil, clierr.Usage("for example, {.metadata.name}, or {.items[*].metadata.name} for a list", "%s %q: %s", flag, text, err)
	}
	return path, nil
}

// Render executes the template on an object or a List.
func (s *CustomFormat) Render(document []byte) ([]byte, error) {
	object, err := DecodeJSON(document)
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	if err := s.template.Execute(&out, object); err != nil {
		return nil, clierr.Usage("", "-o %s: %s", s.kind, err)
	}
	return out.Bytes(), nil
}

// Rows returns the custom column values of each object.
func (s *CustomFormat) Rows(objects []json.RawMessage) ([][]string, error) {
	var rows [][]string
	for _, raw := range objects {
		object, err := DecodeJSON(raw)
		if err != nil {
			return nil, err
		}
		var row []string
		for _, column := range s.Columns {
			found, err := ValuesAt(column.path, object)
			if err != nil {
				return nil, clierr.Usage("", "-o custom-columns: %s: %s", column.Name, err)
			}
			row = append(row, FormatCell(column.path, found))
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// ValuesAt returns the values that path selects in object, if any.
func ValuesAt(path *jsonpath.JSONPath, object any) ([]reflect.Value, error) {
	found, err := path.FindResults(object)
	if err != nil {
		return nil, err
	}
	var values []reflect.Value
	for _, results := range found {
		values = append(values, results...)
	}
	return values, nil
}

func FormatCell(path *jsonpath.JSONPath, values []reflect.Value) string {
	var texts []string
	for _, value := range values {
		var out bytes.Buffer
		if value.IsValid() && value.CanInterface() && value.Interface() != nil && path.PrintResults(&out, []reflect.Value{value}) == nil {
			texts = append(texts, textutil.Sanitize(strings.ReplaceAll(out.String(), "\n", " ")))
		}
	}
	if len(texts) == 0 {
		return "<none>"
	}
	return strings.Join(texts, ",")
}

// DecodeJSON decodes JSON and keeps integers as int64, so that large ones do not print as 1e+06.
func DecodeJSON(document []byte) (any, error) {
	decoder := json.NewDecoder(bytes.NewReader(document))
	decoder.UseNumber()
	var value any
	if err := decoder.Decode(&value); err != nil {
		return nil, fmt.Errorf("decode response: %w", err)
	}
	return convertNumbers(value), nil
}

func convertNumbers(value any) any {
	switch v := value.(type) {
	case map[string]any:
		for name, field := range v {
			v[name] = convertNumbers(field)
		}
	case []any:
		for i, item := range v {
			v[i] = convertNumbers(item)
		}
	case json.Number:
		if n, err := v.Int64(); err == nil {
			return n
		}
		f, _ := v.Float64() // a JSON number is always a valid float
		return f
	}
	return value
}

// SplitList returns the items of a List, or else the document itself.
func SplitList(document []byte) ([]json.RawMessage, error) {
	var list struct {
		Kind  string            `json:"kind"`
		Items []json.RawMessage `json:"items"`
	}
	if err := json.Unmarshal(document, &list); err != nil {
		return nil, fmt.Errorf("decode response: %w", err)
	}
	if list.Kind == "List" {
		return list.Items, nil
	}
	return []json.RawMessage{document}, nil
}
